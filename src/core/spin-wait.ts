/** Attempts after which a waiting thread sleeps. They outlast any lock whose holder has a core. */
const SPINS_MAX = 2_000;
const SLEEP_MS = 0.05;
/** Word that nobody changes. `Atomics.wait` refuses the mapped memory that holds the locks. */
const NEVER = new Int32Array(new SharedArrayBuffer(4));

/**
 * Follows a failed attempt to take a spinlock, and returns the next value of `spins`, which starts
 * at 0. Sleeps after many attempts, because a real-time thread may occupy the core of the holder.
 */
export function spinWait(spins: number): number {
  if (spins < SPINS_MAX) return spins + 1;
  nap();
  return spins;
}

/** Blocks the calling thread for 50 µs. */
export function nap(): void {
  Atomics.wait(NEVER, 0, 0, SLEEP_MS);
}
