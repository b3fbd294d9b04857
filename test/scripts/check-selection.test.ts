import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type Test, test } from 'tap';

const CHECK = new URL('../../scripts/check-selection.mjs', import.meta.url).pathname;
const A_TEST = "import { type Test, test } from 'tap';\n";

/**
 * Runs the check in a checkout, and returns its exit status and the files that it names. Besides
 * `tests`, the checkout has an empty file for each real test but `without`.
 */
function check(
  t: Test,
  tests: Readonly<Record<string, string | Record<string, string>>>,
  without = '',
) {
  const cwd = t.testdir({ test: tests, src: { 'main.ts': '' } });
  for (const file of readdirSync('test', { recursive: true, encoding: 'utf8' })) {
    if (!file.endsWith('.test.ts') || file === without) continue;
    mkdirSync(join(cwd, 'test', dirname(file)), { recursive: true });
    writeFileSync(join(cwd, 'test', file), '');
  }
  const { status, stdout } = spawnSync(process.execPath, [CHECK], { cwd, encoding: 'utf8' });
  const files = stdout.match(/^\S+(?=: no suite runs this test)|(?<= names )[^:]+/gm) ?? [];
  return { status, files };
}

test('the check accepts selected tests, their suites, and helpers', async (t) => {
  const tests = {
    'store.test.ts': "import {\n  first,\n} from './first.ts';\n",
    'first.ts': "import './suite.ts';\n",
    'suite.ts': A_TEST,
    'helper.ts': "import type { Test } from 'tap';\n",
    'other-helper.ts': "import { type Test } from 'tap';\n",
    balancing: { 'load.test.ts': A_TEST },
  };
  t.strictSame(check(t, tests), { status: 0, files: [] });
});

test('the check names each test that no suite selects', async (t) => {
  const tests = {
    'a.long.ts': A_TEST,
    'b.ts': "import tap from 'tap';\nimport './c.ts';\n",
    'c.ts': "import {\n  test,\n} from 'node:test';\n",
    'd.test.tsx': '',
    'e.ts': A_TEST,
    'types.test.ts': "import type { Case } from './e.ts';\n",
    nomad: { 'new-job.ts': A_TEST },
  };
  const files = ['a.long.ts', 'b.ts', 'c.ts', 'd.test.tsx', 'e.ts', 'nomad/new-job.ts'];
  t.strictSame(check(t, tests), { status: 1, files: files.map((file) => `test/${file}`) });
});

test('the check names a file that only the table of suites knows', async (t) => {
  t.strictSame(check(t, {}, 'nomad/job.test.ts'), { status: 1, files: ['nomad/job'] });
});
