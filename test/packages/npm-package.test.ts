// Follows the section "npm" of docs/reference/packages.md on a clean Debian host with systemd.
import { cpSync, mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { installTarball } from '../e2e/agent/installed-forms.ts';
import { stepsOf } from '../support/guide-steps.ts';
import { Lab } from '../support/lab/lab.ts';
import { DebianHost, debianRoot } from './debian-host.ts';

test("the manual's commands start the agent of the npm package", { timeout: 0 }, async (t) => {
  const lab = new Lab();
  let host: DebianHost | undefined;
  t.teardown(async () => {
    await host?.powerOff();
    await lab.close();
  });
  // The host reaches no registry, so this machine runs "npm install" for it.
  const shared = join(lab.folder, 'shared');
  mkdirSync(shared);
  await installTarball(shared);
  cpSync(process.execPath, join(shared, 'prefix/bin/node'));
  const image = debianRoot(process.env.DEBIAN_RELEASE ?? 'bookworm');
  host = await DebianHost.boot(lab, 'one', image, shared);
  await host.sh('cp -RP /mnt/prefix/* /usr/local');

  const page = readFileSync('docs/reference/packages.md', 'utf8');
  const [block] = /^ {4}cd "\$\(npm root.*?\n\n/ms.exec(page)!;
  const commands = stepsOf(block).map(({ command }) => command);
  await host.sh(['npm() { echo /usr/local/lib/node_modules; }', ...commands].join('\n'));
  t.match(await host.sh('weft init'), /is now a manager/);
  t.match(
    await host.sh('systemctl cat weft-shutdown'),
    'exec /usr/local/bin/weft prepare-shutdown',
  );
  await host.reboot();
  t.equal(await host.sh('systemctl is-active weft weft-shutdown'), 'active\nactive\n');
  await t.resolves(host.until('weft node ls | grep Ready'));
});
