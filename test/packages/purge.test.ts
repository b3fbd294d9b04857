// Runs the Debian package's postrm on a temporary root, as dpkg does with --root.
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { test } from 'tap';
import { readWithScriptlets } from '../../scripts/package/files.ts';

test('a purge deletes the state, unless an agent of another installation runs', async (t) => {
  const root = mkdtempSync(`${tmpdir()}/weft-purge-`);
  t.teardown(() => rmSync(root, { recursive: true }));
  for (const folder of ['bin', 'run/weft', 'var/lib/weft']) {
    mkdirSync(`${root}/${folder}`, { recursive: true });
  }
  // The script must not find this machine's helpers for systemd.
  for (const name of ['grep', 'readlink', 'rm', 'rmdir']) {
    symlinkSync(`/bin/${name}`, `${root}/bin/${name}`);
  }
  const purge = () =>
    spawnSync('/bin/sh', ['-c', readWithScriptlets('deb/postrm'), 'postrm', 'purge'], {
      env: { DPKG_ROOT: root, PATH: `${root}/bin` },
      encoding: 'utf8',
    });

  const agent = createServer().listen(`${root}/run/weft/weft.sock`).unref();
  await once(agent, 'listening');
  t.match(purge(), { status: 0, stderr: /Keeping \/var\/lib\/weft/ });
  t.ok(existsSync(`${root}/var/lib/weft`));

  await once(agent.close(), 'close');
  t.match(purge(), { status: 0, stderr: /^$/ });
  t.notOk(existsSync(`${root}/var/lib/weft`));
});
