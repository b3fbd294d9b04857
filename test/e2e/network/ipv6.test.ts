// Tests dual-stack networks over an IPv4 underlay and over an IPv6-only underlay.
import { type Test, test } from 'tap';
import { eventually, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  aliveMembers,
  HTTP_PORT,
  type Reply,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  tally,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';
import { borrowCluster, type ClusterWithClient } from '../../support/lab/shared-cluster.ts';

const PUBLISHED = 8080;
const PUBLISHED_UDP = 5300;
const MEGABYTES_20 = 20 * 1024 * 1024;
/** UDP payload sizes, from one byte to nearly UDP's maximum. The larger sizes need fragments. */
const DATAGRAM_BYTES = [1, 1_400, 9_000, 60_000];
/** Program that asks all given addresses from one UDP socket at once, and prints the repliers. */
const ASK_AT_ONCE = `
const [port, ...addresses] = process.argv.slice(1);
const socket = require('node:dgram').createSocket('udp6');
const repliers = [];
socket.on('message', (_, { address }) => {
  if (repliers.push(address) < addresses.length) return;
  console.log(JSON.stringify(repliers.sort()));
  socket.close();
});
for (const address of addresses) socket.send('who', Number(port), address);`;
/** Program that sends datagrams until it gets an error, and prints the error's code. */
const SEND_UNTIL_ERROR = `
const [port, address] = process.argv.slice(1);
const socket = require('node:dgram').createSocket(address.includes(':') ? 'udp6' : 'udp4');
socket.on('error', ({ code }) => { console.log(code); process.exit(); });
socket.connect(Number(port), address, () => setInterval(() => socket.send('who'), 50));`;
const SKIP = !canMakeLab() && 'needs root';

function taskNumbers(replies: readonly Reply[]): string[] {
  return Object.keys(
    tally(replies.map((reply) => reply.task?.split('.').slice(0, 2).join('.'))),
  ).sort();
}

async function startWithoutIpv4(t: Test): Promise<ClusterWithClient> {
  const lab = new Lab({ ipv4: false });
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  return { ...(await startCluster(lab, 2)), outside };
}

for (const [underlay, clusterFor] of [
  ['IPv4', borrowCluster],
  ['IPv6 alone', startWithoutIpv4],
] as const) {
  test(`a dual-stack service works over ${underlay}`, {
    skip: SKIP,
    timeout: 240_000,
  }, async (t) => {
    const cluster = await clusterFor(t);
    const { lab, manager, agents, outside } = cluster;
    const client = await TestClient.start(lab, outside);
    const pings = (from: string | LabHost, address: string, bytes = 56) =>
      lab.exec(from, ['ping', '-c', '2', '-i', '0.2', '-W', '10', '-s', String(bytes), address]);

    await manager.weft(
      ...[
        'network',
        'create',
        '--ipv6',
        '--subnet',
        '10.77.0.0/24',
        '--subnet',
        'fd77::/64',
        'app',
      ],
    );
    await manager.weft(
      ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'app'],
      ...['--replicas', '2', '-p', `${PUBLISHED}:${HTTP_PORT}`],
      ...['-p', `${PUBLISHED_UDP}:${UDP_PORT}/udp`, ...SERVER_COMMAND],
    );
    await manager.weft(
      ...['service', 'create', '--name', 'probe', '--runtime', 'process', '--network', 'app'],
      ...['sleep', 'infinity'],
    );
    const web = await runningTasks(cluster, 'web', 2);
    const [probe] = await runningTasks(cluster, 'probe', 1);
    const { vip, vip6, gateway6 } = await vipOf(cluster, 'web', 'app');
    const inside = await TestClient.start(lab, probe!.netns);
    const names = ['web.1', 'web.2'];
    const urls = agents.map(({ host }) => `http://[${host.address6}]:${PUBLISHED}`);
    await eventually('every host serves the published port', async () => {
      const replies = await client.get(urls, 2);
      return replies.every(({ ok }) => ok) || undefined;
    });

    t.test('nodes gossip over their underlay addresses', async (t) => {
      for (const agent of agents) {
        await eventually(`${agent.host.name} sees two members alive`, async () => {
          return (await aliveMembers(agent)).length === 2 || undefined;
        });
        const { dataPlane, gossip } = await statusOf(agent);
        t.equal(dataPlane?.vteps, 1);
        t.same(
          gossip?.members.map(({ address }) => address).sort(),
          agents.map(({ host }) => host.address).sort(),
        );
      }
    });

    t.test('a task has exactly one IPv6 address', async (t) => {
      const { stdout } = await lab.exec(probe!.netns, ['ip', '-j', '-6', 'addr', 'show', 'eth0']);
      const [link] = JSON.parse(stdout);
      t.match(link.addr_info, [{ local: probe!.address6, prefixlen: 64 }]);
      t.equal(link.addr_info.length, 1);
    });

    t.test('tasks reach each other by IPv6', async (t) => {
      await t.resolves(pings(probe!.netns, gateway6), 'ping of the gateway');
      for (const { address, address6 } of web) {
        await t.resolves(pings(probe!.netns, address6), `ping of ${address6}`);
        await t.resolves(pings(probe!.netns, address6, 60_000), 'fragmented ping');
        for (const host of [`[${address6}]`, address]) {
          const [reply] = await inside.get([`http://${host}`], 1);
          t.match(reply, { ok: true }, host);
        }
        const [reply] = await inside.get([`http://[${address6}]`], 1);
        t.equal(reply?.client, probe!.address6);
        t.same(
          await inside.echoWithOptions(address6, UDP_PORT, DATAGRAM_BYTES),
          DATAGRAM_BYTES,
          'with an extension header',
        );
      }
    });

    t.test('the IPv6 VIP reaches all replicas', async (t) => {
      const replies = await inside.get([`http://[${vip6}]`], 40);
      t.same(
        replies.filter(({ ok }) => !ok),
        [],
      );
      t.same(tally(replies.map((reply) => reply.client)), { [probe!.address6]: 40 });
      t.same(taskNumbers(replies), names);
      t.same(taskNumbers(await inside.who(vip6, UDP_PORT, 30)), names, 'by UDP, too');
      t.same(
        await inside.echo(vip6, UDP_PORT, DATAGRAM_BYTES),
        DATAGRAM_BYTES,
        'fragmented datagrams',
      );
      t.same(
        await inside.echoWithOptions(vip6, UDP_PORT, DATAGRAM_BYTES),
        DATAGRAM_BYTES,
        'with an extension header',
      );
      await t.resolves(pings(probe!.netns, vip6), 'ping of the VIP');
      const self = await TestClient.start(lab, web[0]!.netns);
      t.same(taskNumbers(await self.get([`http://[${vip6}]`], 40)), names, 'from a replica itself');
      t.same(
        taskNumbers(await inside.get([`http://${vip}`], 40)),
        names,
        'the IPv4 VIP also reaches all replicas',
      );
    });

    t.test(
      'the published port is served over IPv6 and preserves the client’s address',
      async (t) => {
        for (const [index, url] of urls.entries()) {
          const replies = await client.get([url], 40);
          t.same(
            replies.filter(({ ok }) => !ok),
            [],
          );
          t.same(tally(replies.map((reply) => reply.client)), { [outside.address6]: 40 });
          t.same(taskNumbers(replies), names, `host ${index + 1}`);
        }
        for (const { host } of agents) {
          const replies = await client.who(host.address6, PUBLISHED_UDP, 12);
          t.same(tally(replies.map((reply) => reply.client)), { [outside.address6]: 12 }, 'by UDP');
          t.same(await client.echo(host.address6, PUBLISHED_UDP, DATAGRAM_BYTES), DATAGRAM_BYTES);
        }
      },
    );

    t.test('a host reaches its own published port by IPv6', async (t) => {
      for (const { host } of agents) {
        const local = await TestClient.start(lab, host);
        for (const address of [host.address6, '::1']) {
          const replies = await local.get([`http://[${address}]:${PUBLISHED}`], 6);
          t.same(
            replies.map(({ ok }) => ok),
            Array(6).fill(true),
            address,
          );
          t.notOk(
            replies.some((reply) => reply.client === '::1'),
            'the task sees no loopback address as the client',
          );
        }
      }
    });

    t.test('transfers of 20 MB arrive intact on a dual-stack network', async (t) => {
      for (const [what, from, base] of [
        ['the published port', client, urls[0]],
        ['the published port of another host', client, urls[1]],
        ['the VIP', inside, `http://[${vip6}]`],
        ['the IPv4 VIP', inside, `http://${vip}`],
      ] as const) {
        const up = await from.upload(String(base), MEGABYTES_20);
        t.equal(up.received, up.sent, `upload through ${what}`);
        const down = await from.download(String(base), MEGABYTES_20);
        t.equal(down.received, down.sent, `download through ${what}`);
      }
    });

    t.test('the CLI shows the network’s IPv6 settings', async (t) => {
      t.match(await manager.list('network', 'ls', '--filter', 'name=app'), [{ IPv6: 'true' }]);
      const { stdout } = await manager.weft('network', 'inspect', 'app');
      t.match(JSON.parse(stdout), [
        { EnableIPv6: true, IPAM: { Config: [{}, { Gateway: 'fd77::1' }] } },
      ]);
    });

    const run = async (from: string | LabHost, program: string, ...args: (string | number)[]) =>
      (await lab.exec(from, [process.execPath, '-e', program, ...args.map(String)])).stdout.trim();

    t.test('one UDP socket gets its replies from every address that it asks', async (t) => {
      for (const [from, port, addresses] of [
        [outside, PUBLISHED_UDP, agents.map(({ host }) => host.address6)],
        [probe!.netns, UDP_PORT, [vip6, ...web.map(({ address6 }) => address6)]],
      ] as const) {
        const repliers = await run(from, ASK_AT_ONCE, port, ...addresses);
        t.same(JSON.parse(repliers), addresses.toSorted());
      }
    });

    t.test('a UDP port without a task is unreachable', async (t) => {
      await manager.weft('service', 'scale', 'web=0');
      const { address, address6 } = manager.host;
      for (const target of [vip, vip6]) {
        t.equal(
          await run(probe!.netns, SEND_UNTIL_ERROR, UDP_PORT, target),
          'ECONNREFUSED',
          target,
        );
      }
      for (const target of new Set([address, address6])) {
        t.equal(
          await run(outside, SEND_UNTIL_ERROR, PUBLISHED_UDP, target),
          'ECONNREFUSED',
          target,
        );
      }
    });
  });
}
