// Follows docs/guide/upgrade.md from the latest release, and then causes each bad day of
// recovery.md on that cluster. `npm test -- --suite packages` runs this file.
import { execFileSync } from 'node:child_process';
import { cpSync, globSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { LATEST_RELEASE } from '../../releases/release.ts';
import type { Step } from '../../support/guide-steps.ts';
import { eventually } from '../../support/lab/cluster.ts';
import type { DebianHost } from '../debian-host.ts';
import { CREATE, containersOf, GuideLab, refusal } from './guide-lab.ts';
import { buildReleasePackage } from './release-package.ts';

const FIRST_HOSTS = ['host1', 'host2', 'host3', 'host4'];
/** Size of the disk of a host that is to run out of space. */
const DISK_SIZE = '2G';
/**
 * Starts a runaway writer, which also takes the blocks that other programs give back. It writes single
 * blocks, because a larger write can fail and leave room for the agent's probe.
 */
const FILL_DISK = `fallocate --length $(df --output=avail -B1 / | tail -n 1) /filler
  systemd-run --unit writer sh -c 'while sleep 0.1; do dd if=/dev/zero bs=4k >>/filler 2>&-; done'`;
const FULL_DISK_FINDING = 'the file system of /var/lib/weft is full';
const DB_RUNS = "weft service ls | grep 'db .* 1/1'";
const NODE_ID = "weft status | awk '/ ID:/ { print $2; exit }'";

/** The cluster, and its place in recovery.md. */
interface Story {
  readonly lab: GuideLab;
  /** Steps that have not run yet. */
  readonly steps: Step[];
  /** Returns the first step of the page that has these words, to repeat it. */
  readonly stepWith: (words: string) => Step;
}

/** Boots a host, and installs the current packages. */
async function newHost(lab: GuideLab, name: string, diskSize?: string): Promise<DebianHost> {
  const host = await lab.boot(name, diskSize);
  await host.sh('apt-get install /root/*.deb');
  return host;
}

/** Waits until each host answers 40 new connections in a row, so none goes to a lost task. */
async function answersAt(t: Test, lab: GuideLab, names: readonly string[]): Promise<void> {
  const urls = names.map((name) => `http://${lab.host(name).host.address}:8080/?[1-40]`);
  const curl = ['curl', '-fs', '--fail-early', '--noproxy', '*', '--max-time', '3', ...urls];
  const what = `the published port answers at ${names.join(', ')}`;
  await eventually(what, () => lab.lab.exec(lab.client, curl).catch(() => undefined), 60_000);
  t.pass(what);
}

async function formEarlierCluster(lab: GuideLab): Promise<void> {
  const earlier = join(lab.shared, 'earlier');
  mkdirSync(earlier);
  const [current] = globSync(join(lab.shared, 'weft_*.deb'));
  buildReleasePackage(LATEST_RELEASE, current!, join(earlier, 'weft.deb'));
  // That release predates weft-etcd, and runs Debian's program.
  execFileSync('sh', ['-c', 'cp "$(command -v etcd)" "$0"', earlier]);
  const install = 'cp /mnt/earlier/etcd /usr/bin; apt-get install /mnt/earlier/weft.deb';
  await Promise.all(FIRST_HOSTS.map(async (name) => await (await lab.boot(name)).sh(install)));
  await lab.manager.sh('weft init --ha');
  for (const name of FIRST_HOSTS.slice(1)) {
    await lab.join(lab.host(name), name === 'host4' ? 'worker' : 'manager');
  }
  await lab.untilThreeManagers();
  await lab.manager.sh(`${CREATE} --name web --replicas 4 -p 8080:80 box sh /web`);
}

async function upgrade(t: Test, { lab, stepWith }: Story): Promise<void> {
  const { steps, upTo } = lab.follow(t, 'upgrade.md');
  const hosts = FIRST_HOSTS.map((name) => lab.host(name));
  const before = await containersOf(hosts);
  await lab.runOn(t, lab.manager, stepWith('>passphrase.txt'));
  await lab.serves(t, FIRST_HOSTS, async () => {
    await upTo('weft store backup');
    const [install, status] = steps.splice(0, 2) as [Step, Step];
    for (const { command } of [install, status]) t.match(command, /# on each host in turn$/);
    for (const host of hosts) {
      if (host === hosts.at(-1)) {
        t.match(await refusal(lab.manager, 'weft doctor'), /different versions.* on host4;/);
      }
      t.match(await lab.runOn(t, host, install), `over (${LATEST_RELEASE})`);
      await host.until("weft status | grep 'Session: *connected'");
      await lab.runOn(t, host, status);
      await lab.untilThreeManagers();
    }
    t.match(await upTo('weft doctor'), /Found no problem/);
  });
  t.same(steps, [], 'all commands have run');
  t.same(await containersOf(hosts), before, 'the same tasks run');
}

async function backUp(t: Test, { lab, steps }: Story): Promise<void> {
  const upTo = lab.runner(t, steps);
  await upTo('weft store backup');

  const practice = await newHost(lab, 'host5');
  lab.lab.cut([practice.host]);
  const automatic = globSync(lab.manager.pathOf('/var/lib/weft/manager/backups/*')).sort();
  cpSync(automatic.at(-1)!, practice.pathOf('/srv/automatic'));
  const restore = `weft init --ha --restore /srv/automatic --advertise-addr ${practice.host.address}`;
  await practice.sh(restore);
  await lab.untilNodes(/host5 Ready Leader/, practice);
  t.pass('an isolated host restores an automatic backup');
  await practice.sh('weft leave --force');
  lab.lab.mend();
}

async function loseHost(t: Test, { lab, steps }: Story): Promise<void> {
  const upTo = lab.runner(t, steps);
  const { manager } = lab;
  await manager.sh(`${CREATE} --name db --constraint node.hostname==host4 \
      --mount src=data,dst=/data box sh /web
    weft service update --quiet --constraint-rm node.hostname==host4 db`);
  t.same(await lab.hostsOf('web'), FIRST_HOSTS);
  await lab.host('host4').cutPower();
  await answersAt(t, lab, ['host1', 'host2', 'host3']);
  await lab.untilNodes(/host4 Down/);
  await lab.untilWebOn(t, /^(host[1-3] ?){4}$/, 'its task is replaced');
  await lab.host('host4').powerOn();
  await lab.untilNodes(/host4 Ready/);
  await answersAt(t, lab, ['host4']);

  await lab.host('host4').cutPower();
  await lab.untilNodes(/host4 Down/);
  await upTo('weft node rm');
  await newHost(lab, 'host4', DISK_SIZE);
  await upTo('weft join');
  await answersAt(t, lab, FIRST_HOSTS);
  t.same(await lab.hostsOf('db'), [], 'the task with a volume has not moved');
  t.match(await manager.sh('weft volume ls'), /^data .*waiting/m);
  await manager.sh('weft volume release data');
  await t.resolves(manager.until(DB_RUNS), 'a release starts it');
  await manager.sh('weft service rm db');
}

async function loseManager(t: Test, { lab, steps, stepWith }: Story): Promise<void> {
  const upTo = lab.runner(t, steps);
  // The restore will use this backup, which knows a task on host4.
  await lab.manager.sh('weft service scale web=0; weft service scale web=4');
  t.same(await lab.hostsOf('web'), FIRST_HOSTS);
  await lab.runOn(t, lab.manager, stepWith('weft store backup'));

  const leader = lab.host('host3');
  for (const name of ['host1', 'host2']) {
    await leader.sh(`weft node demote ${name}`);
    await lab.host(name).until('test -z "$(pidof etcd)"');
  }
  await leader.sh('weft node promote host1 host2');
  await lab.untilNodes(/^(host\d Ready Reachable\n){2}host3 Ready Leader/, leader);
  await leader.cutPower();
  await answersAt(t, lab, ['host1', 'host2', 'host4']);
  await lab.untilNodes(/host3 Down/);
  await upTo('weft node rm');
  await lab.untilWebOn(t, /^(host[124] ?){4}$/, 'its task is replaced');
  await newHost(lab, 'host3');
  await upTo('weft node promote');
  await lab.untilThreeManagers();
  await answersAt(t, lab, FIRST_HOSTS);
}

async function loseQuorum(t: Test, { lab, steps, stepWith }: Story): Promise<void> {
  const upTo = lab.runner(t, steps);
  const { manager } = lab;
  const others = [lab.host('host2'), lab.host('host3')];
  const lose = async () => {
    for (const host of others) await host.cutPower();
    await answersAt(t, lab, ['host1', 'host4']);
    await manager.until("weft node ls 2>&1 | grep 'no manager leads'");
  };
  await lose();
  t.match(await refusal(manager, 'weft network create refused'), /More than half/);
  t.match(await refusal(lab.host('host4'), 'weft doctor'), /On host2 and host3, nothing answers/);
  await lab.serves(t, ['host1', 'host4'], async () => {
    await upTo('--force-new-cluster');
    await lab.untilNodes(/host1 Ready Leader\n.*host4 Ready\n/s);
  });
  for (const host of others) await host.powerOn();
  await lab.untilNodes(/host2 Ready\nhost3 Ready\n/);
  t.pass('the former managers return as workers');
  await manager.sh('weft node promote host2 host3');
  await lab.untilThreeManagers();

  await lose();
  await lab.runOn(t, manager, stepWith('--force-new-cluster'));
  await upTo('weft node rm');
  await lab.untilNodes(/^host1 Ready Leader\nhost4 Ready\n$/);
  await lab.untilWebOn(t, /^(host[14] ?){4}$/, 'all tasks run on the remaining hosts');
}

async function restore(t: Test, { lab, steps }: Story, known: string): Promise<void> {
  const upTo = lab.runner(t, steps);
  const [worker, latecomer, lost] = [lab.host('host4'), lab.host('host5'), lab.manager];
  await lab.join(latecomer);
  const identity = await latecomer.sh(NODE_ID);
  await lost.sh('weft service scale web=5');
  await lost.cutPower();
  await answersAt(t, lab, ['host4', 'host5']);

  const fresh = await newHost(lab, 'host1', DISK_SIZE);
  for (const path of ['/srv/weft.backup', '/root/passphrase.txt']) {
    cpSync(lost.pathOf(path), fresh.pathOf(path));
  }
  await upTo('weft init --restore');
  await fresh.sh(`${CREATE} --detach --name db --mount src=new,dst=/data box sh /web`);
  await lab.untilNodes(/host1 Down.*host2 Down\nhost3 Down\nhost4 Ready/s);
  t.match(await fresh.sh('weft node ls'), /host2 .*has not returned.*weft node rm --force/);
  t.same(await lab.hostsOf('db'), [], 'a task with a volume waits for the missing nodes');
  const nodes = await upTo('weft node ls');
  t.same(nodes.match(/host\d|WARNING/g), ['host1', 'host4'], 'the later node is missing');
  t.match(await worker.sh('docker ps --quiet'), known, 'the worker keeps the known task');
  await upTo('weft join');
  t.equal(await latecomer.sh(NODE_ID), identity, 'a later node keeps its identity');
  await lab.untilWebOn(t, /^(host[145] ?){4}$/, 'the service is as in the backup');
  await answersAt(t, lab, ['host1', 'host4', 'host5']);
  await t.resolves(fresh.until(DB_RUNS), 'the task with a volume has started');
}

async function fillDisks(t: Test, { lab, steps }: Story): Promise<void> {
  const upTo = lab.runner(t, steps);
  const [manager, worker] = [lab.manager, lab.host('host4')];
  const names = ['host1', 'host4', 'host5'];
  const untilHealthy = () => manager.until('weft node ls >/run/nodes 2>&1; ! grep sick /run/nodes');
  // The log is too small to end `engine-disk`, so the recovery needs the guide's command too.
  await worker.sh(`tar -cC /usr/bin . | docker import - unused
    fallocate --length 2M /var/log/old.log`);
  const before = await containersOf([worker]);
  await lab.serves(t, names, async () => {
    await worker.sh(FILL_DISK);
    await manager.until("weft node ls | grep 'host4 .*[:,] disk' | grep engine-disk");
    await upTo('weft node ls');
    t.match(await refusal(manager, 'weft doctor'), FULL_DISK_FINDING);
    await manager.sh('weft service scale web=8');
    t.same(await containersOf([worker]), before, 'the node keeps its tasks, and gets no new ones');
    await worker.sh('systemctl stop writer; rm /var/log/old.log');
    t.match(await upTo('docker image prune'), 'untagged: unused');
    await untilHealthy();
    const pinned = '--constraint node.hostname==host4';
    await t.resolves(manager.sh(`${CREATE} --name again ${pinned} box sh /web`), 'it recovers');

    await manager.sh(FILL_DISK);
    await manager.until("weft network create refused-$$ 2>&1 | grep 'disk is full'");
    t.match(await refusal(manager, 'weft doctor'), FULL_DISK_FINDING);
    await manager.sh('systemctl stop writer; rm /filler');
    await untilHealthy();
    await upTo();
  });
  t.same(steps, [], 'all commands have run');
}

test('the guides to an upgrade and to bad days', { timeout: 0 }, async (t) => {
  const lab = new GuideLab(t);
  await formEarlierCluster(lab);
  const { steps } = lab.follow(t, 'recovery.md');
  const page = [...steps];
  const stepWith = (words: string) => page.find(({ command }) => command.includes(words))!;
  const story = { lab, steps, stepWith };
  const chapter = async (name: string, run: (t: Test, story: Story) => Promise<void>) => {
    if (t.passing()) await t.test(name, { timeout: 0 }, (t) => run(t, story));
  };
  await chapter(`an upgrade from ${LATEST_RELEASE} fails no request`, upgrade);
  await chapter('a backup is written, and a practice leaves no trace', backUp);
  await chapter('a lost host is replaced', loseHost);
  await chapter('a lost leader is replaced', loseManager);
  const known = await lab.host('host4').sh('docker ps --quiet | tail -n 1');
  await chapter('a forced cluster survives a lost quorum, twice', loseQuorum);
  await chapter('a fresh host restores the cluster', (t) => restore(t, story, known));
  await chapter('a worker and a manager recover from a full disk', fillDisks);
});
