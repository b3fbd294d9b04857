import { test } from 'tap';
import { collectGarbage, IdleGc } from '../../src/io/idle-gc.ts';

const MB = 1_000_000;

test('IdleGc collects garbage when the thread is idle and the heap has grown enough', (t) => {
  for (const { left, busyShare, heap, expected, why } of [
    { left: 0, busyShare: 0.02, heap: 40 * MB, expected: true, why: 'a start has left garbage' },
    { left: 0, busyShare: 0.1, heap: 40 * MB, expected: false, why: 'the thread is busy' },
    { left: 0, busyShare: 1, heap: 40 * MB, expected: false, why: 'the thread has no pause' },
    { left: 20 * MB, busyShare: 0, heap: 20 * MB, expected: false, why: 'nothing has grown' },
    { left: 20 * MB, busyShare: 0, heap: 12 * MB, expected: false, why: 'it has shrunk' },
    { left: 20 * MB, busyShare: 0, heap: 23 * MB - 1, expected: false, why: 'just below 3 MB' },
    { left: 20 * MB, busyShare: 0, heap: 23 * MB, expected: true, why: '3 MB' },
    { left: 200 * MB, busyShare: 0, heap: 210 * MB, expected: false, why: 'a pause of 200 ms' },
    { left: 200 * MB, busyShare: 0, heap: 220 * MB, expected: true, why: 'a tenth' },
  ]) {
    const watched = new IdleGc();
    watched.collected(left);
    const looks = Array.from({ length: 10 }, () => watched.look(busyShare, heap));
    t.equal(looks.includes(true), expected, why);
  }
  t.end();
});

test('a thread that stays idle gets one garbage collection and no more', (t) => {
  const heap = new IdleGc();
  const due = Array.from({ length: 40 }, (_, at) => at).filter((at) => {
    const isDue = heap.look(at === 2 ? 0.5 : 0, 20 * MB);
    if (isDue) heap.collected(20 * MB);
    return isDue;
  });
  t.same(due, [12], 'ten idle checks must follow the busy one');
  const later = Array.from({ length: 20 }, (_, at) => heap.look(at === 4 ? 0.5 : 0, 25 * MB));
  t.equal(
    later.indexOf(true),
    14,
    'a heap that grows again is collected after ten consecutive idle checks',
  );
  t.end();
});

test('a thread with only short pauses collects rarely, and in a pause', (t) => {
  const heap = new IdleGc();
  const due = Array.from({ length: 700 }, (_, at) => at).filter((at) => {
    const isDue = heap.look(at % 2 === 0 ? 0.5 : 0, 30 * MB);
    if (isDue) heap.collected(20 * MB);
    return isDue;
  });
  t.same(due, [299, 599]);
  t.end();
});

test('collectGarbage() frees unreachable objects and keeps reachable objects', async (t) => {
  const kept = { bytes: new Uint8Array(1_000) };
  const reachable = new WeakRef(kept);
  const unreachable = new WeakRef({ bytes: new Uint8Array(1_000) });
  await new Promise((resolve) => setImmediate(resolve)); // A WeakRef keeps its target until this turn ends.
  collectGarbage();
  t.equal(unreachable.deref(), undefined);
  t.equal(reachable.deref(), kept);
});
