// Tests of traffic between the host interface and overlay networks: DNS and host-reachable
// networks.

import { type Test, test } from 'tap';
import { GATEWAY_MAC } from '../../src/core/net/address.ts';
import { parseIp } from '../../src/core/net/ip.ts';
import { PROTO_ICMP, PROTO_UDP, TCP_ACK, TCP_RST, TCP_SYN } from '../../src/core/net/packet.ts';
import { flowsOf } from '../routing-mesh/meshes.ts';
import { wrongChecksums } from '../routing-mesh/packets.ts';
import { ethernetFrame, type FrameSpec, macOf } from './frames.ts';
import {
  BLUE,
  FAMILIES,
  type Family,
  GATEWAY,
  inFamily,
  NOW_MS,
  RED,
  VIPS,
  World,
} from './world.ts';

const ALICE = '240.0.1.11:5000';
const BOB = '240.0.1.12:80';
const CAROL = '240.0.2.11:5000';
const REMOTE = '240.0.1.13:80';
const HOST = '240.255.0.2:6000';
const DNS = `${GATEWAY}:53`;
const RED_DNS = '240.0.2.1:53';
const toGateway = { toMac: GATEWAY_MAC } as const;
const udp = { protocol: PROTO_UDP } as const;
const ping = { protocol: PROTO_ICMP, icmpType: 8 } as const;
const pong = { protocol: PROTO_ICMP, icmpType: 0 } as const;
/** MACs of a frame that a peer routed: gateway to gateway. */
const routed = { fromMac: GATEWAY_MAC, toMac: GATEWAY_MAC } as const;

type From = keyof World['ports'] | number;
type Row = readonly [string, From, FrameSpec, string];

function eachFamily(name: string, body: (t: Test, family: Family) => void): void {
  for (const family of FAMILIES) test(`${name}, IPv${family}`, (t) => body(t, family));
}

function decides(name: string, rows: readonly Row[], makeWorld: () => World): void {
  eachFamily(name, (t, family) => {
    for (const [what, from, spec, expected] of rows) {
      const world = makeWorld();
      t.equal(world.send(from, spec, family), expected, what);
      if (expected.startsWith('drop')) continue;
      const { action, answerStart } = world.vswitch.decision;
      const start = action === 'back' ? answerStart : world.start;
      t.same(wrongChecksums(world.view, start), [], `${what}: every checksum is right`);
    }
    t.end();
  });
}

/** Creates a world whose host can reach the blue network but not the red network. */
function reachingWorld(): World {
  const world = new World();
  world.makeBlue({ hostReach: true });
  return world;
}

const query = { from: ALICE, to: DNS, ...toGateway, ...udp } as const;
const NAMES: readonly Row[] = [
  ['a DNS query', 'alice', query, 'port host: gateway>host 240.0.1.11:5000>240.0.1.1:53'],
  [
    'a DNS query over TCP',
    'alice',
    { ...query, protocol: 6, tcpFlags: TCP_SYN },
    'port host: gateway>host 240.0.1.11:5000>240.0.1.1:53',
  ],
  ['to another port', 'alice', { ...query, to: `${GATEWAY}:54` }, 'drop no-route'],
  ['by another protocol', 'alice', { ...query, protocol: 132 }, 'drop no-route'],
  ['in fragments', 'alice', { ...query, moreFragments: true }, 'drop no-route'],
  ['a later fragment', 'alice', { ...query, fragmentOffset: 64 }, 'drop no-route'],
  ["to another network's gateway", 'alice', { ...query, to: RED_DNS }, 'drop no-route'],
  ["to the host's address", 'alice', { ...query, to: '240.255.0.2:53' }, 'drop no-route'],
  [
    "from another task's address",
    'alice',
    { ...query, from: BOB, fromMac: macOf(ALICE) },
    'drop spoofed',
  ],
  ['from another node', BLUE, { ...query, from: REMOTE }, 'drop no-flow'],
  ['from another node, routed', BLUE, { ...query, from: HOST, ...routed }, 'drop no-flow'],
];

const answer = { from: DNS, to: ALICE, ...toGateway, ...udp } as const;
const ANSWERS: readonly Row[] = [
  ['a DNS response', 'host', answer, 'port alice: gateway>alice 240.0.1.1:53>240.0.1.11:5000'],
  [
    'a DNS response over TCP',
    'host',
    { ...answer, protocol: 6, tcpFlags: TCP_SYN | TCP_ACK },
    'port alice: gateway>alice 240.0.1.1:53>240.0.1.11:5000',
  ],
  [
    'the last fragment of a DNS response',
    'host',
    { ...answer, fragmentOffset: 64 },
    'port alice: gateway>alice 240.0.1.1>240.0.1.11',
  ],
  ['from another port', 'host', { ...answer, from: `${GATEWAY}:54` }, 'drop no-route'],
  ['a ping', 'host', { ...answer, from: GATEWAY, ...ping }, 'drop no-route'],
  ['to a remote task', 'host', { ...answer, to: REMOTE }, 'drop no-route'],
  ['to an unknown address', 'host', { ...answer, to: '240.0.1.99:5000' }, 'drop no-route'],
  ['to a task of another network', 'host', { ...answer, to: CAROL }, 'drop no-route'],
  ['to a VIP', 'host', { ...answer, to: `${VIPS.bob}:80` }, 'drop no-route'],
];

const NAME_ROWS = [...NAMES, ...ANSWERS];
decides('the host serves DNS on the gateway address', NAME_ROWS, () => new World());
decides('the host serves DNS on the gateway of a host-reachable network', NAME_ROWS, reachingWorld);

test('the switch drops a task’s DNS query if there is no host interface', (t) => {
  const world = new World();
  world.vswitch.hostInterface = undefined;
  t.equal(world.send('alice', query), 'drop no-route');
  t.end();
});

test('drops DNS responses from the gateway of a removed network', (t) => {
  const world = new World();
  world.vswitch.removeNetwork(BLUE);
  t.equal(world.send('host', answer), 'drop no-route');
  t.equal(
    world.send('host', { ...answer, from: RED_DNS, to: CAROL }),
    'port carol: gateway>carol 240.0.2.1:53>240.0.2.11:5000',
  );
  t.end();
});

const fromHost = { from: HOST, ...toGateway } as const;
const REACH: readonly Row[] = [
  [
    'a local task',
    'host',
    { ...fromHost, to: BOB },
    'port bob: gateway>bob 240.255.0.2:6000>240.0.1.12:80',
  ],
  [
    'a remote task',
    'host',
    { ...fromHost, to: REMOTE },
    'vtep 198.51.100.2:4789/4096: gateway>remote 240.255.0.2:6000>240.0.1.13:80',
  ],
  [
    'a datagram',
    'host',
    { ...fromHost, to: REMOTE, ...udp },
    'vtep 198.51.100.2:4789/4096: gateway>remote 240.255.0.2:6000>240.0.1.13:80',
  ],
  [
    'a ping',
    'host',
    { ...fromHost, to: REMOTE, ...ping },
    'vtep 198.51.100.2:4789/4096: gateway>remote 240.255.0.2>240.0.1.13',
  ],
  [
    'a VIP',
    'host',
    { ...fromHost, to: `${VIPS.remote}:80` },
    'vtep 198.51.100.2:4789/4096: gateway>remote 240.255.0.2:6000>240.0.1.13:80',
  ],
  [
    'a ping of a VIP',
    'host',
    { ...fromHost, to: VIPS.bob, ...ping },
    'echo: gateway>host 240.0.1.100>240.255.0.2',
  ],
  [
    'a VIP without backends',
    'host',
    { ...fromHost, to: `${VIPS.nobody}:80`, tcpFlags: TCP_SYN },
    'reset: gateway>host 240.0.1.102:80>240.255.0.2:6000',
  ],
  [
    'a published port',
    'host',
    { ...fromHost, to: `${VIPS.publishedBob}:80` },
    'port bob: gateway>bob 240.255.0.2:6000>240.0.1.12:80',
  ],
  ['an unknown address', 'host', { ...fromHost, to: '240.0.1.99:80' }, 'drop no-route'],
  ['a task that hosts do not reach', 'host', { ...fromHost, to: CAROL }, 'drop no-route'],
  [
    'another protocol',
    'host',
    { ...fromHost, to: BOB, protocol: 132 },
    'drop unsupported-protocol',
  ],
  [
    'an unsolicited echo reply',
    'host',
    { ...fromHost, to: BOB, ...pong },
    'drop unsupported-protocol',
  ],
  [
    'a fragment without the first',
    'host',
    { ...fromHost, to: BOB, ...udp, fragmentOffset: 64 },
    'drop fragment-without-first',
  ],
  // Unsolicited packets never reach the host.
  ['to the host', 'bob', { from: BOB, to: HOST, ...toGateway }, 'drop no-route'],
  ['to the host, a ping', 'bob', { from: BOB, to: HOST, ...toGateway, ...ping }, 'drop no-route'],
  ['to the host, from elsewhere', BLUE, { from: REMOTE, to: HOST, ...routed }, 'drop no-flow'],
];
decides('the host reaches tasks and VIPs of a host-reachable network', REACH, reachingWorld);
decides(
  'the host cannot reach tasks or VIPs of other networks',
  REACH.filter(([what]) => !what.includes('published') && !what.startsWith('to the host')).map(
    ([what, from, spec]): Row => [what, from, spec, 'drop no-route'],
  ),
  () => new World(),
);

eachFamily('only replies to its own flows reach the host', (t, family) => {
  const world = reachingWorld();
  const send = (from: From, spec: FrameSpec): string => world.send(from, spec, family);
  send('host', { ...fromHost, to: BOB, tcpFlags: TCP_SYN });
  const reply = { from: BOB, to: HOST, ...toGateway } as const;
  t.equal(
    send('bob', { ...reply, tcpFlags: TCP_SYN | TCP_ACK }),
    'port host: gateway>host 240.0.1.12:80>240.255.0.2:6000',
  );
  t.equal(send('bob', { ...reply, to: '240.255.0.2:6001' }), 'drop no-route');
  t.equal(send('bob', { ...reply, ...udp }), 'drop no-route');
  t.equal(send('alice', { ...reply, from: ALICE }), 'drop no-route');

  send('host', { ...fromHost, to: REMOTE, ...ping });
  const echoed = { from: '240.0.1.13:6000', to: HOST, ...routed, ...pong } as const;
  t.equal(send(BLUE, echoed), 'port host: gateway>host 240.0.1.13>240.255.0.2', 'from elsewhere');
  t.equal(send(RED, echoed), 'drop no-flow', 'a reply on another network is dropped');

  send('host', { ...fromHost, to: `${VIPS.bob}:80`, tcpFlags: TCP_SYN });
  const fromVip = send('bob', { ...reply, tcpFlags: TCP_ACK });
  t.equal(
    fromVip,
    'port host: gateway>host 240.0.1.12:80>240.255.0.2:6000',
    'the reply still matches the direct flow',
  );
  t.end();
});

eachFamily('a direct flow gets another source port if a VIP flow uses its port', (t, family) => {
  const world = reachingWorld();
  const send = (from: From, spec: FrameSpec): string => world.send(from, spec, family);
  send('host', { ...fromHost, to: `${VIPS.bob}:80`, tcpFlags: TCP_SYN });
  const direct = send('host', { ...fromHost, to: BOB, tcpFlags: TCP_SYN });
  const port = /240\.255\.0\.2:(\d+)>240\.0\.1\.12:80/.exec(direct)?.[1];
  t.not(port, '6000');
  const reply = { from: BOB, ...toGateway, tcpFlags: TCP_ACK } as const;
  t.match(send('bob', { ...reply, to: HOST }), '240.0.1.100:80>240.255.0.2:6000');
  t.match(send('bob', { ...reply, to: `240.255.0.2:${port}` }), '240.0.1.12:80>240.255.0.2:6000');
  t.end();
});

eachFamily('a new connection reuses the ports of a closed connection', (t, family) => {
  const world = reachingWorld();
  const send = (flags: number): string =>
    world.send('host', { ...fromHost, to: BOB, tcpFlags: flags }, family);
  send(TCP_SYN);
  send(TCP_RST);
  t.match(send(TCP_SYN), 'port bob');
  const states = flowsOf(world.mesh, 0).map(({ state }) => state);
  t.same(states, ['syn-sent']);
  t.end();
});

eachFamily('resets a flow from the host after its service is removed', (t, family) => {
  const world = reachingWorld();
  const there = { ...fromHost, to: `${VIPS.bob}:80` } as const;
  world.send('host', { ...there, tcpFlags: TCP_SYN }, family);
  world.mesh.removeService(BLUE, parseIp(inFamily(family, VIPS.bob)));
  t.match(world.send('host', there, family), 'reset: gateway>host 240.0.1.100:80');
  t.end();
});

eachFamily(
  'the host reaches both tasks and published ports of the ingress network',
  (t, family) => {
    const world = new World();
    world.makeBlue({ hostReach: true, ingress: true });
    t.match(world.send('host', { ...fromHost, to: BOB }, family), 'port bob');
    t.match(world.send('host', { ...fromHost, to: `${VIPS.publishedBob}:80` }, family), 'port bob');
    t.end();
  },
);

eachFamily('fragments to and from the host follow their first fragment', (t, family) => {
  const world = reachingWorld();
  const part = { payload: new Uint8Array(16), identification: 7, noChecksum: true } as const;
  const there = { ...fromHost, to: BOB, ...udp, ...part } as const;
  t.match(world.send('host', { ...there, moreFragments: true }, family), 'port bob');
  t.match(world.send('host', { ...there, fragmentOffset: 24 }, family), 'port bob');
  const back = { from: BOB, to: HOST, ...toGateway, ...udp, ...part } as const;
  t.match(world.send('bob', { ...back, moreFragments: true }, family), 'port host');
  t.match(world.send('bob', { ...back, fragmentOffset: 24 }, family), 'port host');
  t.end();
});

eachFamily('a node sends replies back to the remote host that sent the request', (t, family) => {
  const world = new World();
  const request = { from: HOST, to: BOB, fromMac: GATEWAY_MAC } as const;
  for (const kind of [{ tcpFlags: TCP_SYN }, udp, ping]) {
    t.match(world.send(BLUE, { ...request, ...kind }, family), 'port bob');
    // An echo reply carries the request's identifier, which serves as the port.
    const reply = kind === ping ? { ...pong, from: '240.0.1.12:6000' } : { ...kind, from: BOB };
    t.match(
      world.send('bob', { to: HOST, ...toGateway, tcpFlags: TCP_ACK, ...reply }, family),
      'vtep 198.51.100.2:4789/4096: gateway>gateway',
    );
  }
  t.end();
});

test("host networks: one task's queries cannot fill the DNS server's socket", (t) => {
  const world = new World();
  const passed = (from: 'alice' | 'bob', source: string, nowMs: number): number => {
    const frame = ethernetFrame({ from: source, to: DNS, ...udp, ...toGateway });
    const outcomes = Array.from({ length: 2_100 }, () => world.sendBytes(from, frame, nowMs));
    return outcomes.filter((outcome) => outcome !== 'drop query-limited').length;
  };
  t.equal(passed('alice', ALICE, NOW_MS), 2_000);
  t.equal(passed('bob', BOB, NOW_MS), 2_000, 'another task has its own limit');
  t.equal(passed('alice', ALICE, NOW_MS + 10), 200);
  t.end();
});
