// Enforces the first word of comments. CONTRIBUTING.md has the rules.
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';

const FOLDERS = ['src', 'test', 'bench', 'demo', 'scripts', 'bin'];
/** Words that start an indirect question or a fragment. */
const REJECTED_WORDS = ['what', 'who', 'whose', 'whether', 'where', 'how', 'of', 'by'];
/** Pattern of a string literal, a block comment, or consecutive line comments. */
const TOKEN = /'(?:\\.|[^'\\\n])*'|\/\*[\s\S]*?\*\/|(?<=^|\s)\/\/.*(?:\n\s*\/\/.*)*/g;
/** Pattern of the first word of a comment or of a parameter's description. */
const FIRST_WORD = /(?:^[/*\s]+|@param [\w.]+ - )([a-z]+)/gi;

/** Lists the comments in `text` that begin with a rejected word, as `FILE:LINE: advice`. */
function findRejected(file: string, text: string): string[] {
  const found: string[] = [];
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (token.startsWith("'")) continue;
    for (const { 1: word = '', index: offset } of token.matchAll(FIRST_WORD)) {
      if (!REJECTED_WORDS.includes(word.toLowerCase())) continue;
      const line = text.slice(0, index + offset).split('\n').length;
      found.push(`${file}:${line}: begins with "${word}": expected a verb or a noun`);
    }
  }
  return found;
}

test('no comment begins with a rejected word', (t) => {
  const files = FOLDERS.flatMap((folder) =>
    readdirSync(folder, { recursive: true, encoding: 'utf8' }).map((file) => join(folder, file)),
  ).filter((file) => /\.(tsx?|css|mjs|c|go)$/.test(file) && !file.startsWith('test/fixtures/'));
  t.ok(files.length > 500, 'finds the sources');
  t.same(
    files.flatMap((file) => findRejected(file, readFileSync(file, 'utf8'))),
    [],
  );
  t.end();
});

test('finds a rejected word in each form of comment', (t) => {
  const cases: readonly [string, number][] = [
    ['/** What a node keeps. */', 1],
    ['/**\n * Whether the port is open.\n */', 1],
    ['const a = 1; // of the header', 1],
    ['// How long it waits.\nwait();\n// By id.', 2],
    ['/** Waits.\n * @param ms - How long. */', 1],
    ['/** Checks whether the port is open. */', 0],
    ['// The table is sorted\n// by id.', 0],
    ['/** Offset of the header. Bytes, not words. */', 0],
    ["const text = '// what';", 0],
  ];
  for (const [text, count] of cases) t.equal(findRejected('x.ts', text).length, count, text);
  t.end();
});
