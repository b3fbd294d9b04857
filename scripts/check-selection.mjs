// Fails if the checkout in the working directory has a test file that no suite runs, or if a
// suite names a file that does not exist.
//
// A file is a test if its name says so, or if the file imports a value from a test framework. A
// helper needs only the framework's types. Shared tests run if a selected test imports them.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CLUSTER_GROUPS, SUITES } from './suites.mjs';
import { assignFiles, expand, importsOf, listTests, matching } from './test-plan.mjs';

const FOLDERS = ['test', 'src', 'bench', 'demo'];
const CODE = /\.[cm]?[jt]sx?$/;
const TEST_NAME = /\.(test|spec)\.\w+$/;
/** Pattern of an import from a test framework. The group has the imported names. */
const FRAMEWORK_IMPORT = /^import (?!type )([^';]*) from '(?:tap|node:test)'/gm;

function isTest(file) {
  const imports = [...readFileSync(file, 'utf8').matchAll(FRAMEWORK_IMPORT)];
  const hasValue = ([, names]) => /\w/.test(names.replaceAll(/\btype \w+( as \w+)?/g, ''));
  return TEST_NAME.test(file) || imports.some(hasValue);
}

const tests = listTests();
const selected = new Set(assignFiles(tests).flatMap(({ files }) => files));
// The loop also visits the files that it adds.
for (const file of selected) {
  if (existsSync(file)) for (const imported of importsOf(file)) selected.add(imported);
}
const unselected = FOLDERS.filter((folder) => existsSync(folder))
  .flatMap((folder) => readdirSync(folder, { recursive: true }).map((file) => join(folder, file)))
  .filter((file) => CODE.test(file) && !selected.has(file) && isTest(file))
  .sort();
const problems = unselected.map(
  (file) => `${file}: no suite runs this test: expected the name test/**/*.test.ts`,
);
const tables = { ...SUITES, CLUSTER_GROUPS: { files: CLUSTER_GROUPS.flat() } };
for (const [name, { files = [], repeats = [], shares = [] }] of Object.entries(tables)) {
  for (const pattern of expand([...files, ...repeats, ...shares])) {
    if (matching(tests, [pattern]).length > 0) continue;
    problems.push(`scripts/suites.mjs: ${name} names ${pattern}: expected a matching test file`);
  }
}
for (const problem of problems) console.log(problem);
process.exitCode = problems.length > 0 ? 1 : 0;
