// Fails if the checkout in the working directory has a test file that no task runs.
//
// A file is a test if its name says so, or if the file imports a value from a test framework. A
// helper needs only the framework's types. A shared suite runs if a selected test imports the suite.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { importsOf, listTests, TASK_TESTS } from './test-plan.mjs';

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

const selected = new Set([...listTests(), ...Object.values(TASK_TESTS).flat()]);
// The loop also visits the files that it adds.
for (const file of selected) {
  if (existsSync(file)) for (const imported of importsOf(file)) selected.add(imported);
}
const unselected = FOLDERS.filter((folder) => existsSync(folder))
  .flatMap((folder) => readdirSync(folder, { recursive: true }).map((file) => join(folder, file)))
  .filter((file) => CODE.test(file) && !selected.has(file) && isTest(file))
  .sort();
for (const file of unselected) {
  console.log(
    `${file}: no task runs this test: expected the name test/**/*.test.ts, or an entry in TASK_TESTS of scripts/test-plan.mjs`,
  );
}
process.exitCode = unselected.length > 0 ? 1 : 0;
