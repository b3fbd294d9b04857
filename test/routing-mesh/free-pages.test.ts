import { test } from 'tap';
import { FreePages } from '../../src/connections/free-pages.ts';

const PAGE = 4096;
const ENTRY = 128;
const SLOTS_PER_PAGE = PAGE / ENTRY;

/** Fake table whose entries start at `entriesAt`. Records the released pages. */
class World {
  readonly used = new Set<number>();
  readonly capacity: number;
  readonly pages: FreePages;
  /** Numbers of the released pages, counted from the start of the memory, in release order. */
  released: number[] = [];
  isLocked = false;
  /** Hook that runs just before the lock is taken, to simulate another thread's change. */
  beforeLock: () => void = () => {};

  constructor(capacity: number, entriesAt: number) {
    this.capacity = capacity;
    const release = (offset: number, bytes: number): void => {
      if (!this.isLocked) throw new Error('Released without the lock');
      if (offset % PAGE !== 0 || bytes % PAGE !== 0) throw new Error(`Released ${offset} ${bytes}`);
      for (let at = offset; at < offset + bytes; at += PAGE) this.released.push(at / PAGE);
    };
    this.pages = new FreePages(this, entriesAt, ENTRY, { release });
  }

  areFree(first: number, count: number): boolean {
    for (let slot = first; slot < first + count; slot++) if (this.used.has(slot)) return false;
    return true;
  }

  lock(): void {
    this.beforeLock();
    this.isLocked = true;
  }

  unlock(): void {
    this.isLocked = false;
  }

  /** Scans all slots and returns the pages that the scan released. */
  scan(): readonly number[] {
    this.released = [];
    this.pages.scan(0, this.capacity);
    return this.released;
  }
}

test('a flow table memory page is released once, after two consecutive scans find it empty', (t) => {
  const world = new World(4 * SLOTS_PER_PAGE, PAGE);
  const slot = 2 * SLOTS_PER_PAGE + 5; // This slot is on page 3; page 0 holds no entries.
  world.used.add(slot);
  t.same(world.scan(), [], 'the first scan');
  t.same(world.scan(), [1, 2, 4], 'the second scan; page 3 is in use');
  t.same(world.scan(), [], 'the pages are already released');
  world.used.clear();
  t.same(world.scan(), [], 'page 3 has just become free');
  world.used.add(slot);
  t.same(world.scan(), [], 'and is used again');
  world.used.clear();
  t.same(world.scan(), []);
  t.same(world.scan(), [3]);
  world.used.add(slot);
  world.scan();
  world.used.clear();
  t.same([world.scan(), world.scan()], [[], [3]], 'a reused page can be released again');
  t.end();
});

// Columns: offset of the entries, number of slots, and the pages that hold only entries.
for (const [entriesAt, capacity, expected] of [
  [0, 2 * SLOTS_PER_PAGE, [0, 1]],
  [2048, 2 * SLOTS_PER_PAGE, [1]],
  [2048 + 128, 64, [1]],
  [4096 - 128, 1 + SLOTS_PER_PAGE, [1]],
  [2048, SLOTS_PER_PAGE, []],
  [2048, 8, []],
] as const) {
  test(`an empty flow table releases memory pages [${expected}] for ${capacity} entries starting at byte ${entriesAt}`, (t) => {
    const world = new World(capacity, entriesAt);
    world.scan();
    t.same(world.scan(), expected);
    t.end();
  });
}

test('successive partial scans of the flow table release every empty memory page', (t) => {
  const world = new World(40 * SLOTS_PER_PAGE, 2048);
  for (let round = 0; round < 2; round++) {
    for (let first = 0; first < world.capacity; first += 80) world.pages.scan(first, 80);
  }
  const pages = Array.from({ length: 39 }, (_, index) => index + 1);
  t.same(world.released, pages);
  t.end();
});

test('a long range of empty flow table pages is released in several steps, unlocking in between', (t) => {
  const world = new World(600 * SLOTS_PER_PAGE, 0);
  let locks = 0;
  world.beforeLock = () => {
    locks += 1;
  };
  world.scan();
  t.equal(world.scan().length, 600);
  t.equal(locks, 3);
  t.end();
});

test('a flow table memory page is kept if another thread adds a flow just before its release', (t) => {
  const world = new World(SLOTS_PER_PAGE, 0);
  world.scan();
  world.beforeLock = () => world.used.add(7);
  t.same(world.scan(), []);
  t.notOk(world.isLocked);
  world.beforeLock = () => {};
  world.used.clear();
  t.same(world.scan(), [0], 'the next scan retries the release');
  t.end();
});
