import { test } from 'tap';
import type { Port } from '../../src/dataplane/port.ts';
import { REST_MS, RestingPorts } from '../../src/dataplane/resting-ports.ts';

const portWith = (...reads: number[]) => ({ reads }) as unknown as Port;

test('a port is read again after its rest, unless it has gone', (t) => {
  const watched = new Set([1, 2, 3]);
  const resting = new RestingPorts({ remove: (fd) => watched.delete(fd) }, ({ reads }) => {
    for (const fd of reads) watched.add(fd);
  });
  const [flooding, removed, deleted] = [portWith(1, 2), portWith(3), portWith(4)];
  for (const port of [flooding, removed, deleted]) resting.add(port, 100);
  resting.forget(removed);
  resting.wake(100 + REST_MS / 2);
  t.same([[...watched], resting.isEmpty], [[], false]);
  resting.wake(100 + REST_MS);
  t.same([[...watched], resting.isEmpty], [[1, 2], true]);
  t.end();
});
