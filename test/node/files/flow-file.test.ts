import { truncateSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { flowFileIn, flowFileProblem } from '../../../src/node/files/flow-file.ts';
import {
  CONNECTION_CAPACITY,
  connectionFixedBytes,
  connectionTableBytes,
} from '../../../src/routing-mesh/connections/connection-table.ts';
import { tmpfsDirectory } from '../../support/lab/full-directory.ts';

const skip = process.getuid?.() !== 0 && 'needs root';

function makeFlowFile(directory: string): void {
  const path = `${flowFileIn(directory)}.${CONNECTION_CAPACITY}`;
  writeFileSync(path, Buffer.alloc(connectionFixedBytes(CONNECTION_CAPACITY)));
  truncateSync(path, connectionTableBytes(CONNECTION_CAPACITY));
}

test('the agent reports a run directory that has no room for the connection table file', {
  skip,
}, (t) => {
  const small = tmpfsDirectory(t, '8m');
  t.equal(flowFileProblem(small), undefined, 'no cluster, no connection table');
  makeFlowFile(small);
  t.match(flowFileProblem(small), /almost full: 7 MiB are free, and .*flows can need 48 MiB more/);
  for (const size of ['64m', '0']) {
    const large = tmpfsDirectory(t, size);
    makeFlowFile(large);
    t.equal(flowFileProblem(large), undefined, `size=${size}`);
  }
  t.end();
});
