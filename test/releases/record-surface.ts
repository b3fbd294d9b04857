// Records the surface of a release in `test/fixtures/surfaces/RELEASE.txt`:
//
//     node test/releases/record-surface.ts RELEASE
//
// Needs root, and that release's program in `test/fixtures/releases`.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { Lab } from '../support/lab/lab.ts';
import { releaseProgram } from './release.ts';
import { runningSurface, startSample } from './running-surface.ts';
import { commandSurface, fixtureOf } from './surface.ts';

/** Time in which the nodes gossip and probe each other, which adds fields and metrics. */
const SETTLE_MS = 15_000;

const [release] = process.argv.slice(2);
if (release === undefined) throw new Error('Cannot record a surface: expected a release name');
const program = releaseProgram(release);
const { runProcess } = await import(join(program, '../../dist/src/cli/main.js'));

/** Runs the release's command line in this process, which saves about a hundred starts. */
async function run(...args: string[]): Promise<string> {
  const { write } = process.stdout;
  const parts: unknown[] = [];
  process.stdout.write = (part: unknown) => parts.push(part) > 0;
  await runProcess(args, {}).finally(() => Object.assign(process.stdout, { write }));
  return parts.join('');
}

for (const stream of [process.stdout, process.stderr]) stream.setMaxListeners(0); // Each run adds one.
const commands = await commandSurface(run);
const lab = new Lab();
try {
  const cluster = await startSample(lab, program);
  await delay(SETTLE_MS);
  const lines = new Set([...commands, ...(await runningSurface(cluster))]);
  writeFileSync(fixtureOf(release), `${[...lines].sort().join('\n')}\n`);
} finally {
  await lab.close();
}
