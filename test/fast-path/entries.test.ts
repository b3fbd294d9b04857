// FAST_PATH_MODEL_RUNS sets the number of generated sequences.

import { deepEqual, equal, ok } from 'node:assert/strict';
import fc from 'fast-check';
import { test } from 'tap';
import { NO_CONNECTION } from '../../src/connections/connection-table.ts';
import { protocolOf, scopeOf } from '../../src/connections/flow-key.ts';
import { parseIpv4 } from '../../src/core/net/address.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../src/core/net/packet.ts';
import { makeCaptureRing } from '../../src/dataplane/capture/capture-ring.ts';
import type { TableCommand } from '../../src/dataplane/tables.ts';
import { LAYOUT } from '../../src/fast-path/bytecode.ts';
import {
  Entry,
  type EntrySide,
  hashOf,
  TO_HOST,
  TO_TASK,
  TO_VTEP,
} from '../../src/fast-path/entry.ts';
import { EntryTable } from '../../src/fast-path/entry-table.ts';
import { HOST_SCOPE } from '../../src/routing-mesh/verdict.ts';
import { ethernetFrame } from '../dataplane/frames.ts';
import { refusing } from '../dataplane/test-tracking.ts';
import { BLUE, namesOf, RED, toIpv6, VIPS } from '../dataplane/world.ts';
import { endpointText } from '../routing-mesh/packets.ts';
import { readMac } from '../support/samples/macs.ts';
import {
  addPort,
  addVtep,
  cluster,
  countHits,
  deliveryText,
  PORT_NAMES,
  PORTS,
  type PortName,
  type Side,
  scopeOfVip,
  setNetwork,
  setService,
  TestThread,
  VTEPS,
} from './thread.ts';
import {
  allKinds,
  confirm,
  establish,
  type FlowKind,
  frameOf,
  kindText,
  replyTo,
  request,
  STALE_MAC,
  warmUp,
} from './traffic.ts';

const RUNS = Number(process.env.FAST_PATH_MODEL_RUNS ?? 100);
const { peer: PEER, third: THIRD } = VTEPS[4];
const RING = makeCaptureRing(1 << 17);
const memory = new Uint8Array(ENTRY_TABLE_BYTES);
const table = new EntryTable(memory);

function start(): TestThread {
  table.clear();
  return new TestThread(table).apply(cluster(4));
}

function kindOf(route: string, protocol: FlowKind['protocol'] = 'tcp'): FlowKind {
  return { route, protocol, family: 4, underlay: 4 };
}

function slots(): number[] {
  const used: number[] = [];
  for (let slot = table.next(0); slot !== NO_CONNECTION; slot = table.next(slot + 1))
    used.push(slot);
  return used;
}

function sideOf({ ifindex, vtep, key }: EntrySide): Side {
  const name = PORT_NAMES.find((one) => PORTS[one] === ifindex);
  return name ?? { vtep: vtep.toIp(), vni: scopeOf(key.owner) };
}

function frameOn({ key, macs }: EntrySide, icmpType: number): Uint8Array {
  return ethernetFrame({
    from: endpointText(key.source.toIp(), key.ports >>> 16),
    to: endpointText(key.destination.toIp(), key.ports & 0xffff),
    toMac: readMac(macs, 0),
    fromMac: readMac(macs, 6),
    protocol: protocolOf(key.owner),
    icmpType,
  });
}

/** Lists the flows without their times. */
function flowsOf({ mesh, nowMs }: TestThread): string {
  return JSON.stringify(flowsOf(mesh, nowMs), (key, value) => (key.endsWith('Ms') ? 0 : value));
}

/**
 * Checks that the switch would do what an entry does, without a change of a flow.
 *
 * @param oracle - Thread without a fast path that has got the same commands.
 */
function checkEntry(entry: Entry, thread: TestThread, oracle: TestThread): void {
  const { from, to, icmpType, target } = entry;
  oracle.flowMemory.set(thread.flowMemory);
  oracle.nowMs = thread.nowMs;
  const before = flowsOf(oracle);
  const receiver = sideOf(to);
  equal(
    deliveryText({ to: receiver, frame: frameOn(to, icmpType) }),
    deliveryText(oracle.send(sideOf(from), frameOn(from, icmpType))),
  );
  equal(flowsOf(oracle), before, 'the packet changes no flow');
  for (const { key, ifindex } of [from, to]) {
    const scope = scopeOf(key.owner);
    ok(!oracle.hooks.covers(scope), 'no capture runs');
    ok(
      scope === HOST_SCOPE || oracle.decide.networks.get(scope)?.hasFastPath,
      'the network allows',
    );
    if (ifindex !== 0)
      equal(oracle.tables.port(ifindex)?.ifindex, ifindex, 'the port has a program');
  }
  if (typeof receiver === 'string') {
    equal(target, receiver === 'host' ? TO_HOST : TO_TASK);
    return;
  }
  const peer = oracle.peers.find(AddressWords.of(receiver.vtep));
  ok(entry.vtepPort !== 0);
  deepEqual(
    [target, entry.vtepPort, entry.mtuBytes],
    [TO_VTEP, peer?.fastPathPort, peer?.innerMtuBytes],
  );
}

type Batch = readonly TableCommand[];

const PEERS = [PEER, THIRD];
const TASKS = ['alice', 'bob', 'remote'] as const;
/** VIPs of the tests, and two tasks' addresses that a service may reuse. */
const ANY_VIPS = [VIPS.bob, VIPS.remote, VIPS.publishedRemote, '240.0.1.12', '240.0.1.13'];

function removePort(name: PortName): TableCommand {
  return { kind: 'removePort', id: PORTS[name] };
}

/** Changes of the tables, grouped by their subject. */
const CHANGES: readonly (readonly Batch[])[] = [
  [
    ...[{}, { encrypted: true }, { fastPath: false as const }, { hostReach: false }].map((one) => [
      setNetwork(one),
    ]),
    [removePort('alice'), removePort('bob'), { kind: 'removeNetwork', vni: BLUE }, setNetwork()],
  ],
  PORT_NAMES.flatMap((name) => [
    [removePort(name)],
    ...[{}, { mac: STALE_MAC }, { ifindex: 0 }].map((one) => [
      removePort(name),
      addPort(name, one),
    ]),
  ]),
  TASKS.map(namesOf).flatMap((names) =>
    PEERS.flatMap((vtep): Batch[] => [
      [{ kind: 'removeEndpoint', vni: BLUE, address: names.address, vtep }],
      ...[names.mac, STALE_MAC, namesOf('alice').mac].map(
        (mac): Batch => [{ kind: 'setEndpoint', vni: BLUE, ...names, mac, vtep }],
      ),
    ]),
  ),
  PEERS.flatMap((address): Batch[] => [
    addVtep(address),
    [{ kind: 'removeVtep', address }],
    [{ kind: 'setVtep', address, port: 8472 }],
    ...[0, 5000].map((port): Batch => [{ kind: 'setFastPathPort', address, port }]),
    ...[1280, 9000].map((mtuBytes): Batch => [{ kind: 'setPathMtu', address, mtuBytes }]),
  ]),
  ANY_VIPS.flatMap((text): Batch[] => [
    setService(text, []),
    setService(text, ['remote'], 'draining'),
    ...TASKS.map((name) => setService(text, [name])),
    [parseIpv4(text), toIpv6(parseIpv4(text))].map((vip) => ({
      kind: 'removeService',
      scope: scopeOfVip(text),
      vip,
    })),
  ]),
  [[capture(BLUE)], [capture(HOST_SCOPE)], [{ kind: 'clearCapture', id: 1 }]],
];
const commands = fc.oneof(...CHANGES.map((batches) => fc.constantFrom(...batches)));

function capture(scope: number): TableCommand {
  return { kind: 'setCapture', id: 1, filter: { scopes: [scope], snaplen: 64 }, rings: [RING] };
}

/** Generates steps whose flows share a protocol, a family and two ports, so that flows collide. */
function stepsOf({ protocol, family }: FlowKind) {
  const kinds = allKinds(4).filter((one) => one.protocol === protocol && one.family === family);
  const flow = {
    kind: fc.constantFrom(...kinds),
    port: fc.constantFrom<number>(40_000, 40_000, 40_001),
  };
  const flags = fc.constantFrom(TCP_ACK, TCP_SYN, TCP_SYN | TCP_ACK, TCP_FIN | TCP_ACK, TCP_RST);
  const step = fc.oneof(
    { weight: 5, arbitrary: fc.record({ talk: fc.record(flow) }) },
    {
      weight: 3,
      arbitrary: fc.record({ packet: fc.record({ ...flow, flags, isReply: fc.boolean() }) }),
    },
    { weight: 3, arbitrary: fc.record({ commands }) },
    fc.record({ hitEvery: fc.integer({ min: 1, max: 3 }) }),
    fc.record({ waitMs: fc.constantFrom(1_000, 20_000, 31_000, 130_000, 200_000) }),
  );
  return fc.array(step, { minLength: 1, maxLength: 40, size: 'max' });
}

type Step = ReturnType<typeof stepsOf> extends fc.Arbitrary<(infer One)[]> ? One : never;

/** Node under test, with the oracle and the number of packets that its entries have forwarded. */
class Model {
  readonly thread: TestThread;
  readonly oracle: TestThread;
  hits = 0;
  /** Direction of the replies, by the flow's route and port. */
  readonly #replies = new Map<string, ReturnType<typeof replyTo>>();

  /** @param capacity - Size of the flow table. A small table evicts flows. */
  constructor(capacity: number) {
    table.clear();
    this.thread = new TestThread(table, { capacity }).apply(cluster(4));
    this.oracle = new TestThread(table, { capacity, hasFastPath: false }).apply(cluster(4));
  }

  /** Checks all entries, and returns their number. */
  check(): number {
    const entry = new Entry();
    const used = slots();
    for (const slot of used) {
      table.read(slot, entry);
      checkEntry(entry, this.thread, this.oracle);
    }
    return used.length;
  }

  take(step: Step): void {
    const { thread } = this;
    if ('commands' in step) for (const one of [thread, this.oracle]) one.apply(step.commands);
    else if ('waitMs' in step) thread.wait(step.waitMs);
    else if ('hitEvery' in step) {
      for (const slot of slots().filter((one) => one % step.hitEvery === 0)) {
        countHits(memory, slot, 1, 100);
        this.hits += 1;
      }
      thread.wait(0);
    } else if ('talk' in step) {
      const { kind, port } = step.talk;
      confirm(thread, request(kind, port));
      const delivery = warmUp(thread, request(kind, port));
      if (delivery === undefined) return;
      this.#replies.set(kind.route + port, replyTo(delivery));
      warmUp(thread, replyTo(delivery));
    } else {
      const { kind, port, flags, isReply } = step.packet;
      const direction = (isReply && this.#replies.get(kind.route + port)) || request(kind, port);
      thread.send(direction.sender, frameOf(direction, { tcpFlags: flags }));
    }
  }
}

test('no entry of any route contradicts the switch after any single change', (t) => {
  const kinds = allKinds(4).filter(({ protocol, family }) => protocol === 'tcp' && family === 4);
  const failures: string[] = [];
  for (const batch of CHANGES.flat()) {
    const model = new Model(256);
    for (const [index, kind] of kinds.entries()) model.take({ talk: { kind, port: 1 + index } });
    equal(table.size, 2 * kinds.length);
    model.take({ commands: batch });
    try {
      model.check();
    } catch (error) {
      failures.push(`${JSON.stringify(batch)}: ${error}`);
    }
  }
  t.strictSame(failures, []);
  t.end();
});

test('no entry contradicts the switch after any sequence of packets and commands', (t) => {
  let checked = 0;
  const steps = fc.constantFrom(...allKinds(4)).chain(stepsOf);
  const property = fc.property(steps, fc.constantFrom(8, 64), (sequence, capacity) => {
    const model = new Model(capacity);
    for (const step of sequence) {
      model.take(step);
      checked += model.check();
    }
    equal(model.thread.counters.traffic()['fast-path-packets'], model.hits);
  });
  fc.assert(property, { numRuns: RUNS });
  t.ok(checked > 10 * RUNS, `checked ${checked} entries`);
  t.end();
});

test('a change keeps the entries of unrelated flows', (t) => {
  const thread = start();
  establish(thread, kindOf('VIP of remote task'));
  establish(thread, kindOf('published remote task'));
  const before = slots();
  t.equal(before.length, 4);
  const stranger = { address: parseIpv4('240.0.1.77'), mac: STALE_MAC };
  thread.apply([
    { kind: 'removePort', id: PORTS.bob },
    { kind: 'setEndpoint', vni: BLUE, ...stranger, vtep: PEER },
    { kind: 'removeVtep', address: THIRD },
    { kind: 'setPathMtu', address: PEER, mtuBytes: 1400 },
    ...addVtep(PEER),
    ...setService(VIPS.remote, ['remote', 'bob']),
    ...setService(VIPS.bob, []),
    capture(RED),
  ]);
  t.strictSame(slots(), before);
  t.end();
});

test('a draining backend keeps its entries until it leaves the service', (t) => {
  const thread = start();
  const kind = kindOf('VIP of remote task');
  const [forward] = establish(thread, kind);
  const toBackend = () => table.list(thread.nowMs).filter((one) => one.destinationPort === 80);
  thread.apply(setService(VIPS.remote, ['remote'], 'draining'));
  t.equal(toBackend().length, 1);
  thread.apply(setService(VIPS.remote, []));
  t.equal(toBackend().length, 0);
  thread.send(forward.sender, frameOf(forward));
  t.strictSame([thread.decide.decision.action, thread.decide.decision.answer], ['back', 'reset']);
  t.end();
});

test('a FIN or a reset from either side removes the entries of both directions', (t) => {
  const kept: string[] = [];
  for (const kind of allKinds(4).filter(({ protocol }) => protocol === 'tcp')) {
    for (const tcpFlags of [TCP_FIN | TCP_ACK, TCP_RST]) {
      for (const side of [0, 1] as const) {
        const thread = start();
        const direction = establish(thread, kind)[side];
        const before = table.size;
        thread.send(direction.sender, frameOf(direction, { tcpFlags }));
        if (before !== 2 || table.size !== 0) kept.push(`${kind.route} ${tcpFlags} ${side}`);
      }
    }
  }
  t.strictSame(kept, []);
  t.end();
});

test('a running ping gets no entry with NAT when its destination becomes a VIP', (t) => {
  const thread = start();
  const [ping] = establish(thread, kindOf('host to remote task', 'ping'));
  thread.apply([
    { kind: 'removeEndpoint', vni: BLUE, address: namesOf('remote').address, vtep: PEER },
    ...setService('240.0.1.13', ['alice']),
  ]);
  warmUp(thread, ping);
  t.strictSame([thread.decide.decision.action, thread.decide.decision.answer], ['back', 'echo']);
  t.equal(table.size, 0);
  t.end();
});

test('a half-open or closed connection gets no entry', (t) => {
  const thread = start();
  const forward = request(kindOf('VIP of local task'));
  warmUp(thread, { ...forward, spec: { ...forward.spec, tcpFlags: TCP_SYN } });
  t.equal(table.size, 0);
  thread.send(forward.sender, frameOf(forward, { tcpFlags: TCP_RST }));
  warmUp(thread, forward);
  t.equal(table.size, 0);
  t.end();
});

test('traffic in one direction keeps a flow from expiring', (t) => {
  const expired: string[] = [];
  const routes = ['VIP of remote task', 'client through peer', 'host to local task'];
  for (const kind of allKinds(4).filter(
    (one) => routes.includes(one.route) && one.protocol !== 'tcp',
  )) {
    for (const side of [0, 1]) {
      const thread = start();
      establish(thread, kind);
      const slot = slots()[side] ?? NO_CONNECTION;
      const flows = flowsOf(thread);
      for (let seconds = 0; seconds < 400; seconds += 20) {
        countHits(memory, slot, 1, 100);
        thread.wait(20_000);
      }
      const isKept = flowsOf(thread) === flows && slots().join() === `${slot}`;
      thread.wait(181_000);
      if (!isKept || flowsOf(thread) !== '[]' || table.size > 0) expired.push(JSON.stringify(kind));
    }
  }
  t.strictSame(expired, []);
  t.end();
});

test('traffic is counted once, also if its entry is removed before the sweep', (t) => {
  const thread = start();
  warmUp(thread, request(kindOf('task to remote task')));
  const [slot = NO_CONNECTION] = slots();
  countHits(memory, slot, 2, 3_000);
  thread.wait(1_000);
  thread.wait(1_000);
  countHits(memory, slot, 1, 2 ** 32);
  thread.apply([{ kind: 'removeVtep', address: PEER }]).wait(1_000);
  const bytes = 3_000 + 2 ** 32;
  t.strictSame(
    Object.fromEntries(Object.entries(thread.counters.traffic()).filter(([, count]) => count > 0)),
    {
      'fast-path-packets': 3,
      'fast-path-bytes': bytes,
      'port-frames-in': 3,
      'port-bytes-in': bytes,
      'underlay-datagrams-out': 3,
      'underlay-bytes-out': bytes + 3 * 8,
    },
  );
  t.end();
});

test('a full set replaces only an idle entry', (t) => {
  const thread = start();
  const kind = kindOf('task to local task');
  const first = request(kind, 1);
  thread.send(first.sender, frameOf(first));
  const { key } = thread.mesh;
  const setOf = (sourcePort: number): number => {
    key.ports = (sourcePort << 16) | 80;
    return hashOf(key) >>> (32 - LAYOUT.setBits);
  };
  const sets = Map.groupBy(new Uint16Array(65_535).keys(), (index) => setOf(index + 1));
  const indexes = [...sets.values()].find((one) => one.length > LAYOUT.ways) ?? [];
  const [late = 0, idle = 0, ...busy] = indexes.slice(0, LAYOUT.ways + 1).map((index) => index + 1);
  const sourcePorts = () => new Set(table.list(thread.nowMs).map((one) => one.sourcePort));
  for (const port of [...busy, idle, late]) warmUp(thread, request(kind, port));
  t.strictSame(sourcePorts(), new Set([...busy, idle]));
  t.ok(thread.counters.traffic()['fast-path-full'] > 0);
  thread.wait(3_000);
  for (const slot of slots().slice(0, -1)) countHits(memory, slot, 1, 100);
  warmUp(thread, request(kind, late));
  t.strictSame(sourcePorts(), new Set([...busy, late]));
  t.end();
});

test('the next agent keeps the flows that the entries served, and counts only new traffic', (t) => {
  const old = start();
  const [forward] = establish(old, kindOf('second VIP of local task', 'udp'));
  const delivery = deliveryText(old.send(forward.sender, frameOf(forward)));
  for (const slot of slots()) countHits(memory, slot, 5, 500);
  old.wait(1_000);
  for (const slot of slots()) countHits(memory, slot, 1, 100);
  const next = new TestThread(table, { flowMemory: old.flowMemory });
  next.nowMs = old.nowMs;
  next.nowMs += 600_000;
  next.entries.sweep(next.nowMs);
  sweep(next.mesh, next.nowMs);
  next.entries.removeOutdated();
  t.equal(table.size, 0);
  t.equal(next.counters.traffic()['fast-path-packets'], 2);
  next.apply(cluster(4));
  t.equal(deliveryText(warmUp(next, forward)), delivery, 'the flow keeps its changed source port');
  t.equal(table.size, 1);
  t.end();
});

test("an entry's traffic counts for its connection, also just before a reset", (t) => {
  for (const kind of allKinds(4).filter(({ route }) => route.includes('local task'))) {
    const thread = start();
    const [forward] = establish(thread, kind);
    const bytes = (): number[] => {
      const [line = ''] = thread.tracking.open(thread.nowMs).slice(-1);
      return (/(\d+)\/(\d+)$/.exec(line) ?? []).slice(1).map(Number);
    };
    const before = bytes();
    if (before.length === 0) continue; // The client is on another node.
    for (const slot of slots()) countHits(memory, slot, 5, 5_000);
    thread.wait(1_000);
    t.strictSame(
      bytes(),
      before.map((count) => count + 5_000),
      kindText(kind),
    );
    if (kind.protocol !== 'tcp') continue;
    for (const slot of slots()) countHits(memory, slot, 1, 70_000);
    thread.send(forward.sender, frameOf(forward, { tcpFlags: TCP_RST }));
    const serverBytes = (before[1] ?? 0) + 75_000;
    t.match(thread.tracking.events().at(-1), {
      end: 'client-reset',
      serverBytes,
      usedFastPath: true,
    });
  }
  t.end();
});

test('a new rule removes the entries of the flows that it forbids, and no others', (t) => {
  for (const kind of allKinds(4)) {
    const thread = start();
    const [forward] = establish(thread, kind);
    const entries = table.size;
    thread.tracking.setRules(
      refusing(7, () => false),
      thread.nowMs,
    );
    const kept = table.size;
    thread.tracking.setRules(refusing(7), thread.nowMs);
    const left = table.size;
    t.strictSame(
      [kept, left, warmUp(thread, forward), table.size],
      [entries, 0, undefined, 0],
      kindText(kind),
    );
  }
  t.end();
});
