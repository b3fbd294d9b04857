import { execFileSync } from 'node:child_process';
import { readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import {
  installPlugin,
  removeUnusedCopies,
  UNUSED_COPY_MS,
  uninstallPlugin,
} from '../../../../src/features/cni/cli/plugin-copy.ts';

/** Creates a plugin directory, and programs that report their own name as their CNI version. */
function setUp(t: Test) {
  const root = t.testdir({ 'plugins $here': { ptp: '' } });
  const bin = join(root, 'plugins $here');
  const install = (
    name: string,
    nowMs = 0,
    script = `echo '{"supportedVersions":["${name}"]}'`,
  ) => {
    writeFileSync(join(root, name), script);
    const files = new Map([['lib/main.sh', join(root, name)]]);
    return installPlugin(bin, { files, command: ['/bin/sh', '"$copy/lib/main.sh"'] }, nowMs);
  };
  const active = () => JSON.parse(String(execFileSync(join(bin, 'weft-cni')))).supportedVersions[0];
  const copies = () =>
    readdirSync(join(bin, '.weft-cni')).map((name) => join(bin, '.weft-cni', name));
  return { bin, install, active, copies };
}

test('a replaced copy stays for running plugins, and is removed later', async (t) => {
  const { bin, install, active, copies } = setUp(t);
  const updatedMs = 100 * UNUSED_COPY_MS;
  t.strictSame(await install('old'), ['old']);
  await install('new', updatedMs);
  await removeUnusedCopies(bin, updatedMs + UNUSED_COPY_MS - 1);
  t.equal(copies().length, 2);
  await removeUnusedCopies(bin, Date.now() + UNUSED_COPY_MS);
  t.equal(copies().length, 1);
  t.equal(active(), 'new');
});

test('overlapping installers share one copy, which is rewritten only if it is damaged', async (t) => {
  const { install, active, copies } = setUp(t);
  await Promise.all([install('one'), install('one'), install('one')]);
  t.equal(copies().length, 1);
  const file = join(copies()[0] as string, 'lib/main.sh');
  const { ino, ctimeMs } = statSync(file);
  await install('one');
  t.match(statSync(file), { ino, ctimeMs });
  writeFileSync(file, '');
  await install('one');
  t.equal(active(), 'one');
});

test('a copy that does not run is not activated', async (t) => {
  const { install, active } = setUp(t);
  await install('good');
  await t.rejects(
    install('bad', 0, 'echo broken >&2; exit 1'),
    /Cannot run weft-cni in .*: broken/,
  );
  t.equal(active(), 'good');
});

test("the removal keeps other plugins, and a package's weft-cni", async (t) => {
  const { bin, install } = setUp(t);
  await install('one');
  t.equal(await uninstallPlugin(bin), true);
  t.strictSame(readdirSync(bin), ['ptp']);
  writeFileSync(join(bin, 'weft-cni'), '#!/bin/sh\n');
  t.equal(await uninstallPlugin(bin), false);
  t.strictSame(readdirSync(bin), ['ptp', 'weft-cni']);
});
