// Checks the atomic operations that the seqlocks issue on arm64. This file needs a process of its
// own, because it changes `process.arch` before the modules load.

import { mock } from 'node:test';
import { test } from 'tap';

Object.defineProperty(process, 'arch', { value: 'arm64' });
const { LAYOUT } = await import('../../src/dataplane/fast-path/bpf/bytecode.ts');
const { Entry } = await import('../../src/dataplane/fast-path/bpf/entry.ts');
const { CHUNK_BYTES, EntryTable, indexBytesOf } = await import(
  '../../src/dataplane/fast-path/bpf/entry-table.ts'
);
const { RecordRings, recordSlots } = await import(
  '../../src/dataplane/fast-path/bpf/record-rings.ts'
);
const { FlowLock } = await import('../../src/routing-mesh/connections/flow-lock.ts');

/** Lists the atomic operations of `work`. Those outside `memory` are in parentheses. */
function atomicsOf(memory: ArrayBufferView, work: () => unknown): string {
  const calls: string[] = [];
  for (const name of ['load', 'store', 'add', 'and'] as const) {
    const real = Atomics[name] as (...args: unknown[]) => number;
    mock.method(Atomics, name, (words: Int32Array, ...rest: unknown[]) => {
      calls.push(words.buffer === memory.buffer ? name : `(${name})`);
      return real(words, ...rest);
    });
  }
  work();
  mock.restoreAll();
  return calls.join(' ');
}

test('the lock of the connection table has both barriers', (t) => {
  const words = new Int32Array(2);
  const lock = new FlowLock({ words, lock: 0, versions: 1, isShared: true });
  t.equal(
    atomicsOf(words, () => lock.isAt(0, lock.version(0))),
    'load (store) load',
  );
  t.equal(
    atomicsOf(words, () => lock.open(0)),
    'load add (load)',
  );
  t.end();
});

test('the entries of the fast path change between atomic writes of their state', (t) => {
  const memory = new Uint8Array(indexBytesOf(1) + CHUNK_BYTES);
  const [index, entries] = [memory.subarray(CHUNK_BYTES), memory.subarray(0, CHUNK_BYTES)];
  const table = new EntryTable({ capacity: 1, index, entries });
  t.equal(
    atomicsOf(memory, () => table.add(2, new Entry())),
    'store (load) store store',
  );
  t.equal(
    atomicsOf(memory, () => [table.remove(2), table.notes(2)]),
    'and load',
    'the last notes are read after the removal',
  );
  t.end();
});

test('the rings of the recorder have both barriers', (t) => {
  const memory = new Uint8Array(recordSlots(1 << 20) * LAYOUT.recordBytes);
  const rings = new RecordRings(memory);
  rings.format(0);
  const write = () => rings.write(LAYOUT.ringSample, new Int32Array(1), Float64Array.of(1_000));
  t.match(atomicsOf(memory, write), / store \(load\) store$/);
  t.match(
    atomicsOf(memory, () => rings.snapshot(0, 2e6)),
    /load \(store\) load$/,
  );
  t.end();
});
