// Tests an encrypted network between two hosts. Counters in nftables on both hosts show which
// packets reach the underlay.
import { test } from 'tap';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, type Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';
import { takeCluster } from '../../support/lab/shared-cluster.ts';

const PUBLISHED = 8080;
const MEGABYTES_2 = 2 * 1024 * 1024;
const MEGABYTES_20 = 20 * 1024 * 1024;
const OVERLAY_MTU = 1500 - 50 - 32;
const DATAGRAM_BYTES = [1, OVERLAY_MTU - 28, OVERLAY_MTU - 27, 9_000, 60_000];

/**
 * Ruleset for nftables that counts outgoing packets to the VXLAN port, classified by their first
 * byte. A test can drop incoming handshakes by adding a rule to the chain `stop`.
 */
const WATCH = `table inet watch {
  counter plain {}
  counter sealed {}
  counter handshakes {}
  chain stop {}
  chain out {
    type filter hook output priority 0;
    udp dport 4789 @th,64,8 8 counter name plain
    udp dport 4789 @th,64,8 4 counter name sealed
    udp dport 4789 @th,64,8 1-3 counter name handshakes
  }
  chain in {
    type filter hook input priority 0;
    udp dport 4789 @th,64,8 1-3 jump stop
  }
}`;

/** Returns the bytes that a host has sent, by counter name: `plain`, `sealed` or `handshakes`. */
async function seen(lab: Lab, host: LabHost): Promise<Record<string, number>> {
  const { stdout } = await lab.exec(host, [
    'nft',
    '-j',
    'list',
    'counters',
    'table',
    'inet',
    'watch',
  ]);
  const { nftables } = JSON.parse(stdout) as {
    nftables: { counter?: { name: string; bytes: number } }[];
  };
  return Object.fromEntries(
    nftables.flatMap(({ counter }) => (counter ? [[counter.name, counter.bytes]] : [])),
  );
}

/**
 * Sends `count` pings from a task and returns the number of replies.
 *
 * @param seconds - Timeout for the first reply. `ping` uses a shorter timeout for later replies.
 */
async function ping(
  lab: Lab,
  from: PlacedTask,
  address: string,
  count: number,
  seconds = 1,
): Promise<number> {
  const command = `ping -q -c ${count} -i 0.2 -W ${seconds} ${address} || true`;
  const { stdout } = await lab.exec(from.netns, ['sh', '-c', command]);
  return Number(/(\d+) received/.exec(stdout)?.[1]);
}

async function sessionStates(agent: LabAgent): Promise<readonly string[]> {
  return ((await statusOf(agent)).sessions ?? []).map(({ state }) => state);
}

test('an encrypted network never sends plaintext between hosts', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const cluster = await takeCluster(t);
  const { lab, manager, outside, agents } = cluster;
  const [first, second] = agents as [LabAgent, LabAgent];
  const hosts = [first.host, second.host];
  for (const host of hosts) await lab.exec(host, ['nft', WATCH]);

  await manager.weft('network', 'create', '--opt', 'encrypted', '--subnet', '10.77.0.0/24', 'app');
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'app'],
    ...['--replicas', '2', '-p', `${PUBLISHED}:${HTTP_PORT}`, ...SERVER_COMMAND],
  );
  const tasks = await runningTasks(cluster, 'web', 2);
  const here = tasks.find(({ agent }) => agent === first) as PlacedTask;
  const there = tasks.find(({ agent }) => agent === second) as PlacedTask;
  const { vip } = await vipOf(cluster, 'web', 'app');
  const [task, client] = await Promise.all([
    TestClient.start(lab, here.netns),
    TestClient.start(lab, outside),
  ]);
  const urls = hosts.map((host) => `http://${host.address}:${PUBLISHED}`);
  await eventually('every host serves the published port', async () => {
    const replies = await client.get(urls, 4);
    return replies.every(({ ok }) => ok) || undefined;
  });

  t.test('network inspect shows the encrypted option, and the MTU is 32 bytes lower', async (t) => {
    const { stdout } = await manager.weft('network', 'inspect', 'app');
    t.match(JSON.parse(stdout)[0].Options, { encrypted: '' });
    const { stdout: link } = await lab.exec(here.netns, ['ip', '-j', 'link', 'show', 'eth0']);
    t.equal(JSON.parse(link)[0].mtu, OVERLAY_MTU);
  });

  t.test('an encrypted network carries TCP, UDP, VIP and published-port traffic', async (t) => {
    for (let turn = 0; turn < 3; turn += 1) {
      t.equal(await ping(lab, here, there.address, 1, 30), 1);
    }
    await task.firstAnswer(`http://${there.address}`);
    for (const [name, base, from, bytes] of [
      ['between tasks', `http://${there.address}`, task, MEGABYTES_20],
      ['to the VIP', `http://${vip}`, task, MEGABYTES_2],
      ['from outside', urls[0] as string, client, MEGABYTES_2],
      ['from outside, through the other host', urls[1] as string, client, MEGABYTES_2],
    ] as const) {
      const up = await from.upload(base, bytes);
      t.equal(up.received, up.sent, `upload ${name}`);
      const down = await from.download(base, bytes);
      t.equal(down.received, down.sent, `download ${name}`);
    }
    t.same(await task.echo(there.address, UDP_PORT, DATAGRAM_BYTES), DATAGRAM_BYTES);
    const replies = await client.get(urls, 40);
    t.same(new Set(replies.map((reply) => reply.client)), new Set([outside.address]));
  });

  t.test('no plaintext VXLAN packet reaches the underlay from an encrypted network', async (t) => {
    for (const host of hosts) {
      const { plain, sealed = 0, handshakes = 0 } = await seen(lab, host);
      t.equal(plain, 0);
      t.ok(sealed > MEGABYTES_20, `${sealed} encrypted bytes`);
      t.ok(handshakes > 0);
    }
  });

  t.test('the node status shows the encrypted channels and the AEAD implementation', async (t) => {
    for (const agent of agents) {
      const { sessions = [], dataPlane } = await statusOf(agent);
      t.match(sessions, [{ state: 'established', ageSeconds: Number }]);
      t.match(dataPlane?.aead, /OpenSSL/);
      for (const reason of ['bad-auth', 'replay', 'unknown-session', 'not-encrypted']) {
        t.equal(dataPlane?.drops[reason], undefined, reason);
      }
    }
    const { stdout } = await first.weft('status');
    t.match(stdout, /Encrypted channels\n.*SESSION AGE\n.*established +\d+ s/);
  });

  t.test('encrypted traffic resumes after an agent is killed and restarted', async (t) => {
    await second.kill();
    await second.start();
    await eventually('pings are answered', async () => {
      return (await ping(lab, here, there.address, 1)) === 1 || undefined;
    });
    t.same(await sessionStates(second), ['established']);
    t.equal((await seen(lab, second.host)).plain, 0);
  });

  t.test('no plaintext is sent while the encryption handshakes between nodes fail', async (t) => {
    for (const host of hosts) await lab.exec(host, ['nft', 'add rule inet watch stop drop']);
    await second.kill();
    await second.start();
    await eventually('the existing task is attached again', async () => {
      const { dataPlane } = await statusOf(second);
      return dataPlane?.ports === 2 || undefined;
    });
    const before = await seen(lab, second.host);
    t.equal(await ping(lab, there, here.address, 10), 0);
    // A frame waits a second for a session, and only the next sweep counts it.
    const dropped = async () =>
      (await statusOf(second)).dataPlane?.drops['no-session'] || undefined;
    t.ok(
      await eventually('the waiting frames expire', dropped),
      'frames are dropped for lack of a session',
    );
    const { plain, sealed, handshakes = 0 } = await seen(lab, second.host);
    t.same([plain, sealed], [0, before.sealed]);
    t.ok(handshakes > 0, 'the host has sent handshakes');
    for (const host of hosts) await lab.exec(host, ['nft', 'flush chain inet watch stop']);
    await eventually('pings are answered again', async () => {
      return (await ping(lab, there, here.address, 1)) === 1 || undefined;
    });
  });

  t.test('removing a node closes its encrypted channel', async (t) => {
    const { node } = await statusOf(second);
    await manager.weft('node', 'rm', '--force', node.id ?? '');
    await eventually('the channel to the removed node is closed', async () => {
      return (await sessionStates(first)).length === 0 || undefined;
    });
    for (const host of hosts) t.equal((await seen(lab, host)).plain, 0);
  });
});
