// Records the surface of a release in `test/fixtures/surfaces/COMMIT.txt`:
//
//     node test/releases/record-surface.ts COMMIT
//
// Needs root, and that commit's program in `test/fixtures/releases`.
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { Lab } from '../support/lab.ts';
import { releaseProgram } from '../support/release.ts';
import { runningSurface, startSample } from './running-surface.ts';
import { commandSurface, fixtureOf } from './surface.ts';

const [commit] = process.argv.slice(2);
if (commit === undefined) throw new Error('Cannot record a surface: expected a commit');
const program = releaseProgram(commit);
const lab = new Lab();
try {
  const cluster = await startSample(lab, program);
  const commands = await commandSurface(async (...args) =>
    execFileSync(process.execPath, [program, ...args], { encoding: 'utf8' }),
  );
  const lines = new Set([...commands, ...(await runningSurface(cluster))]);
  writeFileSync(fixtureOf(commit), `${[...lines].sort().join('\n')}\n`);
} finally {
  await lab.close();
}
