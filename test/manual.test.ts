// Keeps the manual short and tested. CONTRIBUTING.md has the rules.
import { globSync, readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { test } from 'tap';

const GUIDE_WORDS_MAX = 1_800;
const GUIDES_WORDS_MAX = 26_000;
/** Maximum for all pages that are not generated. */
const MANUAL_WORDS_MAX = 55_000;
const PITFALLS_MAX = 5;

const GUIDES = globSync('docs/guide/*.md');

const read = (file: string): string => readFileSync(file, 'utf8');
const wordsOf = (...pages: string[]): number => pages.map(read).join('\n').match(/\S+/g)!.length;

test('the manual stays within its number of words', (t) => {
  const written = globSync('docs/**/*.md').filter((page) => !/^<!-- generated/m.test(read(page)));
  const tooLong = GUIDES.filter((guide) => wordsOf(guide) > GUIDE_WORDS_MAX);
  t.same(tooLong, []);
  t.ok(wordsOf(...GUIDES) <= GUIDES_WORDS_MAX, `the guides have ${wordsOf(...GUIDES)}`);
  t.ok(wordsOf(...written) <= MANUAL_WORDS_MAX, `the manual has ${wordsOf(...written)}`);
  t.end();
});

test('a guide has only a few pitfalls', (t) => {
  for (const guide of GUIDES) {
    const [, pitfalls = ''] = read(guide).split(/^## Pitfalls$/m);
    t.ok((pitfalls.match(/^- /gm)?.length ?? 0) <= PITFALLS_MAX, guide);
  }
  t.end();
});

test('each guide has a test that reads it', (t) => {
  const tests = globSync('test/{e2e,kubernetes,nomad,packages}/**/*.ts').map(read).join('\n');
  const named = new Set(tests.match(/(?<=')[\w-]+\.md(?=')/g));
  const untested = GUIDES.filter((guide) => !named.has(basename(guide)));
  t.same(untested, []);
  t.end();
});

test('the README lists each page', (t) => {
  const readme = read('README.md');
  const missing = globSync('docs/**/*.md').filter((page) => !readme.includes(`(${page})`));
  t.same(missing, []);
  t.end();
});

test("the manual names this version's packages", (t) => {
  const { version } = JSON.parse(read('package.json'));
  const text = ['README.md', ...globSync('docs/**/*.md')].map(read).join('\n');
  t.same([...new Set(text.match(/(?<=\bweft[-_:])\d+\.\d+\.\d+/g))], [version]);
  t.match(read('CHANGELOG.md'), `\n## ${version} - `);
  t.end();
});
