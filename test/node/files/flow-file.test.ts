import { truncateSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { TABLE_FILES } from '../../../src/dataplane/table-files.ts';
import { flowFileIn, flowFileProblem } from '../../../src/node/files/flow-file.ts';
import { tmpfsDirectory } from '../../support/lab/full-directory.ts';

const skip = process.getuid?.() !== 0 && 'needs root';

function makeFlowFile(directory: string): void {
  writeFileSync(flowFileIn(directory), Buffer.alloc(TABLE_FILES.flows.fixedBytes));
  truncateSync(flowFileIn(directory), TABLE_FILES.flows.bytes);
}

test('the agent reports a run directory that has no room for the flow table file', {
  skip,
}, (t) => {
  const small = tmpfsDirectory(t, '8m');
  t.equal(flowFileProblem(small), undefined, 'no cluster, no flow table');
  makeFlowFile(small);
  t.match(flowFileProblem(small), /almost full: 8 MiB are free, and .*flows can need 32 MiB more/);
  for (const size of ['64m', '0']) {
    const large = tmpfsDirectory(t, size);
    makeFlowFile(large);
    t.equal(flowFileProblem(large), undefined, `size=${size}`);
  }
  t.end();
});
