// Records what script.ts gets from a release, in `test/fixtures/scripts/COMMIT.txt`:
//
//     node test/releases/record-script.ts COMMIT…
//
// Needs root, and each commit's program in `test/fixtures/releases`.
import { writeFileSync } from 'node:fs';
import { Lab } from '../support/lab/lab.ts';
import { releaseProgram } from './release.ts';
import { startSample } from './running-surface.ts';
import { runScript } from './script.ts';
import { fixtureOf } from './surface.ts';

const commits = process.argv.slice(2);
if (commits.length === 0) throw new Error('Cannot record a script: expected a commit');
for (const commit of commits) {
  const lab = new Lab();
  try {
    const cluster = await startSample(lab, releaseProgram(commit));
    const lines = new Set(await runScript(cluster, commit, 'recorded'));
    writeFileSync(fixtureOf(commit, 'scripts'), `${[...lines].join('\n')}\n`);
  } finally {
    await lab.close();
  }
}
