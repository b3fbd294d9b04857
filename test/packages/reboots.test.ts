// Reboots Debian hosts that have the .deb, systemd and Docker. After the setup, weft only gets
// commands that read. `npm test -- --suite packages` runs this file.
import { join } from 'node:path';
import { test } from 'tap';
import { Lab } from '../support/lab/lab.ts';
import { Load } from '../support/traffic/load.ts';
import { BUILD_IMAGE, buildPackage, DebianHost, debianRoot } from './debian-host.ts';

const CREATE = 'weft service create --detach --no-resolve-image';
const DATABASE_LOG = 'xargs </var/lib/docker/volumes/data/_data/log';
const CONTAINERS = 'docker ps --quiet | sort';
const INSTALL = 'dpkg --install /mnt/weft_*.deb';

/** Waits until the first host lists all hosts as active, and all services run on their engines. */
async function untilComplete(hosts: readonly DebianHost[]): Promise<void> {
  const count = hosts.length;
  for (const host of hosts) await host.until('docker ps | grep everywhere');
  await hosts[0]!.until(`test $(weft node ls | grep -c 'Ready  *Active') = ${count}
    test "$(weft service ls --format {{.Replicas}} | xargs)" = '1/1 ${count}/${count} 2/2'`);
}

test('a plain reboot', { timeout: 0 }, async (t) => {
  const image = debianRoot(process.env.DEBIAN_RELEASE ?? 'bookworm', ['docker.io', 'etcd-server']);
  const lab = new Lab();
  const hosts: DebianHost[] = [];
  t.teardown(async () => {
    for (const host of t.passing() ? [] : hosts) {
      console.error(await host.sh('journalctl -u "weft*" -u docker -n 300').catch(String));
    }
    await Promise.all(hosts.map((host) => host.powerOff()));
    await lab.close();
  });
  const shared = join(lab.folder, 'shared');
  buildPackage('.', shared);
  const addHost = async (name: string): Promise<DebianHost> => {
    const host = await DebianHost.boot(lab, name, image, shared);
    hosts.push(host);
    await host.sh(`systemctl disable --now etcd; ${BUILD_IMAGE}; ${INSTALL}`);
    await host.sh('docker run --rm box sleep 0');
    return host;
  };
  const one = await addHost('one');
  const client = lab.addHost('client');
  const address = one.host.address.replace(/\d+$/, '200');
  // Clusters of earlier releases let tasks move without their volumes.
  await one.sh(`weft init; weft update --local-volumes move; weft address add ${address}
    ${CREATE} --name db --restart-condition none --stop-grace-period 30s --mount src=data,dst=/data box sh /db
    ${CREATE} --name everywhere --mode global --restart-condition none box sh /web
    ${CREATE} --name web --replicas 2 --restart-condition on-failure -p 8080:80 box sh /web`);
  await untilComplete(hosts);

  await t.test('restarts of the units and an upgrade drain nothing', async (t) => {
    const before = await one.sh(CONTAINERS);
    await one.sh('systemctl restart weft; systemctl restart weft-shutdown');
    // An earlier package has no such unit, so the upgrade must start it.
    await one.sh(`systemctl stop weft-shutdown; ${INSTALL}`);
    await one.until('systemctl is-active weft-shutdown');
    await untilComplete(hosts);
    t.equal(await one.sh(CONTAINERS), before);
  });

  await t.test(
    'a single host stops its database cleanly, and starts everything again',
    async (t) => {
      await one.reboot();
      await untilComplete(hosts);
      t.equal(await one.sh(DATABASE_LOG), 'start stop start\n');
    },
  );

  await t.test('three managers reboot in turn, and fail no request', { timeout: 0 }, async (t) => {
    const token = await one.sh('weft store migrate --ha; weft join-token manager');
    for (const host of await Promise.all(['two', 'three'].map(addHost))) {
      await host.sh(/weft join --token .*/.exec(token)![0]);
    }
    await untilComplete(hosts);
    // The first host leads, holds the address, and has all tasks of `web`.
    const load = await Load.start(lab, client, [`http://${address}:8080`], { rate: 50 });
    for (const host of hosts) {
      const other = hosts.find((some) => some !== host)!;
      await host.reboot(() => other.until(`weft node ls | grep ' ${host.host.name}  *Down'`));
      await untilComplete(hosts);
      await host.until('test $(weft node ls | grep -c -e Leader -e Reachable) = 3');
      const journal = await host.sh('journalctl --boot -1 -u weft -u weft-shutdown');
      t.ok(journal.includes('may shut down'), `${host.host.name} has drained`);
      t.notMatch(journal, /tasks by itself|cannot hand/);
      if (host === one)
        t.match(journal, /draining the node.*another manager leads.*may shut down/s);
    }
    const { requests, errors, p99Ms } = await load.stop();
    t.same(errors, [], `none of ${requests} requests failed; p99 ${Math.round(p99Ms)} ms`);
    t.equal(await one.sh(DATABASE_LOG), 'start stop start stop start\n');
  });

  await t.test('all hosts reboot at once', { timeout: 0 }, async (t) => {
    await Promise.all(hosts.map((host) => host.reboot()));
    await untilComplete(hosts);
    t.equal(await one.sh(DATABASE_LOG), 'start stop start stop start stop start\n');
  });

  await t.test('a restart of Docker and the removal of the package drain nothing', async (t) => {
    const last = hosts.at(-1)!;
    await last.sh('dpkg --remove weft');
    t.equal(await last.sh('systemctl list-units --no-legend "weft*"'), '');
    await one.sh('systemctl restart docker; systemctl is-active weft-shutdown');
    for (const host of [one, last])
      t.notMatch(await host.sh('journalctl --boot -u weft'), 'draining the node');
  });
});
