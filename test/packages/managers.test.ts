// Runs three managers on clean Debian hosts that have only the packages weft and weft-etcd.
// `npm test -- --suite packages` runs this file.
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { Lab } from '../support/lab/lab.ts';
import { buildPackage, DebianHost, debianRoot } from './debian-host.ts';

const PACKAGED = '/usr/libexec/weft-etcd/etcd\n';
const INSTALL_ETCD = 'apt-get install -y /mnt/weft-etcd_*.deb';
const PROGRAM = 'readlink /proc/$(pidof etcd)/exe';
const ROLES = "weft node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sort | xargs";
const OLD_ETCD = `printf '#!/bin/sh\\necho etcd Version: 3.3.25\\n' >/usr/local/bin/etcd
  chmod +x /usr/local/bin/etcd`;

/** Returns the output of a command that must fail. */
function refusal(host: DebianHost, command: string): Promise<string> {
  return host.sh(`if ${command}; then exit 1; fi`);
}

async function joinCommand(manager: DebianHost, role: string): Promise<string> {
  return /weft join --token .*/.exec(await manager.sh(`weft join-token ${role}`))![0];
}

/** Kills a host's etcd, and returns the program of its successor. */
async function restartEtcd(host: DebianHost): Promise<string> {
  const pid = (await host.sh('pid=$(pidof etcd); kill -KILL $pid; echo $pid')).trim();
  return await host.until(`test ! -e /proc/${pid}; ${PROGRAM}`);
}

test('several managers from the packages', { timeout: 0 }, async (t) => {
  const image = debianRoot(process.env.DEBIAN_RELEASE ?? 'bookworm');
  const lab = new Lab();
  const hosts: DebianHost[] = [];
  t.teardown(async () => {
    await Promise.all(hosts.map((host) => host.powerOff()));
    await lab.close();
  });
  const shared = join(lab.folder, 'shared');
  mkdirSync(shared);
  buildPackage('.', shared, ['weft', 'weft-etcd']);
  execFileSync('sh', ['-c', 'cp "$(command -v etcd)" "$0"', shared]);
  for (const name of ['one', 'two', 'three']) {
    hosts.push(await DebianHost.boot(lab, name, image, shared));
  }
  const [one, two, three] = hosts as [DebianHost, DebianHost, DebianHost];
  await Promise.all(hosts.map((host) => host.sh('apt-get install -y /mnt/weft_*.deb')));

  await t.test('init refuses a missing and an old etcd, and creates no state', async (t) => {
    t.match(await refusal(one, 'weft init --ha'), /install the package weft-etcd/);
    await one.sh(OLD_ETCD);
    t.match(await refusal(one, 'weft init --ha'), /etcd 3\.3\.25 is installed, expected 3\.4/);
    t.equal(await one.sh('rm /usr/local/bin/etcd; find /var/lib -path "*/weft/*"'), '');
  });

  await t.test('weft-etcd has no unit and no script, and starts nothing', async (t) => {
    await one.sh(INSTALL_ETCD);
    const files = 'dpkg -L weft-etcd | grep -v ^/usr/share | tail -n 1';
    t.equal(await one.sh(files), PACKAGED);
    t.equal(await one.sh('dpkg-query --control-list weft-etcd'), 'md5sums\n');
    t.equal(await one.sh('pidof etcd || command -v etcd || dpkg --verify weft-etcd'), '');
  });

  await t.test('a host without a fit etcd can neither join nor be promoted', async (t) => {
    await one.sh('weft init --ha');
    t.match(
      await refusal(two, await joinCommand(one, 'manager')),
      /Cannot make two a manager: no etcd is installed, expected 3\.\d/,
    );
    await three.sh(`${OLD_ETCD}; ${await joinCommand(one, 'worker')}`);
    t.match(
      await refusal(one, 'weft node promote three'),
      /Cannot make three a manager: etcd 3\.3\.25 is installed/,
    );
    t.equal(await one.sh(ROLES), 'one Leader three\n');
  });

  await t.test('two more managers need only the package', async (t) => {
    await two.sh(`${INSTALL_ETCD}; ${await joinCommand(one, 'manager')}`);
    await three.sh(`rm /usr/local/bin/etcd; ${INSTALL_ETCD}`);
    await one.sh('weft node promote three');
    await one.until(`${ROLES} | grep -x 'one Leader three Reachable two Reachable'`);
    for (const host of hosts) t.equal(await host.sh(PROGRAM), PACKAGED);
  });

  await t.test('the others take over from a lost leader', async (t) => {
    await one.sh('weft network create before');
    lab.setLink(one.host, false);
    await two.until(`${ROLES} | grep -E '(two|three) Leader'`);
    await three.sh('weft network create after');
    lab.setLink(one.host, true);
    const names = 'weft network ls --format {{.Name}} | grep -cx -e before -e after | grep 2';
    t.equal(await one.until(names), '2\n');
  });

  await t.test("a member of the host's own etcd keeps it until its removal", async (t) => {
    for (const host of hosts) await host.sh('weft leave --force');
    await one.sh('apt-get purge -y weft-etcd; cp /mnt/etcd /usr/local/bin; weft init --ha');
    await one.sh(`weft network create kept; ${INSTALL_ETCD}; systemctl restart weft`);
    t.equal(await restartEtcd(one), '/usr/local/bin/etcd\n');
    await two.sh(await one.until(`weft join-token manager | grep 'weft join'`));
    t.equal(await two.sh(PROGRAM), PACKAGED, 'a new member beside it runs weft-etcd');
    await one.sh('rm /usr/local/bin/etcd; systemctl restart weft');
    await one.until(`${PROGRAM} | grep weft-etcd`);
    await one.until('weft network rm kept');
    t.match(await one.sh('journalctl --unit weft'), /the etcd of this member was removed/);
  });
});
