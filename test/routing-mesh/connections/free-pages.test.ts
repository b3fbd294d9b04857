import { test } from 'tap';
import { CONNECTION_BYTES } from '../../../src/routing-mesh/connections/connection-records.ts';
import { FlowLock } from '../../../src/routing-mesh/connections/flow-lock.ts';
import {
  BLOCK_BYTES,
  BLOCK_SLOTS,
  FreePages,
} from '../../../src/routing-mesh/connections/free-pages.ts';
import { SlotSet } from '../../../src/routing-mesh/connections/slot-set.ts';

const START = 4096;

/** Used slots and lock of a table. Records the blocks that are reserved and released. */
class World {
  readonly used: SlotSet;
  readonly pages: FreePages;
  readonly reserved: number[] = [];
  /** Hook that runs just before the lock is taken, to simulate another thread's change. */
  beforeLock: () => void = () => {};
  readonly #released: number[] = [];
  readonly #words = new Int32Array(1);

  constructor(capacity: number) {
    const lock = new FlowLock({ words: this.#words, lock: 0, versions: 0, isShared: true });
    lock.acquire = () => {
      this.beforeLock();
      FlowLock.prototype.acquire.call(lock);
    };
    const blockAt = (offset: number, bytes: number): number => {
      if (offset % 4096 !== 0 || bytes % 4096 !== 0)
        throw new Error(`No pages: ${offset} ${bytes}`);
      if (offset + bytes > START + capacity * CONNECTION_BYTES) throw new Error('Behind the end');
      return (offset - START) / BLOCK_BYTES;
    };
    this.used = new SlotSet(new Int32Array(SlotSet.wordsFor(capacity)));
    this.pages = new FreePages(this.used, lock, {
      ...{ start: START, capacity },
      reserve: (offset, bytes) => this.reserved.push(blockAt(offset, bytes)),
      release: (offset, bytes) => {
        if (!this.isLocked) throw new Error('Released without the lock');
        this.#released.push(blockAt(offset, bytes));
      },
    });
  }

  get isLocked(): boolean {
    return this.#words[0] !== 0;
  }

  /** Returns the blocks that one scan releases. */
  scan(): readonly number[] {
    this.pages.scan();
    return this.#released.splice(0);
  }
}

test('a block is released once, after two consecutive scans find it empty', async (t) => {
  const world = new World(5 * BLOCK_SLOTS);
  const slot = 3 * BLOCK_SLOTS + 37;
  world.used.add(slot);
  t.same(world.scan(), [], 'the first scan');
  t.same(world.scan(), [1, 2, 4], 'block 0 always stays, and block 3 is in use');
  t.same(world.scan(), [], 'the blocks are already released');
  world.used.delete(slot);
  t.same(world.scan(), [], 'block 3 has just become free');
  world.used.add(slot);
  t.same(world.scan(), [], 'and is used again');
  world.used.delete(slot);
  t.same([world.scan(), world.scan()], [[], [3]]);
  world.used.add(slot);
  world.scan();
  world.used.delete(slot);
  t.same([world.scan(), world.scan()], [[], [3]], 'a reused block can be released again');
});

test('a block is reserved before its first record', async (t) => {
  const world = new World(3 * BLOCK_SLOTS);
  for (let slot = 1; slot < 3 * BLOCK_SLOTS; slot++) {
    world.pages.prepare(slot);
    world.used.add(slot);
  }
  t.same(world.reserved, [1, 2]);
});

for (const [capacity, expected] of [
  [32, []],
  [BLOCK_SLOTS, []],
  [2 * BLOCK_SLOTS, [1]],
  [2 * BLOCK_SLOTS + 32, [1]],
] as const) {
  test(`an empty table of ${capacity} slots releases the blocks [${expected}]`, async (t) => {
    const world = new World(capacity);
    world.scan();
    t.same(world.scan(), expected);
  });
}

test('a long range of empty blocks is released in steps, unlocking in between', async (t) => {
  const world = new World(601 * BLOCK_SLOTS);
  let locks = 0;
  world.beforeLock = () => {
    locks += 1;
  };
  world.scan();
  t.same([world.scan().length, locks], [600, 600]);
});

test('a block stays if another thread adds a record just before its release', async (t) => {
  const world = new World(2 * BLOCK_SLOTS);
  world.scan();
  world.beforeLock = () => world.used.add(BLOCK_SLOTS);
  t.same(world.scan(), []);
  t.notOk(world.isLocked);
  world.beforeLock = () => {};
  world.used.delete(BLOCK_SLOTS);
  t.same(world.scan(), [1], 'the next scan retries the release');
});
