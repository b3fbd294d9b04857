import { chmodSync, lstatSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { chainPlugin, unchainPlugin } from '../../../../src/features/cni/cli/plugin-chain.ts';
import { publishFile } from '../../../../src/features/cni/cli/publish-file.ts';

const ENTRY = { type: 'weft-cni' };
const OPTIONS = { entry: ENTRY, versions: ['0.3.1', '1.0.0'], keepsOtherEntry: false };
const listOf = (...plugins: object[]) =>
  JSON.stringify({ cniVersion: '0.3.1', name: 'k', plugins });
const PLAIN = listOf({ type: 'ptp' });
const CHAINED = listOf({ type: 'ptp' }, ENTRY);
const SINGLE = { cniVersion: '0.3.1', name: 'k', type: 'multus' };

function contents(directory: string): Record<string, string> {
  const read = (name: string) => [name, readFileSync(join(directory, name), 'utf8')];
  return Object.fromEntries(readdirSync(directory).map(read));
}

test('only the first configuration gets the entry, and keeps its mode', async (t) => {
  const files = { '00-kubeconfig': 'x', '10-a.conflist': PLAIN, '20-b.conflist': PLAIN };
  const directory = t.testdir(files);
  const path = join(directory, '10-a.conflist');
  chmodSync(path, 0o640);
  t.equal(await chainPlugin(directory, OPTIONS), path);
  t.strictSame(contents(directory), { ...files, '10-a.conflist': CHAINED });
  const { mode, ino } = lstatSync(path);
  t.equal(mode & 0o777, 0o640);
  await chainPlugin(directory, OPTIONS);
  t.equal(lstatSync(path).ino, ino, 'a second call writes nothing');
  t.strictSame(await unchainPlugin(directory), [path]);
  t.strictSame(contents(directory), files);
});

test('a single plugin gets a list that sorts first, follows its source, and ends with it', async (t) => {
  const directory = t.testdir({ '10-a.conflist': CHAINED });
  const source = join(directory, '00-multus.conf');
  for (const single of [SINGLE, { ...SINGLE, logLevel: 'debug' }]) {
    writeFileSync(source, JSON.stringify(single));
    await chainPlugin(directory, { ...OPTIONS, keepsOtherEntry: true });
    t.strictSame(Object.entries(contents(directory)).sort(), [
      ['00-multus-chained-weft.conflist', `${listOf(single, ENTRY)}\n`],
      ['00-multus.conf', JSON.stringify(single)],
      ['10-a.conflist', PLAIN],
    ]);
  }
  rmSync(source);
  rmSync(join(directory, '10-a.conflist'));
  await t.rejects(chainPlugin(directory, OPTIONS), /configuration of another plugin/);
  t.strictSame(contents(directory), {});
});

test('an old installer accepts the entry of a new installer', async (t) => {
  const directory = t.testdir({ 'a.conflist': CHAINED });
  const entry = { ...ENTRY, socket: '/new.sock' };
  await chainPlugin(directory, { ...OPTIONS, entry });
  await chainPlugin(directory, { ...OPTIONS, keepsOtherEntry: true });
  t.strictSame(contents(directory), { 'a.conflist': listOf({ type: 'ptp' }, entry) });
});

test('a link stays a link, also if its target is a configuration too', async (t) => {
  const directory = t.testdir({
    'a.conflist': t.fixture('symlink', 'b.conflist'),
    'b.conflist': PLAIN,
  });
  await chainPlugin(directory, OPTIONS);
  t.ok(lstatSync(join(directory, 'a.conflist')).isSymbolicLink());
  t.strictSame(contents(directory), { 'a.conflist': CHAINED, 'b.conflist': CHAINED });
});

test('a configuration that weft cannot follow stays unchanged', async (t) => {
  const directory = t.testdir({ 'b.conflist': PLAIN });
  for (const [text, message] of [
    [PLAIN.slice(0, 20), /a\.conflist: expected a JSON object/],
    [PLAIN.replace('0.3.1', '0.2.0'), /cniVersion is "0.2.0", expected one of 0.3.1, 1.0.0/],
    [listOf({ ...ENTRY, network: 'shop' }), /expected another plugin as the first one/],
  ] as const) {
    writeFileSync(join(directory, 'a.conflist'), text);
    await t.rejects(chainPlugin(directory, OPTIONS), message);
    await unchainPlugin(directory);
    t.strictSame(contents(directory), { 'a.conflist': text, 'b.conflist': PLAIN });
  }
});

test("the primary plugin's later write is not overwritten", async (t) => {
  const directory = t.testdir({ 'a.conflist': 'newer' });
  const write = publishFile(join(directory, 'a.conflist'), CHAINED, {
    mode: 0o600,
    replaces: PLAIN,
  });
  await t.rejects(write, /another program is changing/);
  t.strictSame(contents(directory), { 'a.conflist': 'newer' });
});
