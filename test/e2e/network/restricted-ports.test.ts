// Tests restricted published ports with clients on two interfaces of a node.

import { type Test, test } from 'tap';
import type { FlowQueryResult } from '../../../src/protocol/messages/flow-messages.ts';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  SERVER_COMMAND,
  TestClient,
  tasksOf,
  UDP_PORT,
} from '../../support/lab/services.ts';
import type { ProbeCommand, ProbeTarget } from './port-prober.ts';

const PROBER = new URL('./port-prober.ts', import.meta.url).pathname;
const TIMEOUT_MS = 280_000;
const REFUSED = 'ECONNREFUSED';

/** Addresses of the node's `eth1`. */
const ETH1 = ['192.168.7.1', 'fd77::1'] as const;
const INSIDE = 'from=192.168.7.0/24,from=fd77::/64';

type Route = 'outside' | 'outside to eth1' | 'inside' | 'host' | 'loopback';

/** Restrictions, each with the clients that it admits. */
const CASES: readonly (readonly [string, readonly Route[]])[] = [
  [INSIDE, ['inside', 'host']],
  ['on=eth1', ['inside']],
  [`on=${ETH1[0]},on=${ETH1[1]}`, ['outside to eth1', 'inside', 'host']],
  ['on=127.0.0.1,on=::1', ['loopback']],
  [`${INSIDE},on=eth0,on=lo`, ['host']],
  ['from=127.0.0.1,from=::1', ['loopback']],
  ['from=any', ['outside', 'outside to eth1', 'inside', 'host', 'loopback']],
];

/** Published ports: each case in both modes and for both protocols. */
const PORTS = CASES.flatMap(([restriction, admitted], index) =>
  (['ingress', 'host'] as const).flatMap((mode) =>
    (['tcp', 'udp'] as const).map((protocol) => {
      const port = (mode === 'host' ? 9000 : 8000) + index;
      const target = protocol === 'tcp' ? HTTP_PORT : UDP_PORT;
      const flag = `${port}:${target}/${protocol},mode=${mode},${restriction}`;
      return { port, protocol, flag, admitted };
    }),
  ),
);

type Prober = (command: ProbeCommand) => Promise<readonly string[]>;

interface World extends Cluster {
  readonly node: LabAgent;
  readonly outside: LabHost;
  readonly inside: LabHost;
  readonly probers: Readonly<Record<'outside' | 'inside' | 'host', Prober>>;
}

const skip = !canMakeLab() && 'needs root';
test('a restricted port admits only its clients', { skip, timeout: TIMEOUT_MS }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const world = await startWorld(lab);
  const { manager, node, probers } = world;
  const forbidden = [8000, 9000].flatMap((port) =>
    (['tcp', 'udp'] as const).map((protocol) => ({ protocol, port, host: node.host.address })),
  );
  const flooder = startProber(lab, world.outside);
  await flooder({ do: 'flood', targets: forbidden });
  await manager.weft('network', 'create', '--ipv6', 'app');
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'app'],
    ...['--constraint', `node.hostname==${node.host.name}`],
    ...['-p', `7000:${ECHO_PORT}`, '-p', `7001:${ECHO_PORT},mode=host`],
    ...PORTS.flatMap(({ flag }) => ['-p', flag]),
    ...SERVER_COMMAND,
  );

  await t.test('each client reaches exactly its ports', (t) => checkTable(t, world));
  await t.test('flow records name the refused clients', async (t) => {
    const { address6 } = world.outside;
    await probers.outside({
      do: 'probe',
      targets: [{ protocol: 'udp', host: ETH1[1], port: 9001 }],
    });
    const flow = await eventually('the refusal has a record', async () => {
      const query = { terms: 'refused', limit: 1_000 };
      const result = (await manager.api.json('GET', '/weft/flows/records', {
        query,
      })) as FlowQueryResult;
      return result.flows.find(
        ({ source, via, protocol }) =>
          source.address === address6 && via?.port === 9001 && protocol === 'udp',
      );
    });
    t.match(flow, {
      node: node.host.name,
      source: { kind: 'outside' },
      destination: { service: 'web', port: UDP_PORT },
      reason: 'restricted-port',
    });
  });
  await t.test('loopback ports are closed to a bridged container', (t) => checkLoopback(t, world));
  await t.test('a narrowed restriction ends connections', (t) => checkNarrowing(t, world));

  await t.test('the restrictions outlast a flush, and a restart without a manager', async (t) => {
    await lab.exec(node.host, ['nft', 'flush', 'ruleset']);
    const target = { protocol: 'tcp', host: ETH1[0], port: 8000 } as const;
    await eventually('the table is repaired', async () => {
      const [result] = await probers.inside({ do: 'probe', targets: [target] });
      return result === 'open' || undefined;
    });
    await manager.kill();
    await node.kill();
    await node.start();
    await checkTable(t, world);
  });

  const results = await flooder({ do: 'end' });
  t.ok(results.includes(REFUSED), 'the forbidden client tried all the time');
  t.notOk(results.includes('open'), 'the ports were never open to the forbidden client');
});

/** Starts two nodes. The worker has a second interface, `eth1`, with a client behind it. */
async function startWorld(lab: Lab): Promise<World> {
  const cluster = await startCluster(lab, 2);
  const node = cluster.agents[1] as LabAgent;
  const [outside, inside] = [lab.addHost('outside'), lab.addHost('inside')];
  const addressed = (last: number) => [
    `addr add 192.168.7.${last}/24 dev eth1`,
    `addr add fd77::${last}/64 dev eth1 nodad`,
    'link set eth1 up',
  ];
  lab.ip(
    [`link add eth1 type veth peer name eth1 netns ${inside.netns}`, ...addressed(1)],
    node.host,
  );
  lab.ip(addressed(2), inside);
  const { address, address6 } = node.host;
  lab.ip([`route add ${ETH1[0]} via ${address}`, `route add ${ETH1[1]} via ${address6}`], outside);
  // Every refused datagram must get its ICMP error.
  await sysctl(lab, node.host, 'ipv4.icmp_ratemask=0', 'ipv6.icmp.ratemask=255');
  const probers = {
    outside: startProber(lab, outside),
    inside: startProber(lab, inside),
    host: startProber(lab, node.host),
  };
  return { ...cluster, node, outside, inside, probers };
}

async function sysctl(lab: Lab, host: LabHost, ...settings: readonly string[]): Promise<void> {
  const writes = settings.map((setting) => {
    const [name = '', value] = setting.split('=');
    return `echo ${value} >/proc/sys/net/${name.replaceAll('.', '/')}`;
  });
  await lab.exec(host, ['sh', '-ec', writes.join(';')]);
}

function startProber(lab: Lab, host: LabHost): Prober {
  const child = lab.spawn(host, [process.execPath, PROBER]);
  const lines = new Lines(child);
  return async (command) => {
    child.stdin?.write(`${JSON.stringify(command)}\n`);
    return JSON.parse(await lines.next()) as string[];
  };
}

async function checkTable(t: Test, { node, probers }: World): Promise<void> {
  const routes: readonly (readonly [Route, Prober, readonly string[]])[] = [
    ['outside', probers.outside, [node.host.address, node.host.address6]],
    ['outside to eth1', probers.outside, ETH1],
    ['inside', probers.inside, ETH1],
    ['host', probers.host, ETH1],
    ['loopback', probers.host, ['127.0.0.1', '::1']],
  ];
  for (const [route, prober, hosts] of routes) {
    const targets = hosts.flatMap((host) => PORTS.map((port) => ({ ...port, host })));
    const results = await prober({ do: 'probe', targets });
    t.strictSame(
      targets.map(({ host, flag }, at) => `${host} ${flag}: ${results[at]}`),
      targets.map(
        ({ host, flag, admitted }) =>
          `${host} ${flag}: ${admitted.includes(route) ? 'open' : REFUSED}`,
      ),
      route,
    );
  }
}

/** Routes 127.0.0.1 to the node, from a container on a bridge and from a neighbor. */
async function checkLoopback(t: Test, { lab, node }: World): Promise<void> {
  const container = lab.addHost('container');
  lab.ip(
    [
      'link add bridge0 type bridge',
      `link add port0 master bridge0 up type veth peer name eth1 netns ${container.netns}`,
      'addr add 192.168.8.1/24 dev bridge0',
      'link set bridge0 up',
    ],
    node.host,
  );
  lab.ip(['addr flush dev lo', 'addr add 192.168.8.2/24 dev eth1', 'link set eth1 up'], container);
  for (const host of [node.host, container])
    await sysctl(lab, host, 'ipv4.conf.all.route_localnet=1');
  const prober = startProber(lab, container);
  const targets = PORTS.filter(({ admitted }) => admitted.includes('loopback')).map((port) => ({
    ...port,
    host: '127.0.0.1',
  }));
  for (const gateway of ['192.168.8.1', node.host.address]) {
    lab.ip([`route replace 127.0.0.1 via ${gateway}`], container);
    t.strictSame(
      await prober({ do: 'probe', targets }),
      targets.map(({ flag }) => (flag.endsWith('from=any') ? 'open' : REFUSED)),
      `through ${gateway}, only the unrestricted ports answer`,
    );
  }
}

async function checkNarrowing(t: Test, world: World): Promise<void> {
  const { lab, manager, node, probers } = world;
  const before = await tasksOf(world, 'web');
  const [outside, inside] = await Promise.all([
    TestClient.start(lab, world.outside),
    TestClient.start(lab, world.inside),
  ]);
  const ports = [7000, 7001];
  for (const port of ports) {
    await outside.open(`${port}`, node.host.address6, port);
    await inside.open(`${port}`, ETH1[0], port);
    t.match(await outside.say(`${port}`, 'before'), /before$/);
  }
  const refusals = await countRefusals(world, '8001/udp');
  await manager.weft(
    ...['service', 'update', 'web', '--publish-add', `7000:${ECHO_PORT},${INSIDE}`],
    ...['--publish-add', `7001:${ECHO_PORT},mode=host,on=eth1`],
  );
  const targets = ports.map(
    (port): ProbeTarget => ({ protocol: 'tcp', host: node.host.address, port }),
  );
  t.same(
    await probers.outside({ do: 'probe', targets }),
    ports.map(() => REFUSED),
  );
  for (const port of ports) {
    t.equal(
      await outside.say(`${port}`, 'after'),
      null,
      `port ${port} ends a forbidden connection`,
    );
    t.match(await inside.say(`${port}`, 'after'), /after$/, `port ${port} keeps an allowed one`);
  }
  const { stdout } = await lab.exec(world.outside, ['ss', '-Htn', 'dport = 7000 or dport = 7001']);
  t.equal(stdout, '', 'the forbidden connections got a reset');
  t.strictSame(await tasksOf(world, 'web'), before, 'the task keeps running');
  t.ok(refusals > 0, 'the metric counts refusals');
  t.ok((await countRefusals(world, '8001/udp')) >= refusals, 'the count outlasts a change');
}

async function countRefusals({ lab, node }: World, port: string): Promise<number> {
  const { stdout } = await lab.exec(node.host, ['curl', '-s', 'http://127.0.0.1:9477/metrics']);
  const [number, protocol] = port.split('/');
  const name = 'weft_published_port_refusals_total';
  const sample = new RegExp(
    `^${name}{service="web",ports="${number}\\S*/${protocol}"} (\\d+)`,
    'm',
  );
  return Number(sample.exec(stdout)?.[1]);
}
