// Follows the .deb through its life on two clean Debian hosts with systemd: installation, crashes,
// an upgrade under load, removal and purge. `npm test -- --suite packages` runs this file.
// `DEBIAN_RELEASE` selects another release than bookworm.
import {
  appendFileSync,
  cpSync,
  globSync,
  mkdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { test } from 'tap';
import { Lab } from '../support/lab/lab.ts';
import { Lines } from '../support/lab/lines.ts';
import { NETWORK_STATE } from '../support/lab/network-state.ts';
import { Load } from '../support/traffic/load.ts';
import { buildPackage, DebianHost, debianRoot } from './debian-host.ts';

const NEXT_VERSION = '99.0.0';
/** Paths that Debian's own programs change. */
const SYSTEM_FILES =
  /^\/(var\/(log|cache\/(apt|debconf|ldconfig)|lib\/(apt|dpkg\/[^/]+$))|run\/(agetty|systemd|log|netns$|mount))/;

/** Copies the checkout with another version, and changes every module. */
function nextCheckout(folder: string): string {
  const parts = ['api', 'bin', 'deploy', 'docs', 'packaging', 'scripts', 'src', 'LICENSE'];
  for (const part of [...parts, ...globSync('*.{md,json}')]) {
    cpSync(part, join(folder, part), { recursive: true });
  }
  symlinkSync(resolve('node_modules'), join(folder, 'node_modules'));
  const manifest = { ...JSON.parse(readFileSync('package.json', 'utf8')), version: NEXT_VERSION };
  writeFileSync(join(folder, 'package.json'), JSON.stringify(manifest));
  for (const file of globSync(`${folder}/src/**/*.ts`)) appendFileSync(file, 'process.uptime();\n');
  return folder;
}

/** Lists the files, processes, mounts, namespaces, cgroups, units and network state of a host. */
async function inventory(host: DebianHost): Promise<string[]> {
  const text = await host.sh(`
    find / /run /tmp -xdev | sort -u
    ps -e -o args= | grep -v -e '^ps ' -e '^sh -ec' -e '^grep ' | sed 's/^/process /'
    findmnt --list --noheadings --output TARGET | grep -vx /run/netns | sed 's/^/mount /'
    find /sys/fs/cgroup -type d -name weft.service
    systemctl list-units --no-legend 'weft*'
    ${NETWORK_STATE}`);
  return text.split('\n').filter((line) => !SYSTEM_FILES.test(line));
}

/** Returns the lines that only one inventory has, with + or - in front. */
function changes(before: readonly string[], after: readonly string[]): string[] {
  const [old, now] = [new Set(before), new Set(after)];
  return [
    ...after.filter((line) => !old.has(line)).map((line) => `+${line}`),
    ...before.filter((line) => !now.has(line)).map((line) => `-${line}`),
  ];
}

test('the Debian package', { timeout: 0 }, async (t) => {
  const image = debianRoot(process.env.DEBIAN_RELEASE ?? 'bookworm');
  const lab = new Lab();
  const hosts: DebianHost[] = [];
  t.teardown(async () => {
    await Promise.all(hosts.map((host) => host.powerOff()));
    await lab.close();
  });
  const shared = join(lab.folder, 'shared');
  mkdirSync(shared);
  buildPackage('.', join(shared, 'first'));
  buildPackage(nextCheckout(join(lab.folder, 'checkout')), join(shared, 'next'));
  cpSync('test/support/traffic/test-server.mjs', join(shared, 'test-server.mjs'));
  for (const name of ['one', 'two']) hosts.push(await DebianHost.boot(lab, name, image, shared));
  const [one, two] = hosts as [DebianHost, DebianHost];
  const onBoth = (script: string) => Promise.all(hosts.map((host) => host.sh(script)));
  const client = lab.addHost('client');
  const clean = await Promise.all(hosts.map(inventory));
  const mainPid = 'systemctl show --property MainPID --value weft';
  const page = `curl -fsS --max-time 10 http://${two.host.address}:8080/debian_version`;
  const tasks = 'weft service ps --quiet --filter desired-state=running echo | sort';

  await t.test('five commands lead from a host without Node to a service', async (t) => {
    t.same(await onBoth('command -v node nodejs || true'), ['', '']);
    const startMs = performance.now();
    await onBoth('apt-get install -y /mnt/first/weft_*.deb');
    const [join] = /weft join --token .*/.exec(await one.sh('weft init'))!;
    await two.sh(join);
    await one.sh(
      'weft service create --name web --runtime process -p 8080:80 busybox httpd -f -h /etc',
    );
    t.equal(await one.sh(page), await one.sh('cat /etc/debian_version'));
    t.comment(`five commands took ${Math.round((performance.now() - startMs) / 1000)} s`);
    t.same(await onBoth('systemctl is-enabled weft'), ['enabled\n', 'enabled\n']);
    t.equal(await one.sh('dpkg --verify weft'), '');
  });

  await t.test('a restart of the unit returns when the agent is ready', async (t) => {
    await two.sh('systemctl restart weft && journalctl --sync');
    t.match(await two.sh(`journalctl _PID=$(${mainPid})`), /agent ready/);
  });

  await t.test('the agent has real-time priority, and its task has none', async (t) => {
    await t.resolves(two.until(`chrt --pid $(${mainPid}) | grep SCHED_RR`));
    const policies = await onBoth('for pid in $(pidof busybox); do chrt --pid $pid; done');
    t.same(policies.join('').match(/SCHED_\w+/g), ['SCHED_OTHER']);
  });

  await t.test('the unit survives twenty quick crashes', async (t) => {
    await two.sh(`for crash in $(seq 20); do
      until pid=$(${mainPid}) && [ $pid != 0 ] && [ $pid != "$killed" ]; do :; done
      kill -KILL $pid; killed=$pid
    done`);
    await two.until(`weft status && ${page}`);
    t.equal(await two.sh('systemctl show --property NRestarts --value weft'), '20\n');
  });

  await t.test('an agent works on after dpkg has replaced its files', async (t) => {
    await two.sh('weft leave');
    // A restart makes the agents forget the modules that they have loaded so far.
    await onBoth('systemctl restart weft && weft status');
    const pids = await onBoth(mainPid);
    const chunks = async () =>
      (await one.sh('cd /usr/lib/weft/dist/src/cli; ls *-????????.js')).split('\n');
    const old = await chunks();
    await onBoth('dpkg --unpack /mnt/next/weft_*.deb');
    const deleted = changes(old, await chunks()).filter((line) => line.startsWith('-'));
    t.ok(deleted.length > old.length * 0.9, `${deleted.length} of ${old.length} chunks are gone`);
    await two.sh(/weft join --token .*/.exec(await one.sh('weft join-token worker'))![0]);
    await one.sh(`weft network create app
      echo text | weft secret create word -
      weft service create --name echo --runtime process --replicas 2 --network app --secret word \
        -p 8081:80 -p 5353:5353/udp /usr/lib/weft/node /mnt/test-server.mjs 80 5353 7`);
    for (const host of hosts) {
      t.match(await host.sh('busybox nslookup -type=a echo.app.weft 127.0.0.89'), /Address: 10\./);
      t.match(
        await host.sh('curl -fsS --unix-socket /run/weft/weft.sock http://weft/openapi.json'),
        /"\/services"/,
      );
      const traffic = `while sleep 0.2; do curl -s ${host.host.address}:8081; done >/dev/null 2>&1`;
      t.match(
        await host.sh(`${traffic} & trap "kill $!" EXIT; weft capture ingress --count 1 | wc -c`),
        /^[1-9]\d\d+$/m,
      );
      t.notMatch(await host.sh('weft version --format {{.Server.Version}}'), NEXT_VERSION);
    }
    t.same(await onBoth(mainPid), pids, 'the same agents run');
  });

  await t.test('an upgrade under load loses no request and no datagram', async (t) => {
    const before = await one.sh(tasks);
    const addresses = hosts.map(({ host }) => host.address);
    const urls = addresses.map((address) => `http://${address}:8081`);
    const load = await Load.start(lab, client, urls, { rate: 20 });
    const sender = lab.spawn(client, [
      process.execPath,
      'test/packages/numbered-datagrams.ts',
      '50',
      '5353',
      ...addresses,
    ]);
    const lines = new Lines(sender);
    await lines.until(/^ready$/);
    // The first round completes the unpacked upgrade. The second round is a whole apt run.
    for (const command of [
      'dpkg --configure weft',
      'apt-get install -y --reinstall /mnt/next/weft_*.deb',
    ]) {
      for (const host of hosts) {
        const pid = await host.sh(mainPid);
        await host.sh(command);
        t.not(await host.sh(mainPid), pid);
        t.equal(
          await host.until('weft version --format {{.Server.Version}} 2>/dev/null'),
          `${NEXT_VERSION}\n`,
        );
      }
    }
    sender.stdin?.end();
    const { requests, failed } = await load.stop();
    const { sent, lost } = JSON.parse(await lines.next());
    t.equal(failed, 0, `none of ${requests} requests failed`);
    t.equal(lost.join(), '', `none of ${sent} datagrams was lost`);
    t.ok(requests > 0 && sent > 0);
    t.equal(await one.sh(tasks), before, 'the same tasks run');
    for (const log of await onBoth('journalctl --unit weft'))
      t.notMatch(log, /MODULE_NOT_FOUND|ENOENT/);
  });

  await t.test('removal leaves only the state and the settings', async (t) => {
    for (const [index, host] of hosts.entries()) {
      t.match(await host.sh('apt-get remove -y weft'), /state stays in \/var\/lib\/weft/);
      // dpkg and its helper remember the conffiles, and whether the unit was enabled.
      const kept =
        /^\+\/(var\/lib\/weft|etc\/weft|etc\/ufw(\/applications\.d(\/weft)?)?$|var\/lib\/dpkg\/info\/weft\.|.*\/(deb-systemd-helper-enabled|multi-user.target.wants)\/.*weft\.service)/;
      t.same(
        changes(clean[index]!, await inventory(host)).filter((line) => !kept.test(line)),
        [],
      );
    }
  });

  await t.test('the cluster returns with its services after a new installation', async (t) => {
    await onBoth('apt-get install -y /mnt/next/weft_*.deb');
    t.equal(await one.until(page), await one.sh('cat /etc/debian_version'));
    await one.until("weft service ls | grep 'echo .* 2/2'");
    await one.until("test $(weft node ls | grep -c ' Ready ') = 2");
  });

  await t.test('an upgrade respects "systemctl disable" and policy-rc.d', async (t) => {
    const upgrade = 'dpkg --install /mnt/next/weft_*.deb >/dev/null';
    const pid = await two.sh(mainPid);
    await two.sh(`printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
      ${upgrade}; rm /usr/sbin/policy-rc.d`);
    t.equal(await two.sh(mainPid), pid);
    await two.sh(`systemctl disable --now weft; ${upgrade}`);
    t.equal(
      await two.sh('systemctl is-enabled weft || systemctl is-active weft || true'),
      'disabled\ninactive\n',
    );
  });

  await t.test('purge leaves nothing, with a running and with a stopped agent', async (t) => {
    for (const [index, host] of hosts.entries()) {
      await host.sh('apt-get purge -y weft');
      t.same(changes(clean[index]!, await inventory(host)), []);
    }
  });
});
