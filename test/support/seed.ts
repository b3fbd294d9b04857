// Source of the tests' randomness. `test/chance.test.ts` rejects other sources.
import { createCipheriv, hash } from 'node:crypto';
import type { Random } from '../../src/core/capabilities.ts';

const given = process.env.WEFT_TEST_SEED ?? '1';
if (!/^\d+$/.test(given) || Number(given) >= 2 ** 31) {
  throw new RangeError(
    `Cannot use WEFT_TEST_SEED "${given}": expected an integer from 0 to ${2 ** 31 - 1}`,
  );
}

/** Seed of this run, which `npm test -- --seed` sets. */
export const SEED: number = Number(given);

/** Creates a generator (mulberry32). Files can share a process, so each needs its own. */
export function seededRandom(seed: number = SEED): Random {
  let state = seed >>> 0;
  const next = (): number => {
    state = (state + 0x6d2b_79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  };
  return { next, bytes: (length) => new Uint8Array(length).map(() => Math.floor(next() * 256)) };
}

/** Creates a replacement for Node's `randomBytes`, which is fast enough for megabytes. */
export function seededBytes(seed: number = SEED): (length: number) => Buffer {
  const key = hash('sha256', String(seed), 'buffer');
  const stream = createCipheriv('aes-256-ctr', key, Buffer.alloc(16));
  return (length) => stream.update(Buffer.alloc(length));
}
