import { join } from 'node:path';
import { test } from 'tap';
import { nextGeneration } from '../../../src/node/files/flow-file.ts';

test('a node’s gossip generation number increases even if the clock was set back and the identity file is stale', async (t) => {
  const runDirectory = join(t.testdir(), 'run');
  t.equal(await nextGeneration(runDirectory, 5, 1_000), 1_000, 'the clock');
  t.equal(await nextGeneration(runDirectory, 5, 900), 1_001, 'the last one of this boot');
  t.equal(await nextGeneration(runDirectory, 2_000, 900), 2_001, 'the identity file');
});
