import { closeSync, openSync } from 'node:fs';
import { type Test, test } from 'tap';
import { GATEWAY_MAC } from '../../src/core/net/address.ts';
import {
  Packet,
  PROTO_ICMP,
  PROTO_TCP,
  PROTO_UDP,
  parseFrame,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../src/core/net/packet.ts';
import { Coalescer } from '../../src/dataplane/coalesce.ts';
import { Counters, DROP_REASONS, dropIndex, trafficIndex } from '../../src/dataplane/counters.ts';
import type { Decision } from '../../src/dataplane/decision.ts';
import { Egress } from '../../src/dataplane/egress.ts';
import { Ingress } from '../../src/dataplane/ingress.ts';
import { SESSION_LANES_MAX } from '../../src/dataplane/noise/keypairs.ts';
import { REPLAY_WINDOW_WORDS } from '../../src/dataplane/noise/replay-window.ts';
import { GSO_TCPV4, GSO_UDP_L4, Offload, readOffload } from '../../src/dataplane/offload.ts';
import { partialChecksumStart } from '../../src/dataplane/partial-checksum.ts';
import { PathProbes } from '../../src/dataplane/path-probes.ts';
import { type Peer, Peers } from '../../src/dataplane/peers.ts';
import { Port } from '../../src/dataplane/port.ts';
import { PortWriter } from '../../src/dataplane/port-writer.ts';
import { makeOfferWords } from '../../src/dataplane/secure/packing.ts';
import { RETRY_QUEUE_BYTES, ThreadRetries } from '../../src/dataplane/thread-retries.ts';
import { EIO } from '../../src/io/linux/ffi.ts';
import { FlowEvent } from '../../src/routing-mesh/connections/flow-event.ts';
import { Endpoint } from '../../src/vxlan/fdb.ts';
import { NEIGHBOR_ADVERTISEMENT_FRAME_BYTES } from '../../src/vxlan/nd.ts';
import { endpoint } from '../routing-mesh/packets.ts';
import { bytesPerCall, NOISE_BYTES } from '../support/allocation.ts';
import { solicitation } from '../vxlan/solicitation.ts';
import {
  ethernetFrame,
  type FrameSpec,
  LOOPBACK,
  LoopbackUnderlay,
  loopbackPeer,
  macOf,
  makePacketMemory,
  makeRandom,
  randomBytes,
  slowSegments,
  vxlanDatagram,
} from './frames.ts';
import { secureSessions } from './secure.ts';
import { refusing, TestTracking } from './test-tracking.ts';
import {
  arpRequest,
  BLUE,
  type Family,
  frameIn,
  GATEWAY,
  NOW_MS,
  namesOf,
  toIpv6,
  VIPS,
  VTEP,
  World,
} from './world.ts';

const ALICE = '240.0.1.11:5000';
const BOB = '240.0.1.12:80';
const REMOTE = '240.0.1.13:80';
const CLIENT = '192.0.2.7:7000';
const HOST = '240.255.0.2:6000';
const GATEWAY_DNS = `${GATEWAY}:53`;
const toGateway = { toMac: GATEWAY_MAC } as const;
const ping = { protocol: PROTO_ICMP, icmpType: 8 } as const;

/** Test case: a frame, its entry point and the expected action. */
interface Case {
  readonly from: 'alice' | 'bob' | 'host' | 'underlay';
  readonly bytes: Uint8Array;
  readonly outcome: string;
  /** Frame to send first, so that a flow exists. */
  readonly before?: Case;
}

/** Returns a test case for every kind of frame in one address family. */
function casesOf(family: Family): Record<string, Case> {
  const frameCase = (from: Case['from'], spec: FrameSpec, outcome: string, before?: Case): Case => {
    const host = from === 'host' ? { fromMac: namesOf('host').mac } : {};
    const bytes = ethernetFrame(frameIn(family, { ...host, ...spec }));
    return { from, bytes, outcome, ...(before === undefined ? {} : { before }) };
  };
  const request = frameCase('alice', { from: ALICE, to: `${VIPS.bob}:80`, ...toGateway }, 'port');
  const there = { from: CLIENT, to: `${VIPS.publishedRemote}:80`, ...toGateway };
  const published = frameCase('host', there, 'vtep');
  const itsReply = { from: REMOTE, to: CLIENT, ...toGateway, fromMac: GATEWAY_MAC };
  const routedIn = frameCase('underlay', { from: CLIENT, to: BOB, fromMac: GATEWAY_MAC }, 'port');
  const routedReply = { from: BOB, to: CLIENT, ...toGateway };
  const pingGateway = { from: ALICE, to: GATEWAY, ...toGateway, ...ping };
  const syn = { from: ALICE, to: `${VIPS.nobody}:80`, ...toGateway, tcpFlags: TCP_SYN };
  const spoofed = { from: BOB, to: REMOTE, fromMac: macOf(ALICE) };
  const query = { from: ALICE, to: GATEWAY_DNS, ...toGateway, protocol: PROTO_UDP };
  const answer = { ...query, from: GATEWAY_DNS, to: ALICE };
  const fromHost = frameCase('host', { from: HOST, to: REMOTE, ...toGateway }, 'vtep');
  const toHost = { from: REMOTE, to: HOST, ...toGateway, fromMac: GATEWAY_MAC };
  const toAll = { from: ALICE, to: BOB, toMac: 0xffff_ffff_ffff };
  const cases: Record<string, Case> = {
    'to a local task': frameCase('alice', { from: ALICE, to: BOB }, 'port'),
    'to a remote task': frameCase('alice', { from: ALICE, to: REMOTE }, 'vtep'),
    'by the gateway': frameCase('alice', { from: ALICE, to: REMOTE, ...toGateway }, 'vtep'),
    'to a VIP': request,
    'from a VIP': frameCase('bob', { from: BOB, to: ALICE }, 'port', request),
    'a published port': published,
    'its reply from the underlay': frameCase('underlay', itsReply, 'port', published),
    'a routed request': routedIn,
    'its reply to the VTEP': frameCase('bob', routedReply, 'vtep', routedIn),
    'from the underlay': frameCase('underlay', { from: REMOTE, to: BOB }, 'port'),
    'a ping of the gateway': frameCase('alice', pingGateway, 'back'),
    'a refused connection': frameCase('alice', syn, 'back'),
    'to an unknown address': frameCase('alice', { from: ALICE, to: '240.0.1.99:80' }, 'drop'),
    'refused by a rule': frameCase('alice', { ...syn, to: `${VIPS.bob}:81` }, 'back'),
    'a fragment': frameCase('alice', { from: ALICE, to: BOB, moreFragments: true }, 'port'),
    'a spoofed address': frameCase('alice', spoofed, 'drop'),
    'a spoofed VTEP': frameCase('underlay', { from: ALICE, to: BOB }, 'drop'),
    'a broadcast': frameCase('alice', toAll, 'drop'),
    'a DNS query': frameCase('alice', query, 'port'),
    'a DNS response': frameCase('host', answer, 'port'),
    'the host to a remote task': fromHost,
    'its reply': frameCase('underlay', toHost, 'port', fromHost),
    'the host to a VIP': frameCase(
      'host',
      { from: HOST, to: `${VIPS.remote}:80`, ...toGateway },
      'vtep',
    ),
    'the host to an unknown address': frameCase(
      'host',
      { from: HOST, to: '240.0.1.99:80', ...toGateway },
      'drop',
    ),
  };
  return Object.fromEntries(
    Object.entries(cases).map(([name, one]) => [`${name}, IPv${family}`, one]),
  );
}

/** Returns the IPv6 counterpart of an IPv4 test address, without the port. */
function v6(text: string): string {
  return toIpv6(endpoint(text).address);
}

function back(from: Case['from'], bytes: Uint8Array): Case {
  return { from, bytes, outcome: 'back' };
}

const CASES: Readonly<Record<string, Case>> = {
  ...casesOf(4),
  ...casesOf(6),
  'an ARP request': back('alice', arpRequest('240.0.1.11', '240.0.1.13')),
  'an ARP request for the gateway': back('alice', arpRequest('240.0.1.11', GATEWAY)),
  'an ARP request from the underlay': back('underlay', arpRequest('240.0.1.13', '240.0.1.12')),
  'a solicitation': back('alice', solicitation({ from: v6(ALICE), target: v6(REMOTE) })),
  'a solicitation for a VIP': back(
    'alice',
    solicitation({ from: v6(ALICE), target: v6(VIPS.bob) }),
  ),
  'a solicitation from the underlay': back(
    'underlay',
    solicitation({ from: v6(REMOTE), target: v6(BOB) }),
  ),
  'a runt': { from: 'alice', bytes: new Uint8Array(9), outcome: 'drop' },
};

const CALLS = 10_000;
const LATER_MS: number = NOW_MS + 10_000;

function decideOnce(world: World, from: Case['from'], length: number, nowMs: number): Decision {
  const { vswitch, start } = world;
  if (from !== 'underlay') {
    return vswitch.fromPort(world.ports[from], start, length, false, nowMs);
  }
  const network = vswitch.networks.get(BLUE);
  if (network === undefined) throw new Error('The world has a blue network');
  return vswitch.fromVtep(network, start, length, false, nowMs);
}

test('a refused SYN and a flood of held SYNs allocate no memory', (t) => {
  const queue = 2048;
  const world = new World(new DataView(new ArrayBuffer(queue + RETRY_QUEUE_BYTES)));
  const retries = new ThreadRetries({ ...world, queue, counters: new Counters(), post: () => {} });
  new TestTracking(world, retries).thread.serve(NOW_MS);
  for (const service of [...world.mesh.services()]) {
    world.mesh.setService({ ...service, balancing: { holdMs: 1_000 } });
  }
  const numbers = { sequence: 0x8000_0000, acknowledgment: 0x8000_0001 };
  const to = `${VIPS.bob}:80`;
  const syn = ethernetFrame({ from: ALICE, to, ...toGateway, ...numbers, tcpFlags: TCP_SYN });
  const reset = ethernetFrame({ from: BOB, to: ALICE, ...numbers, tcpFlags: TCP_RST | TCP_ACK });
  const bytes = bytesPerCall(CALLS, (calls) => {
    for (let call = 0; call < calls; call++) {
      world.mesh.tracker.writer.handshakes += 1; // Other clients keep the limit for SYNs away.
      world.bytes.set(syn, world.start);
      decideOnce(world, 'alice', syn.length, NOW_MS);
      world.bytes.set(reset, world.start);
      decideOnce(world, 'bob', reset.length, NOW_MS);
      decideOnce(world, 'alice', retries.take(world.start), NOW_MS);
    }
  });
  t.ok(bytes < NOISE_BYTES, `${bytes.toFixed(2)} bytes per call`);
  t.equal(DROP_REASONS[world.vswitch.decision.drop], 'hold-limited');
  t.end();
});

test('the switch allocates no memory for forwarding decisions', (t) => {
  // All cases share one world, so V8's call sites see every kind of frame, as in production.
  const world = new World();
  world.makeBlue({ hostReach: true });
  new TestTracking(world).judge.rules = refusing(7, ({ serverPort }) => serverPort === 81);
  const run = ({ from, bytes }: Case, calls: number): void => {
    for (let call = 0; call < calls; call++) {
      world.bytes.set(bytes, world.start);
      // Alternating timestamps refill the port's rate limiter for ARP and ND replies.
      decideOnce(world, from, bytes.length, call % 2 === 0 ? NOW_MS : LATER_MS);
    }
  };
  for (const one of Object.values(CASES)) run(one, 1_000);
  for (const [name, one] of Object.entries(CASES)) {
    if (one.before !== undefined) run(one.before, 1);
    const bytes = bytesPerCall(CALLS, (calls) => run(one, calls));
    t.ok(bytes < NOISE_BYTES, `${name}: ${bytes.toFixed(2)} bytes per call`);
    t.equal(world.vswitch.decision.action, one.outcome, name);
  }
  t.end();
});

test('tracking short connections allocates no memory', (t) => {
  const world = new World();
  const { ring } = new TestTracking(world);
  const event = new FlowEvent();
  const steps = [TCP_SYN, TCP_SYN | TCP_ACK, TCP_FIN | TCP_ACK, TCP_FIN | TCP_ACK].map(
    (tcpFlags, index) =>
      index % 2 === 0
        ? { from: 'alice' as const, bytes: ethernetFrame({ from: ALICE, to: BOB, tcpFlags }) }
        : { from: 'bob' as const, bytes: ethernetFrame({ from: BOB, to: ALICE, tcpFlags }) },
  );
  const bytes = bytesPerCall(CALLS, (calls) => {
    for (let call = 0; call < calls; call++) {
      const { from, bytes } = steps[call % steps.length]!;
      world.bytes.set(bytes, world.start);
      decideOnce(world, from, bytes.length, call % 8 < 4 ? NOW_MS : LATER_MS);
      ring.next(event);
    }
  });
  t.ok(bytes < NOISE_BYTES, `${bytes.toFixed(2)} bytes per packet`);
  t.equal(event.end, 'fin');
  t.end();
});

test('short connections with NAT allocate no memory, also in a full table', (t) => {
  const world = new World(undefined, undefined, undefined, undefined, 64);
  const { ring } = new TestTracking(world);
  const event = new FlowEvent();
  const request = { from: ALICE, to: `${VIPS.bob}:80`, toMac: GATEWAY_MAC };
  const steps = [TCP_SYN, TCP_SYN | TCP_ACK, TCP_FIN | TCP_ACK, TCP_FIN | TCP_ACK].map(
    (tcpFlags, index) =>
      ethernetFrame({ ...(index % 2 === 0 ? request : { from: BOB, to: ALICE }), tcpFlags }),
  );
  const bytes = bytesPerCall(CALLS, (calls) => {
    for (let call = 0; call < calls; call++) {
      const frame = steps[call % steps.length]!;
      world.bytes.set(frame, world.start);
      world.view.setUint16(world.start + 34 + 2 * (call % 2), 1_024 + ((call >> 2) % 1_000));
      decideOnce(world, call % 2 === 0 ? 'alice' : 'bob', frame.length, NOW_MS);
      ring.next(event);
    }
  });
  t.ok(bytes < NOISE_BYTES, `${bytes.toFixed(2)} bytes per packet`);
  t.same([event.end, event.hasVip, world.mesh.table.mappings(PROTO_TCP)], ['fin', true, 63]);
  t.end();
});

test('coalescing segments (software GRO) allocates no memory', (t) => {
  const { arena, checksum } = makePacketMemory();
  const coalescer = new Coalescer(arena, checksum);
  const superframe = ethernetFrame({
    from: CLIENT,
    to: BOB,
    payload: randomBytes(14_000, 1),
    sequence: 0xffff_f000,
  });
  const datagrams = slowSegments(superframe, 1400).map((one) => vxlanDatagram(BLUE, one));
  const stride = datagrams[0]?.length ?? 0;
  const at = arena.allocate(stride * datagrams.length);
  const bytes = Buffer.concat(datagrams);
  const round = (calls: number): void => {
    for (let call = 0; call < calls; call++) {
      arena.bytes.set(bytes, at);
      coalescer.join(at, stride, at + bytes.length);
    }
  };
  const perCall = bytesPerCall(2_000, round);
  t.ok(perCall < NOISE_BYTES, `${perCall.toFixed(2)} bytes per run of ten`);
  t.equal(coalescer.segments, 10);
  t.end();
});

/** Creates a sender and a receiver whose switch port writes to /dev/null. */
function makeHost(t: Test) {
  const { arena, checksum, counters, hooks } = makePacketMemory();
  const underlay = new LoopbackUnderlay(arena);
  const world = new World(arena.view, arena.allocate(2048));
  const { receiver } = underlay;
  const { peers } = world;
  const secure = secureSessions(arena, counters, peers);
  const egress = new Egress({ arena, checksum, counters, hooks, vtepAddress: LOOPBACK, secure });
  const probes = new PathProbes({ arena, peers, address: LOOPBACK, post: () => {} });
  const ports = new PortWriter({ arena, checksum, counters, hooks });
  const ingress = new Ingress({
    arena,
    checksum,
    counters,
    receiver,
    vswitch: world.vswitch,
    ports,
    egress,
    hooks,
    peers,
    probes,
    secure,
  });
  const peer = world.peers.add(LOOPBACK, underlay.port);
  const farPeer = world.peers.at(VTEP);
  const fd = openSync('/dev/null', 'w');
  const port = new Port({ id: 9, fd, scope: BLUE, ...namesOf('bob') });
  world.vswitch.networks.get(BLUE)?.set(new Endpoint(port, { port }));
  world.vswitch.networks.get(BLUE)?.set(new Endpoint<Port, Peer>(namesOf('remote'), { peer }));
  t.teardown(() => {
    closeSync(fd);
    egress.close();
    probes.close();
    underlay.close();
  });
  return { arena, counters, underlay, egress, ingress, peer, farPeer, port, secure };
}

test('sending and receiving VXLAN datagrams allocates no memory', (t) => {
  const { arena, counters, underlay, egress, ingress, peer, farPeer, port } = makeHost(t);
  const packet = new Packet();
  const at = arena.allocate(20_000) + 34;
  const whole = new Offload();
  const superframe = Object.assign(new Offload(), { gsoType: GSO_TCPV4, gsoBytes: 1_400 });
  const spec = { from: REMOTE, to: BOB, sequence: 0xffff_f000, partial: true };
  const small = ethernetFrame({ ...spec, payload: randomBytes(900, 1), partial: false });
  const large = ethernetFrame({ ...spec, payload: randomBytes(14_000, 1) });
  const send = (bytes: Uint8Array, offload: Offload, to: Peer): void => {
    arena.bytes.set(bytes, at);
    parseFrame(arena.view, at, bytes.length, packet);
    egress.send(packet, offload, BLUE, to);
    egress.flush();
  };
  const datagram = { ...spec, protocol: PROTO_UDP, payload: randomBytes(1_300, 1), partial: false };
  const long = ethernetFrame(datagram);
  const narrow = loopbackPeer(peer.port);
  narrow.setPathMtu(1_280);
  const changes: Readonly<Record<string, () => void>> = {
    'a superframe to a TAP that takes none': () => port.refuseSuperframes(PROTO_TCP),
    'a superframe where UDP_SEGMENT is refused': () => {
      peer.segmentError = EIO;
    },
  };
  for (const [name, bytes, offload, to] of [
    ['a frame', small, whole, peer],
    ['a superframe', large, superframe, peer],
    ['a datagram in fragments', long, whole, narrow],
    ['a superframe for a narrow path', large, superframe, narrow],
    // This peer is unreachable from the loopback address: the kernel refuses the send, so nothing
    // leaves the host.
    ['a frame to a high address', small, whole, farPeer],
    ['a superframe to a high address', large, superframe, farPeer],
    ['a superframe to a TAP that takes none', large, superframe, peer],
    ['a superframe where UDP_SEGMENT is refused', large, superframe, peer],
  ] as const) {
    changes[name]?.();
    const perCall = bytesPerCall(2_000, (count) => {
      for (let call = 0; call < count; call++) {
        send(bytes, offload, to);
        if (to === peer) while (ingress.receive(NOW_MS));
        else while (underlay.receiver.receive() >= 0);
      }
    });
    t.ok(perCall < NOISE_BYTES, `${name}: ${perCall.toFixed(2)} bytes per call`);
  }
  const { 'port-frames-out': frames, 'port-bytes-out': bytes } = counters.traffic();
  t.ok(bytes / frames > 900, 'frames and superframes arrived');
  t.end();
});

/** Installs session 7, which decrypts its own messages. */
function installMirror(sessions: ReturnType<typeof secureSessions>, port: number): void {
  const key = randomBytes(32, 1);
  sessions.install({
    kind: 'installSession',
    vtep: LOOPBACK,
    address: LOOPBACK,
    port,
    keypair: {
      localIndex: 7,
      remoteIndex: 7,
      isInitiator: true,
      createdAtMs: 0,
      sendKey: key,
      receiveKey: key,
    },
    replayWords: new Int32Array(SESSION_LANES_MAX * REPLAY_WINDOW_WORDS),
    offerWords: makeOfferWords(),
    isConfirmed: true,
  });
}

test('sending and receiving bundles and unsegmented superframes allocates no memory', (t) => {
  const { arena, counters, underlay, egress, ingress, peer, secure } = makeHost(t);
  installMirror(secure, underlay.port);
  secure.encryptedVnis.add(BLUE);
  peer.setPathMtu(1_500);
  const packet = new Packet();
  const at = arena.allocate(21_000) + 34;
  const superframe = Object.assign(new Offload(), { gsoType: GSO_TCPV4, gsoBytes: 1_300 });
  const spec = { from: REMOTE, to: BOB, sequence: 0xffff_f000 };
  const small = ethernetFrame({ ...spec, payload: randomBytes(100, 1) });
  const large = ethernetFrame({ ...spec, payload: randomBytes(20_000, 1), partial: true });
  const whole = new Offload();
  const send = (bytes: Uint8Array, offload: Offload): void => {
    arena.bytes.set(bytes, at);
    parseFrame(arena.view, at, bytes.length, packet);
    egress.send(packet, offload, BLUE, peer);
  };
  const perCall = bytesPerCall(2_000, (count) => {
    for (let call = 0; call < count; call++) {
      send(small, whole);
      send(small, whole);
      send(large, superframe);
      egress.flush();
      while (ingress.receive(NOW_MS));
    }
  });
  t.ok(perCall < NOISE_BYTES, `${perCall.toFixed(2)} bytes per call`);
  t.ok(secure.find(7)!.received < counters.traffic()['port-frames-out'], 'messages were shared');
  t.end();
});

test('encrypting and decrypting datagrams allocates no memory', (t) => {
  const { arena, counters } = makePacketMemory();
  const sessions = secureSessions(arena, counters, new Peers());
  installMirror(sessions, 1);
  const session = sessions.find(7)!;
  const at = arena.allocate(1_500);
  let accepted = 0;
  const perCall = bytesPerCall(CALLS, (calls) => {
    for (let call = 0; call < calls; call++) {
      session.seal(at, 1_400);
      accepted = session.decrypt(at, 1_432) ? session.accept(at, 1_432, at + 1_432) : 0;
    }
  });
  t.ok(perCall < NOISE_BYTES, `${perCall.toFixed(2)} bytes per message`);
  t.equal(accepted, 1);
  t.end();
});

test('parsing virtio-net headers, detecting partial checksums and updating counters allocate no memory', (t) => {
  const { arena, checksum, counters } = makePacketMemory();
  const bytes = ethernetFrame({
    from: CLIENT,
    to: BOB,
    payload: randomBytes(500, 1),
    partial: true,
  });
  const at = arena.allocate(600);
  arena.bytes.set(bytes, at);
  const offload = new Offload();
  const added = trafficIndex('port-bytes-in');
  const dropped = dropIndex('runt');
  let found = 0;
  const perCall = bytesPerCall(CALLS, (calls) => {
    for (let call = 0; call < calls; call++) {
      readOffload(arena.view, at, offload);
      found = partialChecksumStart(arena.view, checksum, at, bytes.length);
      counters.add(added, 3_000_000_000);
      counters.drop(dropped);
    }
  });
  t.ok(perCall < NOISE_BYTES, `${perCall.toFixed(2)} bytes per call`);
  t.equal(found, 34);
  t.end();
});

/** Size of the largest frame that these cases generate in the scratch buffer. */
const SCRATCH_BYTES = NEIGHBOR_ADVERTISEMENT_FRAME_BYTES;

const FILLER = Buffer.alloc(2048, 0xee);

/** Checks whether a range still has only the byte 0xee. */
function isFiller(bytes: Uint8Array, start: number, end: number): boolean {
  return FILLER.compare(bytes, start, end, 0, end - start) === 0;
}

test('the switch stays within its buffers for 100,000 mutated frames', (t) => {
  const random = makeRandom(0x5eed);
  const world = new World();
  const { vswitch, bytes, start, scratch } = world;
  const inputs = Object.values(CASES);
  const servedPorts = new Set(Object.values(world.ports));
  const seen = new Set<string>();
  const guard = 64;
  for (let number = 0; number < 100_000; number++) {
    const input = inputs[random(inputs.length)]!;
    const { length: whole } = input.bytes;
    bytes.fill(0xee, 0, start + whole + guard);
    bytes.set(input.bytes, start);
    for (let edits = random(4); edits > 0; edits--) bytes[start + random(whole)] = random(256);
    const length = random(5) === 0 ? random(whole + 1) : whole;
    const behind = bytes.slice(start + length, start + whole + guard);
    const decision = decideOnce(world, input.from, length, NOW_MS + number);
    seen.add(decision.action === 'back' ? decision.answer : decision.action);
    const untouched =
      Buffer.compare(behind, bytes.subarray(start + length, start + whole + guard)) === 0 &&
      isFiller(bytes, 0, scratch) &&
      isFiller(bytes, scratch + SCRATCH_BYTES, start);
    if (!untouched) t.fail(`Frame ${number}: written outside of frame and scratch`);
    if (!isSane(decision)) t.fail(`Frame ${number}: ${JSON.stringify(decision)}`);
  }
  function isSane(decision: Decision): boolean {
    const { action, port, drop, answer, answerStart, answerBytes } = decision;
    if (action === 'port') return port !== undefined && servedPorts.has(port);
    if (action === 'drop') return DROP_REASONS[drop] !== undefined;
    if (action === 'vtep') return decision.peer?.address === VTEP && decision.vni === BLUE;
    if (answer === 'reset') return answerStart === scratch && [54, 74].includes(answerBytes);
    if (answer === 'nd') return answerStart === scratch && answerBytes === SCRATCH_BYTES;
    return answerStart === start && answerBytes <= vswitch.packet.length;
  }
  t.same(
    [...seen].sort(),
    ['arp', 'drop', 'echo', 'nd', 'port', 'reset', 'vtep'],
    'every outcome occurred',
  );
  t.end();
});

test('software GRO stays within its buffers for 100,000 mutated batches of datagrams', (t) => {
  const random = makeRandom(0xc0a1);
  const { arena, checksum } = makePacketMemory();
  const coalescer = new Coalescer(arena, checksum);
  const guard = 64;
  const superframe = ethernetFrame({
    from: CLIENT,
    to: BOB,
    payload: randomBytes(70, 9),
    tcpOptions: Uint8Array.of(1, 1, 1, 1),
  });
  const run = Buffer.concat(slowSegments(superframe, 20).map((one) => vxlanDatagram(BLUE, one)));
  const stride = 8 + 58 + 20;
  const at = arena.allocate(2 * guard + run.length) + guard;
  const seen = new Map<number, number>();
  for (let number = 0; number < 100_000; number++) {
    arena.bytes.fill(0xee, at - guard, at + run.length + guard);
    arena.bytes.set(run, at);
    for (let edits = random(3); edits > 0; edits--) {
      arena.bytes[at + random(run.length)] = random(256);
    }
    const end = at + (random(3) === 0 ? 1 + random(run.length) : run.length);
    const step = random(8) === 0 ? 1 + random(stride * 2) : stride;
    const before = arena.bytes.slice(at - guard, at + run.length + guard);
    coalescer.join(at, step, end);
    const { segments, headerBytes, gsoBytes, payloadBytes, iovecs } = coalescer;
    seen.set(segments, (seen.get(segments) ?? 0) + 1);
    // Only the headers of the first datagram may change, and only if segments were coalesced.
    const after = arena.bytes.subarray(at - guard, at + run.length + guard);
    if (segments > 1) before.set(after.subarray(guard + 8, guard + 8 + headerBytes), guard + 8);
    if (Buffer.compare(before, after) !== 0) t.fail(`Run ${number}: bytes changed`);
    let joined = gsoBytes;
    for (let index = 1; index < segments; index++) {
      const vector = iovecs + index * 16;
      const source = Number(arena.view.getBigUint64(vector, true) - BigInt(arena.base));
      const length = arena.view.getUint32(vector + 8, true);
      if (source < at || source + length > end) t.fail(`Run ${number}: an iovec leads outside`);
      joined += length;
    }
    if (segments > 1 && joined !== payloadBytes) t.fail(`Run ${number}: payload is missing`);
  }
  t.same([...seen.keys()].sort(), [1, 2, 3, 4], 'runs of every length');
  t.end();
});

test('the VXLAN send path stays within its buffers for 20,000 mutated GSO superframes', (t) => {
  const random = makeRandom(0xe6e5);
  const { arena, counters, underlay, egress, peer } = makeHost(t);
  const inputs = [
    { from: CLIENT, to: BOB, payload: randomBytes(900, 3), partial: true },
    {
      from: CLIENT,
      to: BOB,
      payload: randomBytes(900, 4),
      partial: true,
      ipOptions: 10,
      tcpOptions: new Uint8Array(40).fill(1),
    },
    { from: CLIENT, to: BOB, payload: randomBytes(900, 5), partial: true, protocol: PROTO_UDP },
  ].map(ethernetFrame);
  const guard = 64;
  const at = arena.allocate(2048) + 2 * guard;
  const packet = new Packet();
  const offload = new Offload();
  let mtuReports = 0;
  for (let number = 0; number < 20_000; number++) {
    const input = inputs[random(inputs.length)]!;
    arena.bytes.fill(0xee, at - guard, at + input.length + guard);
    arena.bytes.set(input, at);
    for (let edits = random(3); edits > 0; edits--) arena.bytes[at + random(80)] = random(256);
    if (parseFrame(arena.view, at, input.length, packet) !== 'none') continue;
    offload.gsoType = [0, GSO_TCPV4, GSO_UDP_L4, random(256)][random(4)] ?? 0;
    offload.gsoBytes = random(20) === 0 ? random(0x1_0000) : 100 + random(900);
    offload.needsChecksum = random(2) === 0;
    offload.checksumStart = random(20) === 0 ? random(0x1_0000) : 34;
    offload.checksumOffset = random(20) === 0 ? random(0x1_0000) : 16;
    peer.setPathMtu(random(2) === 0 ? 700 : 65_535);
    mtuReports += egress.send(packet, offload, BLUE, peer) === 0 ? 0 : 1;
    egress.flush();
    while (underlay.receiver.receive() >= 0);
    const end = at + input.length;
    if (!isFiller(arena.bytes, at - guard, at - 8) || !isFiller(arena.bytes, end, end + guard)) {
      t.fail(`Frame ${number}: written outside of frame and VXLAN header`);
    }
  }
  const { 'bad-offload': refused, 'send-failed': failed } = counters.drops();
  t.ok(refused > 1_000, `${refused} offloads refused`);
  t.ok(counters.traffic()['underlay-datagrams-out'] > 10_000);
  t.ok(failed < 1_000, `${failed} sends failed`);
  t.ok(mtuReports > 10, `${mtuReports} sends returned an MTU to report`);
  t.end();
});
