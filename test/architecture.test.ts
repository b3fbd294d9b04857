// Checks that the documents name only files, declarations and headings that exist.
import { existsSync, globSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'tap';

const PAGES = globSync(['*.md', 'docs/**/*.md']);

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

test('the tables of architecture.md name existing declarations', (t) => {
  const rows = [
    ...read('docs/internals/architecture.md').matchAll(/^\|.*\| `(src\/\S+)` \| (.+) \|$/gm),
  ];
  t.ok(rows.length > 80, 'finds the rows');
  for (const [, file = '', names = ''] of rows) {
    for (const name of names.replaceAll('`', '').split(', ')) {
      t.ok(declares(read(file), name), `${file} declares ${name}`);
    }
  }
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

test('all links between pages lead to existing headings', (t) => {
  for (const page of PAGES) {
    const links = [...read(page).matchAll(/\]\((?!https?:)([^#)]*)(?:#([^)]+))?\)/g)];
    const broken = links.filter(([, path = '', anchor]) => {
      const target = path === '' ? page : join(dirname(page), path);
      return !existsSync(target) || (anchor !== undefined && !anchorsOf(target).includes(anchor));
    });
    t.same(
      broken.map(([link]) => link),
      [],
      page,
    );
  }
  t.end();
});

test('the source and the shipped files name existing pages', (t) => {
  const files = globSync('{src,bench,demo,deploy,packaging,scripts}/**', { withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
  const named = files.flatMap((file) =>
    // A path in backticks belongs to another project.
    [...read(file).matchAll(/(?<!`)docs\/[\w/-]+\.md/g)].map(([page]) => ({ file, page })),
  );
  t.ok(named.length > 0, 'finds the names');
  t.same(
    named.filter(({ page }) => !existsSync(page)),
    [],
  );
  t.end();
});
