import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import { weft } from '../cli/fake-agent.ts';
import { compare } from './differences.ts';
import { RELEASES, releaseProgram } from './release.ts';
import { commandSurface, metricNames, recordedSurface, routeSurface } from './surface.ts';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

test('the commands, flags, settings, routes and metric names of each release still exist', async (t) => {
  const current = new Set([
    ...(await commandSurface(async (...args) => (await weft(undefined, args)).stdout)),
    ...routeSurface(ROOT),
    ...metricNames(join(ROOT, 'src')),
  ]);
  for (const release of RELEASES) {
    const root = join(releaseProgram(release), '../..');
    const parts = {
      commands: recordedSurface(release).filter((line) => !/^(?:field|metric) /.test(line)),
      routes: routeSurface(root),
      metrics: metricNames(join(root, 'dist')),
    };
    for (const [name, lines] of Object.entries(parts)) {
      t.ok(lines.length > 0, `${release} has ${lines.length} lines of ${name}`);
    }
    compare(t, release, Object.values(parts).flat(), current);
  }
});
