// Records what script.ts gets from a release, in `test/fixtures/scripts/RELEASE.txt`:
//
//     node test/releases/record-script.ts RELEASE…
//
// Needs root, and each release's program in `test/fixtures/releases`.
import { writeFileSync } from 'node:fs';
import { Lab } from '../support/lab/lab.ts';
import { releaseProgram } from './release.ts';
import { startSample } from './running-surface.ts';
import { runScript } from './script.ts';
import { fixtureOf } from './surface.ts';

const releases = process.argv.slice(2);
if (releases.length === 0) throw new Error('Cannot record a script: expected a release name');
for (const release of releases) {
  const lab = new Lab();
  try {
    const cluster = await startSample(lab, releaseProgram(release));
    const lines = new Set(await runScript(cluster, release, 'recorded'));
    writeFileSync(fixtureOf(release, 'scripts'), `${[...lines].join('\n')}\n`);
  } finally {
    await lab.close();
  }
}
