import { spawnSync } from 'node:child_process';
import { cpSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';

test('--help of every task prints the usage and runs no installer', async (t) => {
  const cwd = t.testdir({ empty: {} });
  for (const path of ['scripts', 'package.json', 'package-lock.json']) {
    cpSync(path, join(cwd, path), { recursive: true });
  }
  const before = readdirSync(cwd);
  const { scripts } = JSON.parse(readFileSync('package.json', 'utf8')) as {
    scripts: Record<string, string>;
  };
  for (const [name, command] of Object.entries(scripts)) {
    if (!command.startsWith('node scripts/run.mjs') || name === 'prepack') continue;
    // Without npm in PATH, any attempt to install fails.
    const { status, stdout, stderr } = spawnSync(
      process.execPath,
      [...command.split(' ').slice(1), '--help'],
      { cwd, env: { PATH: join(cwd, 'empty') }, encoding: 'utf8' },
    );
    t.same([status, stderr, stdout.split(/\s/, 4)], [0, '', ['Usage:', 'npm', 'run', name]], name);
  }
  t.same(readdirSync(cwd), before);
});
