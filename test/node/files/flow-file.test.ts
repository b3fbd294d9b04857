import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { FLOW_CAPACITY } from '../../../src/dataplane/data-plane.ts';
import { mapFile } from '../../../src/io/linux/mapped-file.ts';
import { flowFileIn, flowFileProblem } from '../../../src/node/files/flow-file.ts';
import { flowHeaderBytes, flowTableBytes } from '../../../src/routing-mesh/flow-table.ts';

const skip = process.getuid?.() !== 0 && 'needs root';
const LENGTH = flowTableBytes(FLOW_CAPACITY);
const HEADER = flowHeaderBytes(FLOW_CAPACITY);

/** Creates a run directory on its own tmpfs of the given size. */
function runDirectory(t: Test, size: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'weft-test-'));
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'tmpfs', directory]);
  t.teardown(() => {
    execFileSync('umount', ['--lazy', directory]);
    rmSync(directory, { recursive: true });
  });
  return directory;
}

test('the agent reports a run directory that has no room for the flow table file', {
  skip,
}, (t) => {
  const small = runDirectory(t, '8m');
  t.equal(flowFileProblem(small), undefined, 'no cluster, no flow table');
  mapFile(flowFileIn(small), LENGTH, HEADER);
  t.match(flowFileProblem(small), /almost full: 8 MiB are free, and .*flows can need 32 MiB more/);
  for (const size of ['64m', '0']) {
    const large = runDirectory(t, size);
    mapFile(flowFileIn(large), LENGTH, HEADER);
    t.equal(flowFileProblem(large), undefined, `size=${size}`);
  }
  t.end();
});

test('mapping the flow table on a full file system throws instead of killing the process', {
  skip,
}, (t) => {
  const path = flowFileIn(runDirectory(t, '64k'));
  t.throws(() => mapFile(path, LENGTH, HEADER), { message: /make room for .*flows: .*ENOSPC/ });
  t.end();
});
