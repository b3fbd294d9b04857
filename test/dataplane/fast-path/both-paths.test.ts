// Sends the same TCP segments through the BPF programs with an agent for the misses, and through an
// agent without a fast path. FAST_PATH_RUNS sets the number of generated sequences per kind of flow.

import { deepEqual } from 'node:assert/strict';
import * as fc from 'fast-check';
import { test } from 'tap';
import { AddressWords } from '../../../src/core/net/address-words.ts';
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../../src/core/net/packet.ts';
import type { TableCommand } from '../../../src/dataplane/tables.ts';
import { STATUS } from '../../../src/routing-mesh/connections/connection-records.ts';
import { USED_FAST_PATH } from '../../../src/routing-mesh/connections/connection-status.ts';
import { NO_CONNECTION } from '../../../src/routing-mesh/connections/connection-table.ts';
import { FlowEvent, NO_CONNECT_TIME } from '../../../src/routing-mesh/connections/flow-event.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { SEED } from '../../support/seed.ts';
import { parsedAt } from '../frames.ts';
import { refusing } from '../test-tracking.ts';
import { BLUE, FAMILIES, namesOf, toIpv6, VIPS } from '../world.ts';
import { NodeUnderTest } from './node-under-test.ts';
import {
  aliceAsProxy,
  cluster,
  type Delivery,
  deliveryText,
  OTHER_VIP,
  PROXY_VIPS,
  setService,
  TestThread,
  VTEPS,
} from './thread.ts';
import {
  allKinds,
  type Direction,
  type FlowKind,
  frameOf,
  kindText,
  mssOption,
  proxyKinds,
  replyTo,
  request,
} from './traffic.ts';
import { Wiring } from './wiring.ts';

const RUNS = Number(process.env.FAST_PATH_RUNS ?? 8);
const KINDS = [...FAMILIES.flatMap(allKinds), ...proxyKinds(4)].filter(
  ({ protocol }) => protocol === 'tcp',
);
const ALL_VIPS = [
  VIPS.bob,
  OTHER_VIP,
  VIPS.publishedBob,
  VIPS.remote,
  VIPS.publishedRemote,
  ...Object.values(PROXY_VIPS),
];
const BACKENDS = (['alice', 'bob', 'remote'] as const).flatMap((name) => {
  const { address } = namesOf(name);
  return [address, toIpv6(address)].map((one) => AddressWords.of(one));
});
const FIN = TCP_FIN | TCP_ACK;
const fitting = { tcpOptions: mssOption(1_200) };
const client = { isReply: false, sequence: 101, acknowledgment: 501 };
const server = { isReply: true, sequence: 501, acknowledgment: 101 };
const syn = { ...client, ...fitting, tcpFlags: TCP_SYN, sequence: 100, acknowledgment: 0 };
const synAck = { ...server, ...fitting, tcpFlags: TCP_SYN | TCP_ACK, sequence: 500 };
const payload = new Uint8Array(100);

const SEGMENTS = {
  syn,
  'large syn': { ...syn, tcpOptions: mssOption(8_960) },
  'server syn': { ...synAck, tcpFlags: TCP_SYN },
  'syn-ack': synAck,
  'large syn-ack': { ...synAck, tcpOptions: mssOption(8_960) },
  'bare syn-ack': { ...server, tcpFlags: TCP_SYN | TCP_ACK, sequence: 500 },
  'other syn-ack': { ...synAck, sequence: 900_000 },
  'client syn-ack': { ...client, ...fitting, tcpFlags: TCP_SYN | TCP_ACK },
  refusal: { ...server, tcpFlags: TCP_RST | TCP_ACK, sequence: 0 },
  ack: client,
  'other ack': { ...client, acknowledgment: 900_001 },
  request: { ...client, payload },
  response: { ...server, payload },
  'client fin': { ...client, tcpFlags: FIN },
  'server fin': { ...server, tcpFlags: FIN },
  'forged fin': { ...client, tcpFlags: FIN, sequence: 7, acknowledgment: 7 },
  'client reset': { ...client, tcpFlags: TCP_RST },
  'client abort': { ...client, tcpFlags: TCP_RST | TCP_ACK },
  'server reset': { ...server, tcpFlags: TCP_RST },
  'fin with reset': { ...server, tcpFlags: FIN | TCP_RST },
};
type Segment = keyof typeof SEGMENTS;

const HANDSHAKE: readonly Segment[] = ['syn', 'syn-ack', 'ack'];
const SHORT: readonly Segment[] = [...HANDSHAKE, 'request', 'response', 'server fin', 'client fin'];

const CHANGES = {
  'two backends': ALL_VIPS.flatMap((vip) => setService(vip, ['bob', 'remote'])),
  'local backend': ALL_VIPS.flatMap((vip) => setService(vip, ['bob'])),
  'remote backend': ALL_VIPS.flatMap((vip) => setService(vip, ['remote'])),
  draining: ALL_VIPS.flatMap((vip) => setService(vip, ['bob', 'remote'], 'draining')),
  'least connections': ALL_VIPS.flatMap((vip) =>
    setService(vip, ['bob', 'remote'], 'active', 'least-connections'),
  ),
  'no backend': ALL_VIPS.flatMap((vip) => setService(vip, [])),
  'smaller MTU': FAMILIES.map((family) => ({
    kind: 'setPathMtu',
    address: VTEPS[family].peer,
    mtuBytes: 1_280,
  })),
} satisfies Record<string, TableCommand[]>;

type Step =
  /** Segments of one flow. `isLate` makes an earlier backend send the replies. */
  | { segments: readonly Segment[]; flow: number; isLate?: boolean }
  | { change: keyof typeof CHANGES }
  | { forbids: boolean }
  /** A wait of 0 only collects the news. Between waits, they are late. */
  | { waitMs: number };

const segment = fc.constantFrom(...(Object.keys(SEGMENTS) as Segment[]));
const segments = fc.oneof(
  fc.array(segment, { minLength: 1, maxLength: 4 }),
  fc.array(segment, { maxLength: 3 }).map((rest): Segment[] => ['syn', ...rest]),
  fc.array(segment, { maxLength: 3 }).map((rest): Segment[] => ['syn', 'syn-ack', ...rest]),
  fc.array(segment, { maxLength: 4 }).map((rest) => [...HANDSHAKE, ...rest]),
  fc.constantFrom<readonly Segment[]>(
    SHORT,
    ['syn', 'refusal', 'syn-ack', 'ack'],
    ['request', 'response'],
    ['client fin', 'response', 'server fin', 'ack'],
    ['client fin', 'server fin', 'ack', 'response'],
    ['client fin', 'client reset', 'server fin'],
  ),
);
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 12,
    arbitrary: fc.record({
      segments,
      flow: fc.constantFrom(0, 0, 1),
      isLate: fc.constantFrom(false, false, false, true),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      change: fc.constantFrom(...(Object.keys(CHANGES) as (keyof typeof CHANGES)[])),
    }),
  },
  fc.record({ forbids: fc.constantFrom(false, false, true) }),
  {
    weight: 5,
    arbitrary: fc.record({ waitMs: fc.constantFrom(0, 1_000, 1_000, 11_000, 61_000, 121_000) }),
  },
);

/** One of the two nodes, with all that can be observed of it. */
class Run {
  readonly node: NodeUnderTest;
  readonly frames: string[] = [];
  /** Events by connection. Late news can change only the order between connections. */
  readonly events: Record<string, string[]> = {};
  readonly states: unknown[] = [];
  readonly #flows: readonly Direction[];
  /** Directions of each flow's replies, by the latest receivers of its segments. */
  readonly #replies: Direction[][];

  constructor(wiring: Wiring, kinds: readonly FlowKind[], hasFastPath: boolean) {
    const thread = new TestThread(wiring.table, { hasFastPath, isComplete: true });
    thread.apply(cluster(kinds[0]?.underlay ?? 4));
    const route = kinds[0]?.route ?? '';
    if (route.startsWith('proxy')) thread.apply(aliceAsProxy(route.includes('across')));
    this.node = new NodeUnderTest(thread, hasFastPath ? wiring : undefined);
    this.#flows = kinds.map((kind) => request(kind));
    this.#replies = kinds.map(() => []);
  }

  take(steps: readonly Step[]): this {
    const { thread } = this.node;
    for (const one of [...steps, { waitMs: 0 }]) {
      if ('change' in one) thread.apply(CHANGES[one.change]);
      else if ('forbids' in one) {
        thread.tracking.setRules(
          refusing(7, () => one.forbids),
          thread.nowMs,
        );
      } else if ('waitMs' in one) this.#wait(one.waitMs);
      else for (const name of one.segments) this.#send(name, one.flow, one.isLate === true);
      this.frames.push(...thread.tracking.sent.splice(0));
      this.#takeEvents();
    }
    return this;
  }

  #send(name: Segment, flow: number, isLate: boolean): void {
    const { isReply, ...changes } = SEGMENTS[name];
    const replies = this.#replies[flow] ?? [];
    const direction = isReply ? (replies[isLate ? 1 : 0] ?? replies[0]) : this.#flows[flow];
    if (direction === undefined) return;
    const deliveries = this.node.send(direction.sender, frameOf(direction, changes));
    this.frames.push(`${name}: ${deliveries.map(deliveryText)}`);
    for (const reply of deliveries.filter(isToServer).map(replyTo)) {
      if (JSON.stringify(reply) !== JSON.stringify(replies[0])) replies.unshift(reply);
    }
  }

  #wait(ms: number): void {
    const { thread } = this.node;
    // The programs stamp their notes with the real time, so no note may wait while the clock jumps.
    if (ms > 0) thread.wait(0);
    if (ms > 0) thread.wait(ms);
    else thread.entries?.sweep(thread.nowMs);
    const { table } = thread.mesh;
    const records: string[] = [];
    const flow = new FlowEvent();
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      table.records.readEvent(slot, flow);
      const status = (table.records.get(slot, STATUS) & ~USED_FAST_PATH).toString(2);
      const { clientPackets, clientBytes, serverPackets, serverBytes } = flow;
      const counts = [clientPackets, clientBytes, serverPackets, serverBytes];
      records.push(`${nameOf(flow)} ${status} ${counts} idle ${table.idleTicks(slot)}`);
    }
    const loads = BACKENDS.map((address) => thread.loads?.of(BLUE, address)).join();
    this.states.push({ records: records.sort(), loads });
  }

  #takeEvents(): void {
    for (const event of this.node.thread.tracking.events()) {
      const { kind, end, refusal, rule, connectUs } = event;
      const timed = connectUs === NO_CONNECT_TIME ? 'untimed' : 'timed';
      const name = nameOf(event);
      this.events[name] = [
        ...(this.events[name] ?? []),
        `${kind} ${end} ${refusal} ${rule} ${timed}`,
      ];
    }
  }
}

function nameOf({ client, clientPort, server, hasVip, vip }: FlowEvent): string {
  return `${client.w3}:${clientPort}>${server.w3}${hasVip ? ` via ${vip.w3}` : ''}`;
}

function isToServer({ frame }: Delivery): boolean {
  return parsedAt(new DataView(frame.buffer), 0, frame.length).destinationPort === 80;
}

/** Compares both paths, and returns the run with the fast path. */
function compare(
  wiring: Wiring,
  kinds: readonly [FlowKind, ...FlowKind[]],
  steps: readonly Step[],
): Run {
  wiring.reset(kinds[0].underlay);
  const slow = new Run(wiring, kinds, false).take(steps);
  const fast = new Run(wiring, kinds, true).take(steps);
  deepEqual({ ...fast, node: undefined }, { ...slow, node: undefined });
  return fast;
}

test('both paths', { skip: !canMakeLab() && 'needs root', timeout: 600_000 }, async (t) => {
  const wiring = await Wiring.create(t);
  const checkShort = (name: string): void => {
    const costly = KINDS.filter((kind) => {
      const { node, events } = compare(
        wiring,
        [kind],
        [{ segments: [...SHORT, 'response'], flow: 0 }],
      );
      const lines = Object.values(events).flat().join();
      const isOrigin = typeof request(kind).sender === 'string';
      const expected = isOrigin ? 'open none none 0 timed,end fin none 0 timed' : '';
      return node.misses !== 1 || lines !== expected;
    });
    t.strictSame(costly.map(kindText), [], name);
  };
  checkShort('a short connection costs the agent one packet');

  await t.test('agree on unusual orders of segments', async (t) => {
    const sequences: Segment[][] = [
      ['syn', 'ack', 'syn-ack'],
      ['syn', 'ack', 'refusal'],
      ['syn', 'response', 'syn-ack'],
      ['syn', 'syn-ack', 'other syn-ack', 'ack'],
      [...HANDSHAKE, 'client fin', 'client reset', 'server fin'],
      [...HANDSHAKE, 'server reset', 'client reset'],
      [...HANDSHAKE, 'client fin', 'fin with reset'],
      [...HANDSHAKE, 'fin with reset', 'client fin'],
      ['client abort', 'client fin', 'server syn', 'syn', 'syn-ack'],
    ];
    const kinds = KINDS.filter(({ family, underlay }) => family === 4 && underlay === 4);
    for (const one of sequences) {
      t.doesNotThrow(() => {
        for (const kind of kinds) compare(wiring, [kind], [{ segments: one, flow: 0 }]);
      }, one.join(', '));
    }
  });

  await t.test("agree that a peer's task opens no flow on the HTTP proxy's network", async (t) => {
    const kindOf = (route: string) =>
      KINDS.filter((one) => one.route.startsWith(route) && one.family === 4 && one.underlay === 4);
    for (const proxy of kindOf('proxy').filter(({ route }) => !route.includes('across'))) {
      const steps: Step[] = [{ segments: HANDSHAKE, flow: 1 }];
      t.same(compare(wiring, [proxy, ...kindOf('remote task to task')], steps).frames[0], 'syn: ');
    }
    t.ok(t.count > 0);
  });

  await t.test('agree on the least connections before the news are collected', async (t) => {
    const [first, ...others] = KINDS.filter(
      ({ route, family, underlay }) => route.includes('VIP of') && family === 4 && underlay === 4,
    );
    if (first === undefined) throw new Error('Expected flows to VIPs');
    for (const closed of [0, 1]) {
      const steps: Step[] = [
        { change: 'least connections' },
        { segments: HANDSHAKE, flow: 0 },
        { segments: HANDSHAKE, flow: 1 },
        { segments: ['server fin', 'client fin'], flow: closed },
        { segments: HANDSHAKE, flow: 2 },
      ];
      t.doesNotThrow(() => compare(wiring, [first, ...others], steps), `flow ${closed} closes`);
    }
  });

  await t.test('agree on generated sequences', { timeout: 600_000 }, async (t) => {
    let hits = 0;
    for (const [index, kind] of KINDS.entries()) {
      const others = KINDS.filter(
        (one) => one.family === kind.family && one.underlay === kind.underlay,
      );
      const steps = fc.array(step, { minLength: 1, maxLength: 14, size: 'max' });
      const property = fc.property(fc.constantFrom(...others), steps, (other, sequence) => {
        const { thread } = compare(wiring, [kind, other], sequence).node;
        hits += thread.counters.traffic()['fast-path-packets'];
      });
      // With the run's seed alone, all kinds would get the same few sequences.
      const seed = (SEED * KINDS.length + index) | 0;
      await t.resolves(fc.assert(property, { numRuns: RUNS, seed }), kindText(kind));
      if (!t.passing()) return;
    }
    t.ok(hits > 2 * RUNS * KINDS.length, `the programs have forwarded ${hits} segments`);
  });

  if (!wiring.programs.hasDirectDelivery) return;
  await wiring.attachBypass();
  checkShort('a short connection that bypasses the VXLAN device costs one packet');
});
