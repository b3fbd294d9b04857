import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { test } from 'tap';

interface Component {
  readonly name: string;
  readonly version: string;
  readonly purl: string;
}

const read = (...path: string[]): string => readFileSync(join(...path), 'utf8');

test('the build lists the bundled libraries in CycloneDX', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'weft-libraries-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  const build = async (name: string): Promise<string> => {
    await promisify(execFile)(process.execPath, ['scripts/build.mjs', join(folder, name)]);
    return read(folder, name, 'src/weft.cdx.json');
  };
  const text = await build('first');
  t.equal(await build('second'), text, 'the list is reproducible');
  const list: { components: Component[] } = JSON.parse(text);
  t.match(list, { bomFormat: 'CycloneDX', metadata: { component: { name: 'weft' } } });

  const names = list.components.map(({ name }) => name);
  const unlisted = (expected: string[]) => expected.filter((name) => !names.includes(name));
  t.same(unlisted(['zod', '@peculiar/x509']), [], 'libraries of the program and of a thread');
  t.same(unlisted(['preact', '@dagrejs/dagre']), [], 'libraries of the page and of its worker');
  t.same(unlisted(['@dagrejs/graphlib']), [], 'a library that another one has inlined');
  const absent = ['koffi', 'ssh2', 'esbuild', 'tap'];
  t.same(unlisted(absent), absent, 'no package that is outside the bundle');

  // esbuild labels each CommonJS module with its path.
  const code = ['cli', 'agent']
    .map((name) => join(folder, 'first/src', name))
    .flatMap((program) => readdirSync(program).map((file) => read(program, file)))
    .map((source) => source.replaceAll('\\\n', ''));
  const labels = code.join('').matchAll(/"(?:[^"\s]*\/)?node_modules\/((?:@[^/]+\/)?[^/"]+)\//g);
  const labelled = [...new Set([...labels].map(([, name = '']) => name))];
  t.ok(labelled.length > 30, 'finds the labels');
  t.same(unlisted(labelled), [], 'every library that the bundle names');

  const lock: { packages: Record<string, { version: string; license?: string }> } = JSON.parse(
    read('package-lock.json'),
  );
  for (const component of list.components) {
    const { name, version } = component;
    const [, locked] =
      Object.entries(lock.packages).find(
        ([path, entry]) => path.endsWith(`node_modules/${name}`) && entry.version === version,
      ) ?? [];
    const purl = `pkg:npm/${name.replace(/^@/, '%40')}@${locked?.version}`;
    t.match(component, { purl, licenses: [{ expression: locked?.license ?? /^\w/ }] }, name);
  }
  t.equal(new Set(list.components.map(({ purl }) => purl)).size, names.length, 'no duplicates');
});
