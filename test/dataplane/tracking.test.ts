import { type Test, test } from 'tap';
import { GATEWAY_MAC } from '../../src/core/net/address.ts';
import { parseIp } from '../../src/core/net/ip.ts';
import {
  PROTO_ICMP,
  PROTO_ICMPV6,
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../src/core/net/packet.ts';
import { TableChanges } from '../../src/dataplane/fast-path/bpf/table-changes.ts';
import { NO_CONNECT_TIME } from '../../src/routing-mesh/connections/flow-event.ts';
import { flowsOf } from '../routing-mesh/meshes.ts';
import { endpoint } from '../routing-mesh/packets.ts';
import { ethernetFrame, type FrameSpec } from './frames.ts';
import { CLOCK, refusing, TestTracking } from './test-tracking.ts';
import {
  BLUE,
  FAMILIES,
  type Family,
  frameIn,
  GATEWAY,
  inFamily,
  NOW_MS,
  namesOf,
  VIPS,
  World,
} from './world.ts';

const ALICE = '240.0.1.11:40000';
const BOB = '240.0.1.12:80';
const REMOTE = '240.0.1.13:80';
const REMOTE_CLIENT = '240.0.1.13:40000';
const OUTSIDE = '192.0.2.7:7000';
const SYN = { tcpFlags: TCP_SYN };
const SYN_ACK = { tcpFlags: TCP_SYN | TCP_ACK };
const ACK = { tcpFlags: TCP_ACK };
const FIN = { tcpFlags: TCP_FIN | TCP_ACK };
const RST = { tcpFlags: TCP_RST };
const UDP = { protocol: PROTO_UDP };
const PING = { protocol: PROTO_ICMP, icmpType: 8 };
const PONG = { protocol: PROTO_ICMP, icmpType: 0 };
const ROUTED = { fromMac: GATEWAY_MAC };

type Sender = Parameters<World['sendBytes']>[0];
type Extra = Omit<FrameSpec, 'from' | 'to'>;

/** A switch with connection tracking, a clock, and packets in one address family. */
class Node {
  readonly world: World;
  readonly family: Family;
  tracking: TestTracking;
  nowMs = NOW_MS;

  constructor(family: Family, capacity?: number) {
    this.family = family;
    this.world = new World(undefined, undefined, undefined, undefined, capacity);
    this.tracking = new TestTracking(this.world);
    this.tracking.thread.serve(this.nowMs);
  }

  /** Sends a packet, and returns the decision without the MACs. */
  send(sender: Sender, from: string, to: string, extra: Extra): string {
    const isTask = /^240\.0\.1\.1[1-3]\b/.test(to);
    const macs = {
      ...(sender === 'host' && { fromMac: namesOf('host').mac }),
      ...(!isTask && { toMac: GATEWAY_MAC }),
    };
    const frame = ethernetFrame(frameIn(this.family, { from, to, ...macs, ...extra }));
    return this.world.sendBytes(sender, frame, this.nowMs).replace(/: .*/, '');
  }

  /** Sends "port unreachable" about a UDP datagram from `to` to `from`. */
  sendError(sender: Sender, from: string, to: string): string {
    const { family } = this;
    const quoted = ethernetFrame(frameIn(family, { from: to, to: from, ...UDP }));
    const [source = '', destination = ''] = [from, to].map((end) =>
      inFamily(family, end.replace(/:.*/, '')),
    );
    const kind =
      family === 4
        ? { protocol: PROTO_ICMP, icmpType: 3 }
        : { protocol: PROTO_ICMPV6, icmpType: 1 };
    const frame = ethernetFrame({
      from: source,
      to: destination,
      ...kind,
      payload: quoted.subarray(14),
    });
    frame[family === 4 ? 35 : 55] = family === 4 ? 3 : 4;
    return this.world.sendBytes(sender, frame, this.nowMs).replace(/: .*/, '');
  }

  /** Connects alice to `target`, which leads to `server` behind `sender`. */
  connect(target: string, sender: Sender = 'bob', server = BOB, client = ALICE): void {
    this.send('alice', client, target, SYN);
    this.send(sender, server, client, SYN_ACK);
    this.send('alice', client, target, ACK);
  }

  wait(ms: number): string[] {
    this.nowMs += ms;
    this.tracking.thread.sweep(this.nowMs);
    return this.lines();
  }

  lines(): string[] {
    return this.tracking.lines();
  }

  setRules(rules: Parameters<TestTracking['setRules']>[0]): void {
    this.tracking.setRules(rules, this.nowMs);
  }
}

function inBothFamilies(
  name: string,
  body: (t: Test, node: Node) => void,
  capacity?: number,
): void {
  for (const family of FAMILIES) {
    test(`tracking: ${name}, IPv${family}`, (t) => {
      body(t, new Node(family, capacity));
      t.end();
    });
  }
}

inBothFamilies('a connection has a connect time, counts and an end', (t, node) => {
  const vip = `${VIPS.remote}:80`;
  const frameBytes = node.family === 4 ? 54 : 74;
  node.send('alice', ALICE, vip, SYN);
  CLOCK.nowUs += 340;
  node.send(BLUE, REMOTE, ALICE, SYN_ACK);
  node.send('alice', ALICE, vip, { ...ACK, payload: new Uint8Array(100) });
  t.match(node.tracking.events(), [{ kind: 'open', connectUs: 340, isServerLocal: false }]);
  const flow = `${ALICE}>${REMOTE} via ${VIPS.remote}`;
  t.same(node.tracking.open(node.nowMs), [`open ${flow} ${2 * frameBytes + 100}/${frameBytes}`]);
  node.send('alice', ALICE, vip, FIN);
  t.same(node.wait(3_600_000), [], 'a half-closed connection stays');
  node.send(BLUE, REMOTE, ALICE, FIN);
  const counts = { clientPackets: 3, serverPackets: 2, serverBytes: 2 * frameBytes };
  const times = { startMs: NOW_MS, timeMs: node.nowMs, connectUs: 340 };
  t.match(node.tracking.events(), [{ kind: 'end', end: 'fin', ...counts, ...times }]);
  t.match(node.send('alice', ALICE, vip, ACK), /^vtep/, 'the last acknowledgment passes');
  t.same([...node.wait(11_000), ...node.tracking.open(node.nowMs)], []);
  node.send('alice', ALICE, vip, ACK);
  t.same(node.wait(11_000), [], 'a late packet is no flow');
});

inBothFamilies('each way to end has its own reason', (t, node) => {
  const ends = (): string[] =>
    node.tracking.events().flatMap(({ end }) => (end === 'none' ? [] : end));
  node.connect(BOB);
  node.send('alice', ALICE, BOB, RST);
  node.connect(BOB);
  node.send('bob', BOB, ALICE, RST);
  node.send('alice', ALICE, BOB, SYN);
  node.send('bob', BOB, ALICE, RST);
  node.connect(BOB);
  node.nowMs += 1_000;
  node.connect(BOB);
  t.same(ends(), ['client-reset', 'server-reset', 'port-closed', 'replaced']);
  node.connect(REMOTE, BLUE, REMOTE);
  for (const name of ['remote', 'alice'] as const) {
    const changes = new TableChanges();
    changes.departed.add(BLUE, namesOf(name));
    node.tracking.thread.follow(changes, node.nowMs);
  }
  t.same(ends(), ['server-gone', 'client-gone']);
  node.connect(`${VIPS.bob}:80`);
  for (const { scope, vip } of [...node.world.mesh.services()])
    node.world.mesh.removeService(scope, vip);
  t.equal(node.send('alice', ALICE, `${VIPS.bob}:80`, ACK), 'reset');
  t.same(ends(), ['server-gone'], 'the backend has left its service');
  node.send('alice', ALICE, BOB, UDP);
  t.equal(node.sendError('bob', BOB, ALICE), 'port alice');
  t.same(ends(), ['port-closed']);
});

inBothFamilies('a SYN that has waited with its retransmissions passes once', (t, node) => {
  for (const [sender, from, to, extra] of [
    ['alice', ALICE, `${VIPS.remote}:80`, SYN],
    ['alice', ALICE, BOB, SYN],
    [BLUE, REMOTE_CLIENT, BOB, SYN],
    [BLUE, OUTSIDE, BOB, { ...SYN, ...ROUTED }],
  ] as const) {
    const send = () => node.send(sender, from, to, extra);
    const forwarded = send();
    t.match(forwarded, /^(port|vtep)/);
    node.nowMs += 400;
    t.equal(send(), 'drop stale-syn');
    node.nowMs += 600;
    t.same([send(), send()], [forwarded, 'drop stale-syn'], 'a retransmission passes');
  }
  const client = '240.0.1.11:40001';
  node.connect(BOB, 'bob', BOB, client);
  t.equal(node.send('alice', client, BOB, SYN), 'drop stale-syn', 'also after the handshake');
  node.send('alice', client, BOB, RST);
  t.equal(node.send('alice', client, BOB, SYN), 'port bob', 'a new connection passes at once');
});

inBothFamilies('a repeated SYN-ACK, which may get lost, does not hide the next SYN', (t, node) => {
  const syn = () => node.send(BLUE, REMOTE_CLIENT, BOB, SYN);
  t.equal(syn(), 'port bob');
  node.send('bob', BOB, REMOTE_CLIENT, SYN_ACK);
  t.equal(syn(), 'drop stale-syn');
  node.nowMs += 1_000;
  node.send('bob', BOB, REMOTE_CLIENT, SYN_ACK);
  t.same([syn(), syn()], ['port bob', 'drop stale-syn']);
});

for (const [name, request, reply] of [
  ['UDP', UDP, UDP],
  ['TCP', SYN, SYN_ACK],
] as const) {
  inBothFamilies(`a direct ${name} flow gives way to another thread's VIP flow`, (t, node) => {
    const other = new Node(node.family);
    other.send('alice', ALICE, `${VIPS.bob}:80`, request);
    const { vswitch, flows } = node.world;
    const hook = vswitch.hook!;
    // The other thread writes the table between this thread's lookup and its record.
    vswitch.hook = {
      check(sender) {
        vswitch.hook = hook;
        flows.set(other.world.flows);
        hook.check(sender);
      },
    };
    t.equal(node.send('alice', ALICE, BOB, request), 'port bob');
    const port = vswitch.packet.sourcePort;
    t.not(port, 40_000);
    const replyTo = (to: string) => {
      const frame = ethernetFrame(frameIn(node.family, { from: BOB, to, ...reply }));
      return node.world.sendBytes('bob', frame, node.nowMs).replace(/.* /, '');
    };
    t.equal(replyTo(`240.0.1.11:${port}`), `${BOB}>${ALICE}`);
    t.equal(replyTo(ALICE), `${VIPS.bob}:80>${ALICE}`);
  });
}

inBothFamilies('a holder that wakes drops only the SYNs from its host', (t, node) => {
  node.world.vswitch.dropsHostSyns = true;
  t.equal(node.send('host', OUTSIDE, `${VIPS.publishedBob}:80`, SYN), 'drop stale-syn');
  t.equal(node.send('host', OUTSIDE, `${VIPS.publishedBob}:80`, ACK), 'port bob');
  t.equal(node.send('alice', ALICE, BOB, SYN), 'port bob');
  t.equal(node.send(BLUE, REMOTE_CLIENT, BOB, SYN), 'port bob');
});

inBothFamilies('a thread that is far behind its queues drops only SYNs', (t, node) => {
  node.connect(BOB, 'bob', BOB, ALICE);
  node.world.vswitch.dropsSyns = true;
  t.equal(node.send('alice', ALICE, `${VIPS.remote}:80`, SYN), 'drop stale-syn');
  t.equal(node.send(BLUE, REMOTE_CLIENT, BOB, SYN), 'drop stale-syn');
  t.equal(node.world.mesh.table.mappings(PROTO_TCP), 0);
  t.equal(node.send('alice', ALICE, BOB, ACK), 'port bob');
  t.equal(node.send('alice', ALICE, BOB, UDP), 'port bob');
});

inBothFamilies('a rule that ends a routed connection removes its return flow', (t, node) => {
  for (const sender of ['bob', BLUE] as const) {
    const client = `192.0.2.7:${sender === 'bob' ? 7000 : 7001}`;
    node.setRules(undefined);
    node.send(BLUE, client, BOB, { ...SYN, ...ROUTED });
    node.send('bob', BOB, client, SYN_ACK);
    node.send(BLUE, client, BOB, { ...ACK, ...ROUTED });
    t.equal(node.world.mesh.table.mappings(PROTO_TCP), 1);
    node.setRules(refusing(7));
    if (sender === 'bob') node.send('bob', BOB, client, ACK);
    else node.send(BLUE, client, BOB, { ...ACK, ...ROUTED });
    t.equal(node.world.mesh.table.mappings(PROTO_TCP), 0);
  }
});

inBothFamilies(
  'an endpoint keeps its flows with a new TAP, but not after it has gone',
  (t, node) => {
    node.connect(`${VIPS.remote}:80`, BLUE, REMOTE);
    const changes = new TableChanges();
    changes.departed.add(BLUE, namesOf('alice'));
    node.tracking.thread.follow(changes, node.nowMs);
    t.equal(node.world.mesh.table.mappings(PROTO_TCP), 1);
    node.world.vswitch.networks.get(BLUE)?.delete(namesOf('alice').address);
    node.tracking = new TestTracking(node.world);
    node.tracking.thread.serve(node.nowMs);
    node.wait(31_000);
    t.equal(node.world.mesh.table.mappings(PROTO_TCP), 0, 'also if it went while no agent ran');
  },
);

/** Connects alice and an outside client to the remote task, and removes the task from its services. */
function leaveServices(node: Node): void {
  const { mesh } = node.world;
  node.connect(`${VIPS.remote}:80`, BLUE, REMOTE);
  node.send('host', OUTSIDE, `${VIPS.publishedRemote}:80`, SYN);
  node.send(BLUE, REMOTE, OUTSIDE, { ...SYN_ACK, ...ROUTED });
  node.send('host', OUTSIDE, `${VIPS.publishedRemote}:80`, ACK);
  for (const service of [...mesh.services()]) mesh.setService({ ...service, backends: [] });
}

function depart(node: Node, name: 'remote' | 'bob'): void {
  const changes = new TableChanges();
  node.world.vswitch.networks.get(BLUE)?.delete(namesOf(name).address);
  changes.departed.add(BLUE, namesOf(name));
  node.tracking.thread.follow(changes, node.nowMs);
}

/** Lets time pass until the next sweep, and returns the receivers of its probes. */
function probedAfter(node: Node, ms: number): string[] {
  node.wait(ms);
  return node.tracking.sent
    .splice(0)
    .map((line) => line.replace(/:.*/, ''))
    .sort();
}

inBothFamilies(
  'the idle clients of a task that has gone are probed until their reset',
  (t, node) => {
    leaveServices(node);
    depart(node, 'remote');
    t.same(probedAfter(node, 100), [], 'the task’s last segments may be on their way');
    t.same(probedAfter(node, 1_000), ['port 1', 'port 4']);
    t.equal(node.send('alice', ALICE, `${VIPS.remote}:80`, ACK), 'reset');
    t.same(probedAfter(node, 1_000), ['port 4']);
    t.same(probedAfter(node, 1_000), ['port 4']);
    t.same(probedAfter(node, 1_000), [], 'the probes end without an answer too');
    t.equal(node.send('host', OUTSIDE, `${VIPS.publishedRemote}:80`, ACK), 'reset');
  },
);

inBothFamilies('a connection that was reset earlier gets no probe', (t, node) => {
  leaveServices(node);
  node.send(BLUE, REMOTE, ALICE, RST);
  node.wait(10_000);
  depart(node, 'remote');
  t.same(probedAfter(node, 1_000), ['port 4']);
});

inBothFamilies('no probe disturbs a task that closes its connections itself', (t, node) => {
  leaveServices(node);
  depart(node, 'bob');
  t.same(probedAfter(node, 1_000), [], 'the task has only left its service');
  t.equal(node.send(BLUE, REMOTE, ALICE, FIN), 'port alice');
  depart(node, 'remote');
  t.equal(node.send(BLUE, REMOTE, OUTSIDE, { ...FIN, ...ROUTED }), 'port host', 'a late FIN');
  t.same(probedAfter(node, 1_000), []);
});

inBothFamilies('flows without a reply show after a second, and time out', (t, node) => {
  node.send('alice', ALICE, REMOTE, SYN);
  node.send('alice', ALICE, BOB, UDP);
  t.same(node.wait(500), []);
  t.same(node.wait(500), [`unanswered ${ALICE}>${REMOTE}`, `open ${ALICE}>${BOB}`]);
  node.send('alice', ALICE, REMOTE, SYN);
  t.same(node.wait(9_000), [], 'a repeated SYN belongs to the same flow');
  t.same(node.wait(2_000), [`end no-answer ${ALICE}>${REMOTE}`]);
  node.nowMs += 19_000;
  node.tracking.thread.sweep(node.nowMs);
  t.match(node.tracking.events(), [{ end: 'idle', idleMs: 31_000, connectUs: NO_CONNECT_TIME }]);
});

inBothFamilies('only the origin reports a flow', (t, node) => {
  node.send(BLUE, REMOTE_CLIENT, BOB, SYN);
  node.send('bob', BOB, REMOTE_CLIENT, SYN_ACK);
  node.send(BLUE, OUTSIDE, BOB, { ...SYN, ...ROUTED });
  node.send('bob', BOB, OUTSIDE, SYN_ACK);
  node.send('alice', ALICE, `${GATEWAY}:53`, UDP);
  t.same([...node.wait(60_000), ...node.tracking.open(node.nowMs)], []);
  node.send('host', OUTSIDE, `${VIPS.publishedRemote}:80`, SYN);
  t.equal(node.send(BLUE, REMOTE, OUTSIDE, { ...SYN_ACK, ...ROUTED }), 'port host');
  t.same(node.lines(), [`open ${OUTSIDE}>${REMOTE} via ${VIPS.publishedRemote} from-host`]);
});

inBothFamilies('a task that reaches itself through its VIP is the client', (t, node) => {
  node.send('bob', '240.0.1.12:40000', `${VIPS.bob}:80`, SYN);
  t.equal(node.send('bob', BOB, `${GATEWAY}:40000`, SYN_ACK), 'port bob');
  t.same(node.lines(), [`open 240.0.1.12:40000>${BOB} via ${VIPS.bob}`]);
});

inBothFamilies('a connection keeps its entry when NAT changes the source port', (t, node) => {
  node.send('host', OUTSIDE, `${VIPS.publishedRemote}:80`, SYN);
  t.equal(node.send(BLUE, OUTSIDE, REMOTE, { ...SYN, ...ROUTED }), 'port-taken');
  const moved = `192.0.2.7:${node.world.vswitch.packet.sourcePort}`;
  t.not(moved, OUTSIDE);
  node.send(BLUE, REMOTE, moved, { ...SYN_ACK, ...ROUTED });
  t.same(node.wait(20_000), [`open ${OUTSIDE}>${REMOTE} via ${VIPS.publishedRemote} from-host`]);
});

inBothFamilies('a moved client loses its flow, unless its task is local', (t, node) => {
  const moved = [VIPS.publishedRemote, VIPS.publishedBob, VIPS.nobody].map((vip) => {
    const { address, port } = endpoint(inFamily(node.family, OUTSIDE));
    const destination = parseIp(inFamily(node.family, vip));
    return { source: address, sourcePort: port, destination, destinationPort: 80 };
  });
  for (const vip of [VIPS.publishedRemote, VIPS.publishedBob]) {
    node.send('host', OUTSIDE, `${vip}:80`, SYN);
  }
  node.send(BLUE, REMOTE, OUTSIDE, { ...SYN_ACK, ...ROUTED });
  node.send('bob', BOB, OUTSIDE, SYN_ACK);
  node.lines();
  node.tracking.thread.endHostFlows(moved, node.nowMs);
  t.same(node.lines(), [
    `end client-gone ${OUTSIDE}>${REMOTE} via ${VIPS.publishedRemote} from-host`,
  ]);
  t.equal(node.world.mesh.table.mappings(PROTO_TCP), 1);
  t.equal(node.send('bob', BOB, OUTSIDE, ACK), 'port host');
  t.match(node.send(BLUE, REMOTE, OUTSIDE, { ...ACK, ...ROUTED }), /^drop/, 'with no reset');
  t.same(node.tracking.sent, []);
});

inBothFamilies('a connection is picked up in mid-stream', (t, node) => {
  node.send(BLUE, REMOTE, ALICE, ACK);
  t.same(node.lines(), []);
  node.send('alice', ALICE, REMOTE, ACK);
  t.same(node.lines(), [`open ${ALICE}>${REMOTE} guessed`], 'the ephemeral port is the client');
  node.setRules(refusing(7, ({ serverPort }) => serverPort === 5432));
  t.equal(
    node.send('alice', '240.0.1.11:1', '240.0.1.12:5432', ACK),
    'reset',
    'a low port is no proof',
  );
});

inBothFamilies('a refused flow is reported once, and leaves no NAT flow', (t, node) => {
  node.setRules(refusing(7));
  for (let count = 0; count < 3; count++) {
    t.equal(node.send('alice', ALICE, `${VIPS.bob}:80`, UDP), 'drop rule');
  }
  t.match(node.world.vswitch.decision, { refusal: 'rule', rule: 7 });
  const syn = frameIn(node.family, {
    from: ALICE,
    to: `${VIPS.remote}:80`,
    toMac: GATEWAY_MAC,
    ...SYN,
  });
  const reset = node.world.sendBytes('alice', ethernetFrame(syn));
  t.equal(reset, `reset: gateway>alice ${VIPS.remote}:80>${ALICE}`);
  t.equal(node.send(BLUE, REMOTE_CLIENT, BOB, SYN), 'drop rule', "the server's node stays silent");
  t.equal(node.send('alice', '240.0.1.11', VIPS.bob, PING), 'drop rule');
  t.equal(node.send('alice', '240.0.1.11', GATEWAY, PING), 'echo');
  t.equal(node.send('alice', ALICE, `${GATEWAY}:53`, UDP), 'port host');
  t.match(node.lines(), [
    `refused rule ${ALICE}>${BOB} via ${VIPS.bob} rule 7`,
    `refused rule ${ALICE}>${REMOTE} via ${VIPS.remote} rule 7`,
    `refused rule ${REMOTE_CLIENT}>${BOB} rule 7`,
    /^refused rule 240.0.1.11.*>240.0.1.100 via/,
  ]);
  t.same(flowsOf(node.world.mesh, node.nowMs), []);
  node.setRules(undefined);
  t.equal(node.send('alice', ALICE, `${VIPS.bob}:80`, UDP), 'port bob', 'a refusal does not stick');
});

inBothFamilies("the switch's own refusals are reported", (t, node) => {
  for (let count = 0; count < 2; count++) {
    node.send('alice', ALICE, `${VIPS.nobody}:80`, SYN);
    node.send('alice', ALICE, '192.0.2.7:53', UDP);
  }
  t.same(node.lines(), [
    `refused no-backend ${ALICE}>${VIPS.nobody}:80 via ${VIPS.nobody}`,
    `refused no-route ${ALICE}>192.0.2.7:53`,
  ]);
});

inBothFamilies('replies pass where new flows do not', (t, node) => {
  node.setRules(refusing(7, ({ server }) => server.w3 === (namesOf('alice').address | 0)));
  for (const [request, reply] of [
    [SYN, SYN_ACK],
    [UDP, UDP],
    [PING, PONG],
    [{ protocol: 47 }, { protocol: 47 }],
  ] as const) {
    const server = request === PING ? REMOTE_CLIENT : REMOTE; // A ping's port is its identifier.
    t.equal(node.send(BLUE, '240.0.1.13:40000', '240.0.1.11:80', request), 'drop rule');
    node.send('alice', ALICE, server, request);
    t.equal(node.send(BLUE, server, ALICE, reply), 'port alice');
  }
  t.equal(node.send(BLUE, REMOTE, ALICE, SYN), 'drop rule', 'a SYN is never a reply');
  t.equal(node.send(BLUE, REMOTE_CLIENT, ALICE, PING), 'drop rule', 'nor is an echo request');
  t.equal(node.send(BLUE, REMOTE, ALICE, ACK), 'port alice', 'the connection is unharmed');
  t.equal(node.sendError(BLUE, REMOTE, ALICE), 'port alice');
  t.equal(node.sendError(BLUE, '240.0.1.13:81', ALICE), 'drop rule', 'an unrelated ICMP error');
});

inBothFamilies("an allowed address does not carry a frame to another task's MAC", (t, node) => {
  const toBob = { ...ACK, toMac: namesOf('bob').mac };
  node.connect(REMOTE, BLUE, REMOTE);
  t.equal(node.send('alice', ALICE, REMOTE, toBob), 'port bob', 'without rules, the MAC decides');
  node.setRules(refusing(7, ({ server }) => server.w3 === (namesOf('bob').address | 0)));
  t.equal(node.send('alice', ALICE, REMOTE, toBob), 'drop rule-pending');
  t.equal(node.send(BLUE, REMOTE, ALICE, toBob), 'drop rule-pending');
});

inBothFamilies('later fragments share the fate of the first', (t, node) => {
  node.setRules(refusing(7, ({ serverPort }) => serverPort !== 80));
  const payload = new Uint8Array(64);
  const fragments = (sender: Sender, from: string, to: string, identification: number) =>
    [{ moreFragments: true }, { fragmentOffset: 72 }].map((part) =>
      node.send(sender, from, to, { ...UDP, payload, identification, ...part }),
    );
  t.same(fragments('alice', ALICE, `${VIPS.bob}:80`, 1), ['port bob', 'port bob']);
  t.same(fragments('bob', BOB, ALICE, 1), ['port alice', 'port alice']);
  t.same(fragments('alice', ALICE, `${VIPS.bob}:81`, 2), ['drop rule', 'drop rule']);
  t.same(fragments('alice', ALICE, '240.0.1.12:81', 3), ['drop rule', 'drop rule']);
  const orphan = { ...UDP, payload, identification: 4, fragmentOffset: 72 };
  t.equal(node.send('alice', ALICE, BOB, orphan), 'drop rule');
  node.lines();
  node.nowMs += 31_000;
  node.tracking.thread.sweep(node.nowMs);
  t.match(node.tracking.events(), [{ end: 'idle', clientPackets: 2, serverPackets: 2 }]);
});

inBothFamilies('a new rule resets a TCP connection at both ends', (t, node) => {
  const vip = `${VIPS.bob}:80`;
  const { sent } = node.tracking;
  node.connect(vip);
  node.lines();
  node.setRules(refusing(7));
  t.same(node.lines(), [`end rule ${ALICE}>${BOB} via ${VIPS.bob} rule 7`]);
  t.same(sent.splice(0), [`port 2: probe ${ALICE}>${BOB}`, `port 1: probe ${vip}>${ALICE}`]);
  t.equal(node.send('bob', BOB, ALICE, { ...ACK, sequence: 99 }), 'reset');
  t.same(sent.splice(0), [`port 1: reset 99 ${vip}>${ALICE}`]);
  t.same(flowsOf(node.world.mesh, node.nowMs), []);
  t.equal(node.send('bob', BOB, ALICE, { ...RST, payload: new Uint8Array(9) }), 'drop rule');
  node.setRules(undefined);
  t.equal(node.send('alice', ALICE, vip, ACK), 'reset', 'the connection stays ended');
  t.equal(node.send('alice', ALICE, vip, SYN), 'port bob');
  t.same(node.lines(), []);
});

inBothFamilies("a new rule on the server's node resets a client outside", (t, node) => {
  node.send(BLUE, OUTSIDE, BOB, { ...SYN, ...ROUTED });
  node.send('bob', BOB, OUTSIDE, SYN_ACK);
  node.setRules(refusing(7));
  t.same(node.lines(), [`refused rule ${OUTSIDE}>${BOB} rule 7`]);
  t.equal(node.send('bob', BOB, OUTSIDE, { ...ACK, sequence: 5 }), 'reset');
  t.same(node.tracking.sent, [
    `port 2: probe ${OUTSIDE}>${BOB}`,
    `vtep/${BLUE}: reset 5 ${BOB}>${OUTSIDE}`,
  ]);
  t.equal(node.send(BLUE, OUTSIDE, BOB, { ...RST, ...ROUTED }), 'port bob', 'a bare reset passes');
});

inBothFamilies('a new rule stops UDP in both directions, until the rule goes', (t, node) => {
  const both = () => [node.send('bob', BOB, ALICE, UDP), node.send('alice', ALICE, BOB, UDP)];
  node.send('alice', ALICE, BOB, UDP);
  node.setRules(refusing(7, ({ serverPort }) => serverPort === 80));
  t.same(both(), ['drop rule', 'drop rule']);
  node.setRules(undefined);
  t.same(both(), ['port alice', 'port bob']);
});

inBothFamilies('a new endpoint has only the connections of its address judged again', (t, node) => {
  node.connect(BOB);
  node.connect(REMOTE, BLUE, REMOTE);
  node.lines();
  node.tracking.judge.rules = refusing(7);
  const changes = new TableChanges();
  changes.arrived.add(BLUE, namesOf('remote'));
  node.tracking.thread.follow(changes, node.nowMs);
  t.same(node.lines(), [`end rule ${ALICE}>${REMOTE} rule 7`]);
});

inBothFamilies('a trial rule only reports, and a pending judgment only delays', (t, node) => {
  node.connect(BOB);
  node.lines();
  for (let count = 0; count < 2; count++) {
    node.setRules((_flow, judgment) => {
      judgment.trialRule = 9;
    });
  }
  t.equal(node.send('alice', ALICE, BOB, UDP), 'port bob');
  t.equal(node.world.vswitch.decision.trialRule, 9);
  t.same(node.lines(), Array(2).fill(`would-refuse ${ALICE}>${BOB} trial 9`));
  node.setRules((_flow, judgment) => {
    judgment.isAllowed = false;
    judgment.isPending = true;
  });
  t.equal(node.send('alice', ALICE, BOB, ACK), 'port bob');
  t.equal(node.send('alice', ALICE, `${VIPS.remote}:80`, SYN), 'drop rule-pending');
  t.same([node.lines(), node.world.mesh.table.mappings(PROTO_TCP)], [[], 0]);
});

inBothFamilies(
  'the next agent adopts the connections, and judges them before it forwards',
  (t, node) => {
    node.connect(BOB);
    node.connect(REMOTE, BLUE, REMOTE);
    node.tracking = new TestTracking(node.world);
    node.setRules(refusing(7, ({ server }) => server.w3 !== (namesOf('bob').address | 0)));
    t.same(node.lines(), [], 'the tables are incomplete until the thread serves');
    node.tracking.thread.serve(node.nowMs);
    t.same(node.lines(), [`end rule ${ALICE}>${REMOTE} rule 7`]);
    t.equal(node.send('bob', BOB, ALICE, ACK), 'port alice');
  },
);

inBothFamilies(
  'a flood evicts no established connection',
  (t, node) => {
    node.connect(BOB);
    node.setRules(refusing(7, ({ serverPort }) => serverPort !== 80));
    for (let port = 1000; port < 1100; port++) {
      node.send('alice', `240.0.1.11:${port}`, BOB, SYN);
      node.send('bob', BOB, `240.0.1.11:${port}`, SYN_ACK);
      node.send('alice', `240.0.1.11:${port}`, '240.0.1.12:81', SYN);
    }
    t.ok(node.lines().some((line) => line.startsWith('end evicted')));
    t.match(node.tracking.open(node.nowMs)[0], `open ${ALICE}>${BOB} `);
    for (let port = 2000; port < 2040; port++) node.connect(BOB, 'bob', BOB, `240.0.1.11:${port}`);
    t.equal(node.tracking.open(node.nowMs).length, 31);
    t.equal(node.send('alice', '240.0.1.11:3000', BOB, SYN), 'port bob', 'a full table forwards');
    t.equal(node.send('alice', '240.0.1.11:3000', '240.0.1.12:81', SYN), 'reset', 'and refuses');
    t.ok(node.tracking.tracker.untracked > 0);
  },
  32,
);

inBothFamilies(
  'abandoned connections do not keep a full table from taking new ones',
  (t, node) => {
    node.setRules(refusing(7, ({ serverPort, isGuessed }) => serverPort !== 80 || isGuessed));
    const client = (port: number): string => `240.0.1.11:${port}`;
    const replyTo = (port: number): string => {
      node.connect(BOB, 'bob', BOB, client(port));
      return node.send('bob', BOB, client(port), ACK);
    };
    for (let port = 2000; port < 2031; port++) node.connect(BOB, 'bob', BOB, client(port));
    node.send('bob', BOB, client(2000), FIN);
    node.wait(60_000);
    t.not(replyTo(3000), 'port alice', 'all entries are recent');
    node.wait(3_600_000);
    t.equal(replyTo(3001), 'port alice', 'a half-closed connection makes room');
    t.not(replyTo(3002), 'port alice', 'a connection may be idle until its keepalive');
    node.wait(7_200_000);
    t.equal(replyTo(3003), 'port alice');
  },
  32,
);

inBothFamilies('a UDP flow continues when its closed port opens', (t, node) => {
  node.setRules(refusing(7, ({ serverPort }) => serverPort !== 80));
  node.send('alice', ALICE, BOB, UDP);
  node.sendError('bob', BOB, ALICE);
  node.send('alice', ALICE, BOB, UDP);
  node.send('bob', BOB, ALICE, UDP);
  t.same(node.wait(11_000), [`end port-closed ${ALICE}>${BOB}`, `open ${ALICE}>${BOB}`]);
  t.equal(node.send('bob', BOB, ALICE, UDP), 'port alice');
});

inBothFamilies('a connection continues when its unreachable server returns', (t, node) => {
  node.setRules(refusing(7, ({ serverPort, isGuessed }) => serverPort !== 80 || isGuessed));
  node.connect(REMOTE, BLUE, REMOTE);
  node.lines();
  const changes = new TableChanges();
  changes.departed.add(BLUE, namesOf('remote'));
  node.tracking.thread.follow(changes, node.nowMs);
  t.same(node.wait(86_400_000), [`end server-gone ${ALICE}>${REMOTE}`]);
  t.same(node.tracking.open(node.nowMs), []);
  t.equal(node.send(BLUE, REMOTE, ALICE, ACK), 'port alice');
  t.same(node.lines(), [`open ${ALICE}>${REMOTE}`]);
});

inBothFamilies('the next agent ends the connections of endpoints that have gone', (t, node) => {
  node.connect(BOB);
  node.connect(REMOTE, BLUE, REMOTE);
  node.tracking = new TestTracking(node.world);
  node.world.vswitch.networks.get(BLUE)?.delete(namesOf('remote').address);
  node.tracking.thread.serve(node.nowMs);
  t.same(node.wait(5_000), [], 'gossip may still announce the endpoint');
  t.same(node.wait(30_000), [`end server-gone ${ALICE}>${REMOTE}`]);
});

inBothFamilies('a new rule also resets a connection whose server was unreachable', (t, node) => {
  node.connect(REMOTE, BLUE, REMOTE);
  const changes = new TableChanges();
  changes.departed.add(BLUE, namesOf('remote'));
  node.tracking.thread.follow(changes, node.nowMs);
  node.lines();
  node.setRules(refusing(7));
  t.same(node.tracking.sent, [`port 1: probe ${REMOTE}>${ALICE}`]);
  t.same(node.lines(), [], 'the flow has had its last event');
});

inBothFamilies('datagrams to a closed port become a new flow, and obey new rules', (t, node) => {
  const send = () => node.send('alice', ALICE, BOB, UDP);
  send();
  node.sendError('bob', BOB, ALICE);
  node.wait(6_000);
  send();
  node.sendError('bob', BOB, ALICE);
  t.same(node.lines(), [`end port-closed ${ALICE}>${BOB}`]);
  node.setRules(refusing(7));
  t.equal(send(), 'drop rule');
});

test('tracking: only completed handshakes and open connections earn priority', (t) => {
  const node = new Node(4);
  const { tracker } = node.tracking;
  const progress = () => [tracker.writer.handshakes, tracker.segments];
  for (const [there, back, end] of [
    [UDP, UDP, UDP],
    [SYN, SYN_ACK, RST],
  ] as const) {
    node.send('alice', ALICE, BOB, there);
    node.send('bob', BOB, ALICE, back);
    for (let count = 0; count < 3; count += 1) node.send('alice', ALICE, BOB, end);
  }
  t.same(progress(), [0, 0], 'neither datagrams nor a SYN flood');
  node.send('alice', ALICE, REMOTE, SYN);
  node.send(BLUE, REMOTE, ALICE, SYN_ACK);
  for (let count = 0; count < 3; count += 1) node.send('alice', ALICE, REMOTE, ACK);
  t.same(progress(), [1, 2]);
  t.end();
});
