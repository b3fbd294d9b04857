// Checks that the documents name only files, declarations and headings that exist.
import { existsSync, globSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'tap';

/** Design notes, which lie beside the code that they describe. */
const NOTES = globSync('{src,test,scripts}/**/README.md');
const PAGES = [...globSync(['*.md', 'docs/**/*.md']), ...NOTES];

const read = (file: string): string => readFileSync(file, 'utf8');

/** Checks whether `source` declares `name`, which is a top-level name or `Class.member`. */
function declares(source: string, name: string): boolean {
  const [owner, member] = name.split('.');
  const keywords = '(?:export )?(?:async )?(?:class|function\\*?|interface|type|const)';
  const declaration = new RegExp(`^${keywords} ${owner}\\b[^]*?(?:^}|;$(?!\\n\\n? ))`, 'm');
  const [body] = declaration.exec(source) ?? [];
  if (body === undefined || member === undefined) return body !== undefined;
  return new RegExp(`^  (?:(?:static|async|readonly|get) )*${member}(?:[(<:]| =)`, 'm').test(body);
}

/** Lists the anchors that GitHub derives from the headings of a page. */
function anchorsOf(page: string): string[] {
  const text = read(page).replace(/^```.*?^```/gms, '');
  return [...text.matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replace(/[^\w -]/g, '')
      .replaceAll(' ', '-'),
  );
}

/** Finds the files that a note means by `name`: a path from the root, or the end of a path below it. */
function filesNamed(note: string, name: string): string[] {
  return existsSync(name) ? [name] : globSync(join(dirname(note), '**', name));
}

/** Lists the links of a page to other files or headings of the checkout. */
function linksOf(page: string): { link: string; target: string; anchor: string | undefined }[] {
  const links = read(page).matchAll(/\]\((?!https?:)([^#)]*)(?:#([^)]+))?\)/g);
  return Array.from(links, ([link, path = '', anchor]) => {
    return { link, target: path === '' ? page : join(dirname(page), path), anchor };
  });
}

test('the tables of all pages name existing declarations', (t) => {
  const rows = PAGES.flatMap((page) => [
    ...read(page).matchAll(/^\|.*\| `(src\/\S+)` \| (.+) \|$/gm),
  ]);
  t.ok(rows.length > 80, 'finds the rows');
  for (const [, file = '', names = ''] of rows) {
    for (const name of names.replaceAll('`', '').split(', ')) {
      t.ok(declares(read(file), name), `${file} declares ${name}`);
    }
  }
  t.end();
});

test('the sentences of the notes name existing declarations', (t) => {
  const claims = NOTES.flatMap((note) =>
    Array.from(
      read(note).matchAll(/`([\w.#]+)(?:\(\))?`\s+(?:in|of)\s+`([\w./-]+\.(?:ts|mjs))`/g),
      ([, name = '', file = '']) => ({ note, name, file }),
    ),
  );
  t.ok(claims.length > 40, 'finds the names');
  t.same(
    claims.filter(
      ({ note, name, file }) => !filesNamed(note, file).some((path) => declares(read(path), name)),
    ),
    [],
  );
  t.end();
});

test('a method of another class does not count as declared', (t) => {
  const source = 'class A {\n  one() {\n    two();\n  }\n}\n\nclass B {\n  two() {}\n}\n';
  const found = ['A', 'A.one', 'A.two', 'B.two', 'C'].map((name) => declares(source, name));
  t.same(found, [true, true, false, true, false]);
  t.end();
});

test('all pages name existing paths', (t) => {
  for (const page of PAGES) {
    const paths = read(page).match(/(?<=[`\s])(?:src|test|bench|scripts)\/[\w./-]+(?=[`\s])/g);
    const missing = paths?.filter((path) => !/[A-Z]{2}/.test(path) && !existsSync(path));
    t.same(missing ?? [], [], page);
  }
  t.end();
});

test('the notes name existing source files', (t) => {
  for (const note of NOTES) {
    const names = read(note).match(/(?<=`)\w[\w./-]*\.(?:tsx?|mjs|c)(?=`)/g) ?? [];
    t.same(
      names.filter((name) => filesNamed(note, name).length === 0),
      [],
      note,
    );
  }
  t.end();
});

test('all links between pages lead to existing headings', (t) => {
  for (const page of PAGES) {
    const broken = linksOf(page).filter(
      ({ target, anchor }) =>
        !existsSync(target) || (anchor !== undefined && !anchorsOf(target).includes(anchor)),
    );
    t.same(
      broken.map(({ link }) => link),
      [],
      page,
    );
  }
  t.end();
});

test('the manual has no link into the folders that the packages lack', (t) => {
  const manual = PAGES.filter((page) => page.startsWith('docs/'));
  t.same(
    manual.flatMap(linksOf).filter(({ target }) => /^(?:src|test|scripts|bench)\//.test(target)),
    [],
  );
  t.end();
});

test('the source and the shipped files name existing pages', (t) => {
  const files = globSync('{src,bench,demo,deploy,packaging,scripts}/**', { withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
  // A path in backticks belongs to another project.
  const pages = /(?<!`)docs\/[\w/-]+\.md|(?<![`/])(?:src|test|scripts)\/[\w/-]*README\.md/g;
  const named = [...files, ...globSync('test/**/*.ts')].flatMap((file) =>
    Array.from(read(file).matchAll(pages), ([page]) => ({ file, page })),
  );
  t.ok(named.length > 0, 'finds the names');
  t.same(
    named.filter(({ page }) => !existsSync(page)),
    [],
  );
  t.end();
});
