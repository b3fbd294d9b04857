// Forged segments, reused ports and floods, for each kind of mapping.

import { type Test, test } from 'tap';
import { GATEWAY_MAC } from '../../src/core/net/address.ts';
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../src/core/net/packet.ts';
import { STATUS } from '../../src/routing-mesh/connections/connection-records.ts';
import { isOpen } from '../../src/routing-mesh/connections/connection-status.ts';
import { usedSlots } from '../routing-mesh/connections/records.ts';
import { ethernetFrame } from './frames.ts';
import { refusing, TestTracking } from './test-tracking.ts';
import { BLUE, FAMILIES, type Family, frameIn, NOW_MS, namesOf, VIPS, World } from './world.ts';

const CAPACITY = 64;
const PORT = 40_000;
const SYN_ACK = TCP_SYN | TCP_ACK;
const FIN = TCP_FIN | TCP_ACK;
const BOB = '240.0.1.12';
const KINDS = {
  'without a mapping': { sender: 'alice', client: '240.0.1.11', target: BOB, back: 'port alice' },
  'with NAT': { sender: 'alice', client: '240.0.1.11', target: VIPS.bob, back: 'port alice' },
  'of a published port': {
    sender: 'host',
    client: '192.0.2.7',
    target: VIPS.publishedBob,
    back: 'port host',
  },
  'with a return flow': { sender: BLUE, client: '192.0.2.7', target: BOB, back: 'vtep' },
} as const;
type Kind = (typeof KINDS)[keyof typeof KINDS];

/** Clients of bob on a node with a small table, whose rules pass no reply without a record. */
class Clients {
  readonly kind: Kind;
  readonly world = new World(undefined, undefined, undefined, undefined, CAPACITY);
  readonly tracking = new TestTracking(this.world);
  readonly table = this.world.mesh.table;
  nowMs = NOW_MS;
  /** Client's initial sequence number. */
  initial = 100;
  readonly #family: Family;

  constructor(kind: Kind, family: Family) {
    this.kind = kind;
    this.#family = family;
    this.tracking.thread.serve(NOW_MS);
    this.tracking.setRules(
      refusing(7, ({ isGuessed }) => isGuessed),
      NOW_MS,
    );
  }

  /** Sends a client's segment, and returns the decision without the addresses. */
  request(tcpFlags: number, port = PORT): string {
    const { sender, client, target } = this.kind;
    const macs = {
      ...(sender !== 'alice' && { fromMac: sender === 'host' ? namesOf('host').mac : GATEWAY_MAC }),
      ...(target !== BOB && { toMac: GATEWAY_MAC }),
    };
    const numbers = { sequence: this.initial + Number(tcpFlags !== TCP_SYN), acknowledgment: 501 };
    const spec = { from: `${client}:${port}`, to: `${target}:80`, tcpFlags, ...macs, ...numbers };
    return this.#send(sender, spec);
  }

  reply(tcpFlags: number, port = PORT): string {
    const { sender, client } = this.kind;
    const acknowledgment = this.initial + 1;
    const numbers = { sequence: tcpFlags === SYN_ACK ? 500 : 501, acknowledgment };
    const spec = { from: `${BOB}:80`, to: `${client}:${port}`, tcpFlags, ...numbers };
    return this.#send('bob', { ...spec, ...(sender !== 'alice' && { toMac: GATEWAY_MAC }) });
  }

  connect(port = PORT): void {
    this.request(TCP_SYN, port);
    this.reply(SYN_ACK, port);
    this.request(TCP_ACK, port);
  }

  /** Checks whether segments pass in both directions. The server's goes first. */
  passes(port = PORT): boolean {
    return (
      this.reply(TCP_ACK, port) === this.kind.back && this.request(TCP_ACK, port) === 'port bob'
    );
  }

  wait(ms: number): void {
    this.nowMs += ms;
    this.tracking.thread.sweep(this.nowMs);
  }

  /** Start times of the open connections, counted from the start of the test. */
  get open(): number[] {
    const { records } = this.table;
    const slots = usedSlots(this.table).filter((slot) => isOpen(records.get(slot, STATUS)));
    return slots.map((slot) => records.startMs(slot) - NOW_MS);
  }

  /** Checks the events since the last call. The node of a return flow reports none. */
  hasEvents(t: Test, expected: readonly string[]): void {
    const events = this.tracking.events().map(({ kind, end }) => (kind === 'end' ? end : kind));
    t.same(events, this.kind.sender === BLUE ? [] : expected);
  }

  #send(sender: Kind['sender'] | 'bob', spec: Parameters<typeof frameIn>[1]): string {
    const frame = ethernetFrame(frameIn(this.#family, spec));
    return this.world.sendBytes(sender, frame, this.nowMs).replace(/: .*|(?<=^vtep).*/, '');
  }
}

function forEachKind(name: string, body: (t: Test, clients: Clients) => void): void {
  for (const [what, kind] of Object.entries(KINDS)) {
    for (const family of FAMILIES) {
      test(`${name}, ${what}, IPv${family}`, async (t) => body(t, new Clients(kind, family)));
    }
  }
}

for (const [forgery, end, forge] of [
  ['a reset of the client', 'client-reset', (clients) => clients.request(TCP_RST)],
  ['a reset of the server', 'server-reset', (clients) => clients.reply(TCP_RST)],
  ['two FINs', 'fin', (clients) => clients.request(FIN) + clients.reply(FIN)],
] satisfies [string, string, (clients: Clients) => unknown][]) {
  forEachKind(`a connection resumes after the forgery of ${forgery}`, (t, clients) => {
    clients.connect();
    forge(clients);
    t.same([clients.open, usedSlots(clients.table)], [[], [1]], 'the record stays');
    for (let seconds = 4; seconds <= 12; seconds += 4) {
      clients.wait(4_000);
      t.ok(clients.passes(), `after ${seconds} s`);
    }
    t.same(clients.open, [12_000]);
    clients.hasEvents(t, ['open', end, 'open']);
    clients.wait(86_400_000);
    t.ok(clients.passes(), 'the connection may be idle again');
  });
}

forEachKind('one forged FIN ends nothing', (t, clients) => {
  clients.connect();
  clients.request(FIN);
  clients.wait(86_400_000);
  t.same([clients.passes(), clients.open], [true, [0]]);
  clients.hasEvents(t, ['open']);
});

forEachKind('one side alone does not resume a closed connection', (t, clients) => {
  clients.connect();
  clients.reply(TCP_RST);
  for (let count = 0; count < 5; count++) {
    clients.wait(4_000);
    clients.request(TCP_ACK);
  }
  t.same(clients.open, []);
  clients.wait(121_000);
  t.same(usedSlots(clients.table), []);
});

for (const [order, segments] of [
  ['one after the other', ['client FIN', 'server ACK', 'server FIN', 'client ACK']],
  ['at the same time', ['client FIN', 'server FIN', 'server ACK', 'client ACK']],
] as const) {
  forEachKind(`a connection stays closed if its FINs succeed late, ${order}`, (t, clients) => {
    clients.connect();
    for (const pauseMs of [6_400, 6_400]) {
      clients.request(FIN);
      clients.reply(FIN);
      clients.wait(pauseMs);
    }
    for (const segment of segments) {
      const flags = segment.endsWith('FIN') ? FIN : TCP_ACK;
      if (segment.startsWith('client')) t.equal(clients.request(flags), 'port bob');
      else t.equal(clients.reply(flags), clients.kind.back);
    }
    t.same(clients.open, []);
    clients.hasEvents(t, ['open', 'fin']);
    clients.wait(121_000);
    t.same(usedSlots(clients.table), []);
  });
}

forEachKind('a SYN replaces an open connection only after the SYN-ACK', (t, clients) => {
  clients.connect();
  clients.wait(1_000);
  t.equal(clients.request(TCP_SYN), 'port bob');
  t.ok(clients.passes(), 'the server answers with a challenge ACK');
  clients.wait(61_000);
  t.same(clients.open, [0]);
  clients.hasEvents(t, ['open']);
  clients.request(TCP_SYN);
  t.equal(clients.reply(SYN_ACK), clients.kind.back);
  t.same(clients.open, [], 'the handshake is incomplete');
  clients.request(TCP_ACK);
  t.same([clients.open, usedSlots(clients.table)], [[62_000], [1]]);
  clients.hasEvents(t, ['replaced', 'open']);
});

forEachKind('a reused port meets a closed record', (t, clients) => {
  for (const pauseMs of [0, 1_000, 30_000]) {
    clients.wait(pauseMs);
    clients.initial += 1_000;
    clients.connect();
    t.same([clients.open, usedSlots(clients.table).length], [[clients.nowMs - NOW_MS], 1]);
    clients.request(FIN);
    t.equal(clients.open.length, 1, 'the FINs of the last connection do not count');
    clients.reply(FIN);
    t.equal(clients.request(TCP_ACK), 'port bob');
    clients.hasEvents(t, ['open', 'fin']);
  }
});

forEachKind('a flood of SYNs evicts no established connection, however long idle', (t, clients) => {
  const ports = Array.from({ length: CAPACITY - 8 }, (_, index) => PORT + index);
  for (const port of ports) clients.connect(port);
  clients.request(FIN);
  clients.wait(4 * 86_400_000);
  const fates = new Set<string>();
  for (let port = 1_000; port < 1_500; port++) {
    fates.add(clients.request(TCP_SYN, port));
    if (port % 2 === 0) clients.reply(SYN_ACK, port);
    if (port % 5 === 0) clients.request(TCP_ACK, port + 1_000);
    if (port % 50 === 0) clients.wait(1_000);
  }
  t.same([...fates], ['port bob']);
  t.ok(clients.tracking.tracker.writer.evictions > 300);
  t.same(clients.open, Array(ports.length).fill(0));
  t.ok(ports.every((port) => clients.passes(port)));
  clients.connect(2);
  t.ok(clients.passes(2), 'a new client still connects');
});

forEachKind('a table full of open connections keeps them', (t, clients) => {
  const ports = Array.from({ length: CAPACITY - 1 }, (_, index) => PORT + index);
  for (const port of ports) clients.connect(port);
  const needsRecord = clients.kind !== KINDS['without a mapping'];
  t.equal(clients.request(TCP_SYN, 2), needsRecord ? 'drop table-full' : 'port bob');
  t.ok(ports.every((port) => clients.passes(port)));
  clients.request(TCP_RST);
  clients.connect(2);
  t.ok(clients.passes(2), 'an ended connection makes room');
});
