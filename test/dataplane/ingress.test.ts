import { closeSync, openSync, readFileSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { GATEWAY_MAC, parseIpv4 } from '../../src/core/net/address.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { formatIp } from '../../src/core/net/ip.ts';
import { PROTO_ICMP, PROTO_UDP } from '../../src/core/net/packet.ts';
import {
  CROSSING_PEER_IN,
  CROSSING_PEER_OUT,
  CROSSING_PORT_OUT,
} from '../../src/dataplane/capture/capture-hooks.ts';
import { CaptureRingReader, makeCaptureRing } from '../../src/dataplane/capture/capture-ring.ts';
import type { DropReason, TrafficCounter } from '../../src/dataplane/counters.ts';
import { Egress } from '../../src/dataplane/egress.ts';
import { Ingress } from '../../src/dataplane/ingress.ts';
import { GSO_TCPV4, GSO_UDP_L4, Offload } from '../../src/dataplane/offload.ts';
import { PathProbes } from '../../src/dataplane/path-probes.ts';
import type { Peer } from '../../src/dataplane/peers.ts';
import { Port } from '../../src/dataplane/port.ts';
import { PortWriter } from '../../src/dataplane/port-writer.ts';
import { VxlanSender } from '../../src/io/linux/vxlan-socket.ts';
import { Endpoint } from '../../src/vxlan/fdb.ts';
import { writeProbe } from '../../src/vxlan/path-probe.ts';
import { solicitation } from '../vxlan/solicitation.ts';
import {
  ethernetFrame,
  type FrameSpec,
  LOOPBACK,
  LoopbackUnderlay,
  makePacketMemory,
  makeRandom,
  parsedAt,
  randomBytes,
  slowSegments,
  vxlanDatagram,
} from './frames.ts';
import { secureSessions } from './secure.ts';
import { arpRequest, BLUE, NOW_MS, namesOf, toIpv6, World } from './world.ts';

const BOB = '240.0.1.12:80';
const REMOTE = '240.0.1.13:7000';

/** Counter slot of the peer. */
const SLOT = 5;

/**
 * Creates the receive path of a host that is its own peer on the loopback address. A file stands in
 * for bob's TAP. An {@link Egress} and a raw socket send to the host.
 */
function makeHost(t: Test) {
  const { arena, checksum, counters, hooks } = makePacketMemory();
  const underlay = new LoopbackUnderlay(arena);
  const sender = new VxlanSender(arena, LOOPBACK, 1, {
    onFailure: () => t.fail('a send failed'),
  });
  const world = new World(arena.view, arena.allocate(2048));
  const { peers } = world;
  const secure = secureSessions(arena, counters, peers);
  const egress = new Egress({ arena, checksum, counters, hooks, vtepAddress: LOOPBACK, secure });
  const probes = new PathProbes({ arena, peers, address: LOOPBACK, post: () => {} });
  const ingress = new Ingress({
    arena,
    checksum,
    counters,
    receiver: underlay.receiver,
    vswitch: world.vswitch,
    ports: new PortWriter({ arena, checksum, counters, hooks }),
    egress,
    hooks,
    peers,
    probes,
    secure,
  });
  const peer = world.peers.add(LOOPBACK, underlay.port, SLOT);
  const path = join(t.testdir({ tap: '' }), 'tap');
  const fd = openSync(path, 'a');
  t.teardown(() => {
    closeSync(fd);
    sender.close();
    probes.close();
    egress.close();
    underlay.close();
  });
  const at = arena.allocate(70_000) + 34;

  /** Redirects bob's switch port to `descriptor`. */
  function serveBob(descriptor: number): void {
    const port = new Port({ id: 9, fd: descriptor, scope: BLUE, ...namesOf('bob') });
    world.vswitch.networks.get(BLUE)?.set(new Endpoint(port, { port }));
  }
  serveBob(fd);
  world.vswitch.networks.get(BLUE)?.set(new Endpoint<Port, Peer>(namesOf('remote'), { peer }));

  /** Sends a frame as a peer does. */
  function sendFrame(bytes: Uint8Array, offload: Offload): void {
    arena.bytes.set(bytes, at);
    const packet = parsedAt(arena.view, at, bytes.length);
    egress.send(packet, offload, BLUE, peer);
    egress.flush();
  }

  /** Sends raw bytes, split into datagrams of `segmentBytes` if given. */
  function sendBytes(bytes: Uint8Array, segmentBytes = 0): void {
    arena.bytes.set(bytes, at);
    const queue = sender.queue(0);
    const stride = segmentBytes || bytes.length || 1;
    let start = 0;
    do {
      queue.add(peer, at + start, Math.min(stride, bytes.length - start));
      start += stride;
    } while (start < bytes.length);
    queue.flush();
  }

  /** Processes the pending datagrams and returns the bytes written to bob's TAP, in hex. */
  function receive(): string {
    if (!ingress.receive(NOW_MS)) {
      underlay.wait();
      ingress.receive(NOW_MS);
    }
    const written = readFileSync(path);
    truncateSync(path);
    return written.toString('hex');
  }
  const actions = { sendFrame, sendBytes, receive, serveBob };
  return { ...actions, counters, ingress, underlay, arena, world, hooks };
}

function offloadOf(gsoType: number, gsoBytes: number): Offload {
  const checksumOffset = gsoType === GSO_UDP_L4 ? 6 : 16;
  return Object.assign(new Offload(), {
    gsoType,
    gsoBytes,
    needsChecksum: true,
    checksumStart: 34,
    checksumOffset,
  });
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

/** Returns the nonzero drop counters. */
function counted(host: ReturnType<typeof makeHost>): Partial<Record<DropReason, number>> {
  const drops = Object.entries(host.counters.drops());
  return Object.fromEntries(drops.filter(([, count]) => count > 0));
}

const PLAIN_HEADER = '00'.repeat(10);
const CASES: readonly (readonly [string, FrameSpec, string])[] = [
  ['a TCP segment', { from: REMOTE, to: BOB, payload: randomBytes(900, 1) }, PLAIN_HEADER],
  [
    'a UDP datagram',
    { from: REMOTE, to: BOB, protocol: PROTO_UDP, payload: randomBytes(9, 2) },
    PLAIN_HEADER,
  ],
  ['a ping', { from: '240.0.1.13', to: '240.0.1.12', protocol: PROTO_ICMP }, PLAIN_HEADER],
  ['a fragment', { from: REMOTE, to: BOB, protocol: PROTO_UDP, fragmentOffset: 8 }, PLAIN_HEADER],
  [
    'a TCP segment with a partial checksum',
    { from: REMOTE, to: BOB, payload: randomBytes(900, 1), partial: true },
    '0100 0000 0000 2200 1000',
  ],
  [
    'a UDP datagram with a partial checksum',
    { from: REMOTE, to: BOB, protocol: PROTO_UDP, payload: randomBytes(9, 2), partial: true },
    '0100 0000 0000 2200 0600',
  ],
];

test('a frame from the underlay reaches its switch port unchanged', (t) => {
  const host = makeHost(t);
  for (const [name, spec, header] of CASES) {
    const bytes = ethernetFrame(spec);
    host.sendBytes(vxlanDatagram(BLUE, bytes));
    t.equal(host.receive(), header.replaceAll(' ', '') + hex(bytes), name);
  }
  t.same(counted(host), {});
  t.end();
});

test('a GSO superframe crosses the underlay in segments and reaches its switch port whole', (t) => {
  const host = makeHost(t);
  const tcpOptions = Uint8Array.of(1, 1, 8, 10, 1, 2, 3, 4, 5, 6, 7, 8);
  const payload = randomBytes(40_000, 4);
  const tcp = ethernetFrame({
    from: REMOTE,
    to: BOB,
    payload,
    tcpOptions,
    partial: true,
    tcpFlags: 0x18,
  });
  host.sendFrame(tcp, offloadOf(GSO_TCPV4, 1398));
  t.equal(host.receive(), `01014200760522001000${hex(tcp)}`);
  const traffic: Partial<Record<TrafficCounter, number>> = {
    'underlay-sends': 1,
    'underlay-datagrams-out': 29,
    'underlay-receives': 1,
    'underlay-datagrams-in': 29,
    'port-frames-out': 1,
    'port-bytes-out': tcp.length,
  };
  t.match(host.counters.traffic(), traffic);
  const { 'underlay-bytes-out': out, 'underlay-bytes-in': back } = host.counters.traffic();
  t.same([out, back], [40_000 + 29 * 74, 40_000 + 29 * 74]);

  const udpSpec = { from: REMOTE, to: BOB, payload, protocol: PROTO_UDP, partial: true };
  const fragile = ethernetFrame(udpSpec);
  host.sendFrame(fragile, offloadOf(GSO_UDP_L4, 1400));
  const datagrams = slowSegments(fragile, 1400).map((one) => PLAIN_HEADER + hex(one));
  t.equal(host.receive(), datagrams.join(''), 'UDP without DF keeps its identifications');
  const udp = ethernetFrame({ ...udpSpec, dontFragment: true });
  host.sendFrame(udp, offloadOf(GSO_UDP_L4, 1400));
  t.equal(host.receive(), `01052a00780522000600${hex(udp)}`, 'UDP with DF is coalesced');
  t.same(counted(host), {});
  t.end();
});

test('each datagram of a GRO batch is validated separately', (t) => {
  const host = makeHost(t);
  const frames = [1, 2, 3, 4].map((seed) =>
    ethernetFrame({ from: REMOTE, to: BOB, protocol: PROTO_UDP, payload: randomBytes(50, seed) }),
  );
  const datagrams = frames.map((one) => vxlanDatagram(BLUE, one));
  const [first, second, third, fourth] = datagrams;
  third?.set([0], 0); // no I flag
  fourth?.set([0xff], 4); // another VNI
  host.sendBytes(Buffer.concat(datagrams), first?.length);
  const expected = frames.slice(0, 2).map((one) => PLAIN_HEADER + hex(one));
  t.equal(host.receive(), expected.join(''));
  t.same(counted(host), { 'not-vxlan': 1, 'unknown-vni': 1 });
  t.match(host.counters.traffic(), { 'underlay-receives': 1, 'underlay-datagrams-in': 4 });
  host.sendBytes(
    Buffer.concat([first ?? [], second ?? []].map((one) => Uint8Array.from(one))).subarray(0, -20),
    first?.length,
  );
  t.equal(host.receive(), expected[0], 'the last one was cut short');
  t.same(counted(host), { 'not-vxlan': 1, 'unknown-vni': 1, 'bad-ipv4': 1 });
  t.end();
});

for (const [name, bytes, reason] of [
  ['an empty datagram', new Uint8Array(0), 'not-vxlan'],
  ['half a header', Uint8Array.of(8, 0, 0, 0), 'not-vxlan'],
  ['a header without frame', vxlanDatagram(BLUE, new Uint8Array(0)), 'runt'],
  ['another protocol', new Uint8Array(100), 'not-vxlan'],
  ['VNI 0', vxlanDatagram(0, ethernetFrame({ from: REMOTE, to: BOB })), 'unknown-vni'],
  ['an unknown VNI', vxlanDatagram(99, ethernetFrame({ from: REMOTE, to: BOB })), 'unknown-vni'],
  [
    'a frame to another node',
    vxlanDatagram(BLUE, ethernetFrame({ from: '240.0.1.77:9', to: REMOTE })),
    'not-local',
  ],
  [
    "a frame with a local task's source MAC",
    vxlanDatagram(BLUE, ethernetFrame({ from: '240.0.1.11:9', to: BOB })),
    'spoofed-vtep',
  ],
  [
    'a frame to the gateway',
    vxlanDatagram(BLUE, ethernetFrame({ from: REMOTE, to: BOB, toMac: GATEWAY_MAC })),
    'no-flow',
  ],
] as const) {
  test(`the VXLAN receive path drops ${name} with the reason ${reason}`, (t) => {
    const host = makeHost(t);
    host.sendBytes(bytes);
    t.equal(host.receive(), '');
    t.same(counted(host), { [reason]: 1 });
    t.match(host.counters.traffic(), { 'underlay-datagrams-in': 1, 'port-frames-out': 0 });
    t.end();
  });
}

test('drops VXLAN from a VTEP that is not a cluster member', (t) => {
  const host = makeHost(t);
  host.world.peers.remove(LOOPBACK);
  host.sendBytes(vxlanDatagram(BLUE, ethernetFrame({ from: REMOTE, to: BOB })));
  t.equal(host.receive(), '');
  t.same(counted(host), { 'unknown-vtep': 1 });
  t.equal(host.ingress.receive(NOW_MS), false, 'and then there is nothing to receive');
  t.end();
});

test('counts no drop for a probe that precedes the gossip about its sender', (t) => {
  const host = makeHost(t);
  host.world.peers.remove(LOOPBACK);
  const probe = new Uint8Array(100);
  writeProbe(new DataView(probe.buffer), 0, { sizeBytes: 100, sequence: 1, nonce: 1n, sentUs: 0n });
  host.sendBytes(probe);
  t.equal(host.receive(), '');
  t.same(counted(host), {});
  host.sendBytes(probe.subarray(0, 99));
  t.equal(host.receive(), '');
  t.same(counted(host), { 'unknown-vtep': 1 }, 'a truncated probe');
  t.end();
});

test('replies to an ARP request from a peer', (t) => {
  const host = makeHost(t);
  host.sendBytes(vxlanDatagram(BLUE, arpRequest('240.0.1.13', '240.0.1.12')));
  t.equal(host.receive(), '', 'bob does not see it');
  t.equal(host.counters.traffic()['arp-replies'], 1);
  const replies: string[] = [];
  host.underlay.drain(1, (at, _stride, end) => replies.push(hex(host.arena.bytes.slice(at, end))));
  const reply =
    '0800000000100000 0242f000010d 0242f000010c 0806 0001 0800 0604 0002 ' +
    '0242f000010c f000010c 0242f000010d f000010d';
  t.same(replies, [reply.replaceAll(' ', '')]);
  t.end();
});

test('replies to both Neighbor Solicitations of one GRO batch', (t) => {
  const host = makeHost(t);
  const from = toIpv6(parseIpv4('240.0.1.13'));
  const targets = ['240.0.1.12', '240.0.1.11'].map((text) => toIpv6(parseIpv4(text)));
  const requests = targets.map((target) => vxlanDatagram(BLUE, solicitation({ from, target })));
  host.sendBytes(Uint8Array.from(Buffer.concat(requests)), requests[0]?.length);
  t.equal(host.receive(), '', 'bob does not see them');
  t.equal(host.counters.traffic()['nd-replies'], 2);
  const answered: string[] = [];
  host.underlay.drain(2, (start, stride, end) => {
    for (let at = start; at < end; at += stride) {
      const target = new AddressWords();
      target.read(host.arena.view, at + 8 + 14 + 40 + 8, 6);
      answered.push(formatIp(target.toIp()));
    }
  });
  t.same(answered, targets);
  t.end();
});

test('returns coalesced datagrams whose source port is taken as they came', (t) => {
  const host = makeHost(t);
  const { world, underlay, arena } = host;
  const routed = { from: '192.0.2.7:7000', to: BOB, protocol: PROTO_UDP, fromMac: GATEWAY_MAC };
  const { vswitch } = world;
  const first = ethernetFrame(routed);
  arena.bytes.set(first, world.start);
  vswitch.fromVtep(vswitch.networks.get(BLUE)!, world.start, first.length, false, NOW_MS);
  world.peers.at(LOOPBACK).changesUdpPorts = true;
  const superframe = ethernetFrame({
    ...routed,
    payload: randomBytes(250, 3),
    partial: true,
    dontFragment: true,
  });
  host.sendFrame(superframe, offloadOf(GSO_UDP_L4, 100));
  t.equal(host.receive(), '');
  t.equal(host.counters.traffic()['taken-ports'], 1, 'as one superframe');
  const returned: string[] = [];
  underlay.drain(3, (first, stride, end) => {
    for (let at = first; at < end; at += stride) {
      returned.push(hex(arena.bytes.subarray(at + 8, Math.min(at + stride, end))));
    }
  });
  t.strictSame(returned, slowSegments(superframe, 100).map(hex));
  t.end();
});

test('counts a failed TAP write as a drop', (t) => {
  const host = makeHost(t);
  const datagram = vxlanDatagram(BLUE, ethernetFrame({ from: REMOTE, to: BOB }));
  host.serveBob(-1);
  host.sendBytes(datagram);
  host.receive();
  t.same(counted(host), { 'port-write-failed': 1 });
  // A process's first page is never mapped, so writing there fails with EIO, like a TAP that is
  // down.
  const down = openSync('/proc/self/mem', 'r+');
  t.teardown(() => closeSync(down));
  host.serveBob(down);
  host.sendBytes(datagram);
  host.receive();
  t.same(counted(host), { 'port-write-failed': 1, 'port-down': 1 });
  t.equal(host.counters.traffic()['port-frames-out'], 0);
  t.end();
});

test('the receive path survives 20,000 mutated datagrams', (t) => {
  const host = makeHost(t);
  const nowhere = openSync('/dev/null', 'w');
  t.teardown(() => closeSync(nowhere));
  host.serveBob(nowhere);
  const random = makeRandom(0x1496);
  const superframe = ethernetFrame({ from: REMOTE, to: BOB, payload: randomBytes(120, 6) });
  const inputs = [
    ...CASES.map(([, spec]) => vxlanDatagram(BLUE, ethernetFrame(spec))),
    vxlanDatagram(BLUE, arpRequest('240.0.1.13', '240.0.1.12')),
    Buffer.concat(slowSegments(superframe, 40).map((one) => vxlanDatagram(BLUE, one))),
  ];
  const segmentBytes = 8 + 54 + 40;
  let sent = 0;
  for (let number = 0; number < 20_000; number++) {
    const bytes = Uint8Array.from(inputs[random(inputs.length)]!);
    for (let edits = random(4); edits > 0; edits--) bytes[random(bytes.length)] = random(256);
    const length = random(5) === 0 ? random(bytes.length + 1) : bytes.length;
    const isBatch = random(2) === 0 && length > segmentBytes;
    host.sendBytes(bytes.subarray(0, length), isBatch ? segmentBytes : 0);
    sent += isBatch ? Math.ceil(length / segmentBytes) : 1;
    while (host.ingress.receive(NOW_MS + number));
  }
  const isBehind = (): boolean => {
    const { 'underlay-datagrams-in': received, 'arp-replies': answers } = host.counters.traffic();
    return received < sent + answers;
  };
  while (isBehind()) {
    host.underlay.wait();
    host.ingress.receive(NOW_MS);
  }
  const { 'arp-replies': answers, ...traffic } = host.counters.traffic();
  t.equal(
    traffic['underlay-datagrams-in'],
    sent + answers,
    'all datagrams and ARP replies arrived',
  );
  t.ok(traffic['port-frames-out'] > 5_000, `${traffic['port-frames-out']} frames taken`);
  const reasons = ['bad-ipv4', 'bad-l4', 'not-local', 'not-vxlan', 'runt', 'unknown-vni'] as const;
  for (const reason of reasons) t.ok(counted(host)[reason], reason);
  t.end();
});

test('counts datagrams, bytes and drops per peer', (t) => {
  const host = makeHost(t);
  const good = vxlanDatagram(
    BLUE,
    ethernetFrame({ from: REMOTE, to: BOB, payload: randomBytes(900, 1) }),
  );
  host.sendBytes(good);
  host.receive();
  for (const bad of [
    vxlanDatagram(BLUE + 9, new Uint8Array(60)),
    vxlanDatagram(BLUE, new Uint8Array(9)),
  ]) {
    host.sendBytes(bad);
    host.receive();
  }
  t.same(host.world.peerCounters.read(SLOT), {
    'datagrams-in': 3,
    'bytes-in': good.length + 68 + 17,
    'datagrams-out': 0,
    'bytes-out': 0,
    'drops-in': 2,
    'drops-out': 0,
  });
  const superframe = ethernetFrame({
    from: REMOTE,
    to: BOB,
    payload: randomBytes(2_800, 2),
    partial: true,
  });
  host.sendFrame(superframe, offloadOf(GSO_TCPV4, 1400));
  host.receive();
  const {
    'datagrams-in': received,
    'datagrams-out': sent,
    'bytes-out': bytes,
  } = host.world.peerCounters.read(SLOT);
  t.same([received, sent, bytes], [5, 2, 2_800 + 2 * (8 + 54)]);
  t.end();
});

test('a packet capture records a GSO superframe whole at each capture point without changing it', (t) => {
  const host = makeHost(t);
  const ring = makeCaptureRing();
  const reader = new CaptureRingReader(ring);
  const superframe = ethernetFrame({
    from: REMOTE,
    to: BOB,
    payload: randomBytes(20_000, 4),
    partial: true,
  });
  host.sendFrame(superframe, offloadOf(GSO_TCPV4, 1398));
  const uncaptured = host.receive();
  host.hooks.set(1, { scopes: [BLUE], snaplen: 262_144 }, ring);
  host.sendFrame(superframe, offloadOf(GSO_TCPV4, 1398));
  t.equal(host.receive(), uncaptured);
  const seen: string[] = [];
  while (reader.next()) {
    const { crossing, point, originalBytes, frame } = reader;
    t.equal(originalBytes, superframe.length);
    t.equal(hex(frame), hex(superframe), `crossing ${crossing} at ${point}`);
    seen.push(`${crossing} at ${point}`);
  }
  const [out, from, to] = [CROSSING_PEER_OUT, CROSSING_PEER_IN, CROSSING_PORT_OUT];
  t.same(seen, [`${out} at ${SLOT}`, `${from} at ${SLOT}`, `${to} at 9`]);
  t.end();
});
