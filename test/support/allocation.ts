import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

setFlagsFromString('--expose-gc');
// V8 boxes a number of more than 32 bits to pass it to a call that is not inlined. Inlining depends
// on the CPU load, so these flags disable it for repeatable results.
for (const compiler of ['turbo', 'maglev']) setFlagsFromString(`--no-${compiler}-inlining`);
const gc: () => void = runInNewContext('gc');

/**
 * Maximum heap growth per call that counts as noise. The smallest object, a boxed number, takes 16
 * bytes.
 */
export const NOISE_BYTES = 1;
const WARM_UP_ROUNDS = 3;
const ATTEMPTS_MAX = 5;
/**
 * Delay after a round that allocated memory. Gives the optimizing compiler's thread time to finish.
 */
const COMPILE_MS = 100;
const never: Int32Array = new Int32Array(new SharedArrayBuffer(4));

/**
 * Measures the heap bytes that optimized code allocates per call. Returns the lowest of several
 * attempts, because a real allocation shows in every attempt.
 *
 * @param calls - Number of calls in one round.
 * @returns less than {@link NOISE_BYTES} if the code does not allocate
 */
export function bytesPerCall(calls: number, round: (calls: number) => void): number {
  let quietest = Number.POSITIVE_INFINITY;
  for (let attempt = 0; attempt < ATTEMPTS_MAX && quietest >= NOISE_BYTES; attempt++) {
    if (attempt > 0) Atomics.wait(never, 0, 0, COMPILE_MS);
    // An earlier case has often optimized the code already.
    for (let warm = attempt === 0 ? 1 : WARM_UP_ROUNDS; warm > 0; warm--) round(calls);
    // The compiler allocates a few kilobytes regardless of the number of calls. Each attempt runs
    // more calls to dilute that noise.
    const measured = calls * (attempt + 1);
    gc();
    const before = process.memoryUsage().heapUsed;
    round(measured);
    quietest = Math.min(quietest, (process.memoryUsage().heapUsed - before) / measured);
  }
  return quietest;
}
