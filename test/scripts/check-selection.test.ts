import { spawnSync } from 'node:child_process';
import { type Test, test } from 'tap';

const CHECK = new URL('../../scripts/check-selection.mjs', import.meta.url).pathname;
const A_TEST = "import { type Test, test } from 'tap';\n";

/** Runs the check in a checkout, and returns its exit status and the files that it names. */
function check(t: Test, tests: Readonly<Record<string, string | Record<string, string>>>) {
  const cwd = t.testdir({ test: { balancing: {}, ...tests }, src: { 'main.ts': '' } });
  const { status, stdout } = spawnSync(process.execPath, [CHECK], { cwd, encoding: 'utf8' });
  return { status, files: stdout.match(/^\S+(?=: no task runs this test)/gm) ?? [] };
}

test('the check accepts selected tests, their suites, and helpers', async (t) => {
  const tests = {
    'store.test.ts': "import {\n  first,\n} from './first.ts';\n",
    'first.ts': "import './suite.ts';\n",
    'suite.ts': A_TEST,
    'helper.ts': "import type { Test } from 'tap';\n",
    'other-helper.ts': "import { type Test } from 'tap';\n",
    balancing: { 'load.ts': A_TEST },
    nomad: { 'job.ts': A_TEST },
  };
  t.strictSame(check(t, tests), { status: 0, files: [] });
});

test('the check names each test that no task selects', async (t) => {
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
