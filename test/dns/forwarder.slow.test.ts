import { test } from 'tap';
import {
  type ForwardEffect,
  Forwarder,
  QUESTIONS_MAX,
  QUESTIONS_PER_CLIENT_MAX,
} from '../../src/dns/forwarder.ts';
import { readMessage } from '../../src/dns/message-reader.ts';
import { MessageWriter, type NewRecord } from '../../src/dns/message-writer.ts';
import { FLAG, MESSAGE_BYTES_MAX, RCODE, TYPE, UDP_BYTES_MAX } from '../../src/dns/protocol.ts';
import type { Query } from '../../src/dns/query.ts';
import { Responder } from '../../src/dns/responder.ts';
import { Zones } from '../../src/dns/zones.ts';
import { type QueryShape, query, said, seeded, sound } from './queries.ts';

type Effect = ForwardEffect<string>;
type Send = Extract<Effect, { kind: 'send' }>;
type Reply = Extract<Effect, { kind: 'reply' }>;

const UPSTREAMS = ['192.0.2.1', '192.0.2.2', '192.0.2.3'].map((address) => ({ address, port: 53 }));
const responder = new Responder(new Zones(), seeded(1));

function queryOf(name: string, shape: QueryShape = {}, transport: 'udp' | 'tcp' = 'udp'): Query {
  const scope = { kind: 'host' } as const;
  const from = { scope, address: '10.0.1.9', port: 4_000, transport };
  const reaction = responder.react(query(name, shape), from);
  if (reaction.kind !== 'foreign') throw new Error(reaction.kind);
  return reaction.query;
}

/** A forwarder, a clock, and what it wants done. */
class World {
  readonly counts = new Map<string, number>();
  readonly forwarder = new Forwarder<string>({
    random: seeded(2),
    failure: (one, rcode) => responder.failure(one, rcode),
    count: (name, by = 1) => this.counts.set(name, (this.counts.get(name) ?? 0) + by),
  });
  nowMs = 1_000;
  sends: Send[] = [];
  replies: Reply[] = [];
  loops = 0;
  readonly open = new Set<number>();

  constructor(upstreams = UPSTREAMS) {
    this.forwarder.setUpstreams(upstreams);
  }

  ask(
    name: string,
    token = name,
    more: { shape?: QueryShape; client?: string; transport?: 'udp' | 'tcp' } = {},
  ): void {
    const { shape, client = '10.0.1.9', transport } = more;
    this.do(
      this.forwarder.ask({ query: queryOf(name, shape, transport), client, token }, this.nowMs),
    );
  }

  answer(send: Send, bytes: Uint8Array): void {
    this.do(this.forwarder.received(send.exchange, bytes, this.nowMs));
  }

  fail(send: Send): void {
    this.do(this.forwarder.failed(send.exchange, this.nowMs));
  }

  /** Lets time pass, in steps as the caller's. */
  pass(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; ) {
      this.nowMs = Math.min(endMs, this.nowMs + 50);
      this.do(this.forwarder.tick(this.nowMs));
    }
  }

  /** What was sent since the last call. */
  sent(): Send[] {
    return this.sends.splice(0);
  }

  replied(): Reply[] {
    return this.replies.splice(0);
  }

  do(effects: readonly Effect[]): void {
    for (const effect of effects) {
      if (effect.kind === 'send') {
        this.sends.push(effect);
        this.open.add(effect.exchange);
      } else if (effect.kind === 'end') this.open.delete(effect.exchange);
      else if (effect.kind === 'reply') this.replies.push(effect);
      else this.loops += 1;
    }
  }
}

interface AnswerShape {
  readonly flags?: number;
  readonly addresses?: number;
  readonly ttl?: number;
  readonly soa?: { readonly ttl: number; readonly minimum: number };
  readonly edns?: boolean;
  readonly name?: string;
}

const writer = new MessageWriter();

/** What a server answers to what was sent. */
function answerTo(send: Send, shape: AnswerShape = {}): Uint8Array {
  const { flags = 0, addresses = 1, ttl = 60, soa, edns = true } = shape;
  const asked = sound(send.bytes);
  const question = asked.questions[0]!;
  const { name = question.name } = shape;
  writer.begin(asked.header.id, FLAG.response | flags, MESSAGE_BYTES_MAX);
  writer.question(name, question.type);
  const bytes = new Uint8Array(question.type === TYPE.aaaa ? 16 : 4).fill(9);
  for (let index = 0; index < addresses; index += 1) {
    writer.record('answer', { name, type: question.type, ttl, content: { kind: 'bytes', bytes } });
  }
  if (soa !== undefined) {
    const numbers = [1, 1, 1, 1, soa.minimum] as const;
    const content = { kind: 'zone', primary: 'ns', mailbox: 'm', numbers } as const;
    writer.record('authority', {
      name: 'com',
      type: TYPE.soa,
      ttl: soa.ttl,
      content,
    } satisfies NewRecord);
  }
  if (edns) writer.edns(4_096, 0);
  return writer.finish();
}

test('a question goes to the first server, and its answer to who asked', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  world.ask('WWW.Example.com', 'token', { shape: { id: 0x55aa, edns: 1_232 } });
  const [send] = world.sent();
  t.match(send, { transport: 'udp', upstream: UPSTREAMS[0] });
  const asked = sound(send!.bytes);
  t.equal(asked.header.flags, FLAG.recursionDesired);
  t.equal(asked.additionals[0]?.class, UDP_BYTES_MAX);
  world.answer(send!, answerTo(send!, { name: 'www.example.COM' }));
  const [reply] = world.replied();
  t.equal(reply?.token, 'token');
  const answer = sound(reply!.bytes);
  t.equal(answer.header.id, 0x55aa, 'with his id');
  t.equal(answer.questions[0]?.name, 'WWW.Example.com', 'in his letters');
  t.equal(answer.header.flags, FLAG.response | FLAG.recursionDesired | FLAG.recursionAvailable);
  t.same(said(reply!.bytes).answers, ['WWW.Example.com a 9.9.9.9']);
  t.equal(answer.additionals.length, 1, 'one OPT record, our own');
  t.equal(answer.additionals[0]?.class, UDP_BYTES_MAX);
  t.equal(world.open.size, 0, 'nothing stays open');
  t.equal(world.forwarder.questions, 0);
  t.end();
});

test('who asks without EDNS gets none', (t) => {
  const world = new World();
  world.ask('example.com');
  const [send] = world.sent();
  world.answer(send!, answerTo(send!));
  t.equal(sound(world.replied()[0]!.bytes).additionals.length, 0);
  t.end();
});

test('only the answer to the very query counts', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  world.ask('example.com');
  const [send] = world.sent();
  const right = answerTo(send!);
  const wrong: readonly [string, Uint8Array][] = [
    ['another id', Uint8Array.of(right[0]! ^ 1, ...right.subarray(1))],
    ['no answer', Uint8Array.of(right[0]!, right[1]!, 1, ...right.subarray(3))],
    ['another name', answerTo(send!, { name: 'example.org' })],
    ['cut off', right.subarray(0, right.length - 1)],
    ['something behind it', Uint8Array.of(...right, 0)],
    ['nothing', new Uint8Array()],
  ];
  for (const [what, bytes] of wrong) {
    world.answer(send!, bytes);
    t.equal(world.replied().length, 0, what);
  }
  t.equal(world.counts.get('upstream_mismatched'), wrong.length);
  world.answer(send!, right);
  t.equal(world.replied().length, 1, 'and it still comes');
  world.answer(send!, right);
  t.equal(world.replied().length, 0, 'once');
  t.end();
});

test('the same question is asked once, whoever asks it', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  world.ask('example.com', 'a', { shape: { id: 1 } });
  world.ask('EXAMPLE.com', 'b', { shape: { id: 2 } });
  world.ask('example.com', 'c', { shape: { type: 'aaaa' } });
  const sends = world.sent();
  t.equal(sends.length, 2);
  world.answer(sends[0]!, answerTo(sends[0]!));
  t.same(
    world.replied().map(({ token, bytes }) => [token, sound(bytes).questions[0]?.name]),
    [
      ['a', 'example.com'],
      ['b', 'EXAMPLE.com'],
    ],
  );
  t.end();
});

test('answers are remembered for their time, which runs', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  world.ask('example.com');
  const [send] = world.sent();
  world.answer(send!, answerTo(send!, { ttl: 60 }));
  world.replied();
  world.pass(20_500);
  world.ask('Example.com');
  t.equal(world.sent().length, 0);
  t.equal(sound(world.replied()[0]!.bytes).answers[0]?.ttl, 40);
  world.pass(40_000);
  world.ask('example.com');
  t.equal(world.sent().length, 1, 'until it is over');
  t.end();
});

test('that there is nothing is remembered as the SOA record says', (t) => {
  const cases: readonly [string, AnswerShape, number][] = [
    ['no such name', { flags: RCODE.nxDomain, addresses: 0, soa: { ttl: 900, minimum: 30 } }, 30],
    ['no such record', { addresses: 0, soa: { ttl: 20, minimum: 900 } }, 20],
    ['for five minutes at most', { addresses: 0, soa: { ttl: 9_999, minimum: 9_999 } }, 300],
    ['no SOA record', { flags: RCODE.nxDomain, addresses: 0 }, 0],
    ['an hour at most', { ttl: 99_999 }, 3_600],
    ['a TTL that is none (RFC 2181 section 8)', { ttl: 0x8000_0000 }, 0],
    ['no time at all', { ttl: 0 }, 0],
  ];
  for (const [what, shape, seconds] of cases) {
    const world = new World(UPSTREAMS.slice(0, 1));
    world.ask('example.com');
    const [send] = world.sent();
    world.answer(send!, answerTo(send!, shape));
    world.pass(1_000 * seconds - 1);
    if (seconds > 0) world.ask('example.com');
    t.equal(world.sent().length, 0, what);
    world.pass(2);
    world.ask('example.com');
    t.equal(world.sent().length, 1, `${what}, later`);
  }
  t.end();
});

test('a server that does not answer is followed by the next, and a late answer still counts', (t) => {
  const world = new World();
  world.ask('first.example'); // the second one is measured with it
  t.same(
    world.sent().map(({ upstream }) => upstream.address),
    ['192.0.2.1', '192.0.2.2'],
  );
  world.pass(5_000);
  world.sent();
  world.replied();
  world.ask('example.com');
  const [first] = world.sent();
  t.ok(first);
  world.pass(850);
  const [second] = world.sent();
  t.not(second?.upstream.address, first?.upstream.address);
  world.answer(first!, answerTo(first!));
  t.equal(world.replied()[0]?.rcode, 0);
  t.equal(world.open.size, 0);
  t.end();
});

test('who answers nothing, or is not there, goes behind who does', (t) => {
  const world = new World(UPSTREAMS.slice(0, 2));
  world.ask('a.example');
  for (const send of world.sent()) if (send.upstream.address === '192.0.2.1') world.fail(send);
  for (const send of world.sent()) world.answer(send, answerTo(send));
  t.equal(world.replied()[0]?.rcode, 0);
  world.ask('b.example');
  t.same(
    world.sent().map(({ upstream }) => upstream.address),
    ['192.0.2.2'],
  );
  t.equal(world.counts.get('upstream_failures'), 1);
  t.end();
});

test('the faster server is asked first', (t) => {
  const world = new World(UPSTREAMS.slice(0, 2));
  for (const name of ['a.example', 'b.example', 'c.example', 'd.example']) {
    world.ask(name);
    const sends = world.sent();
    world.pass(10);
    const fast = sends.find(({ upstream }) => upstream.address === '192.0.2.2');
    if (fast !== undefined) world.answer(fast, answerTo(fast));
    world.pass(100);
    const slow = sends.find(({ upstream }) => upstream.address === '192.0.2.1');
    if (slow !== undefined) world.answer(slow, answerTo(slow));
    world.pass(11_000);
  }
  world.ask('e.example');
  t.equal(world.sent()[0]?.upstream.address, '192.0.2.2');
  t.end();
});

test('nobody answers: SERVFAIL within the patience of a client, and soon again for the same', (t) => {
  const world = new World();
  world.ask('example.com');
  world.pass(3_400);
  t.equal(world.replied().length, 0);
  const attempts = world.sent().length;
  t.ok(attempts >= 4 && attempts <= 6, `${attempts} attempts`);
  world.pass(150);
  t.equal(world.replied()[0]?.rcode, RCODE.servFail);
  t.equal(world.open.size, 0);
  world.ask('example.com');
  t.equal(world.replied()[0]?.rcode, RCODE.servFail, 'at once');
  t.equal(world.sent().length, 0);
  world.pass(1_100);
  world.ask('example.com');
  t.ok(world.sent().length > 0, 'after a second it is tried again');
  t.end();
});

test('no server at all: SERVFAIL at once', (t) => {
  const world = new World([]);
  world.ask('example.com');
  t.equal(world.replied()[0]?.rcode, RCODE.servFail);
  t.end();
});

test('an answer whose time is over is better than none (RFC 8767)', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  world.ask('example.com');
  const [send] = world.sent();
  world.answer(send!, answerTo(send!, { ttl: 10 }));
  world.pass(60_000);
  world.replied();
  world.ask('example.com');
  world.pass(1_750);
  t.equal(world.replied().length, 0);
  world.pass(100);
  const [stale] = world.replied();
  t.equal(stale?.rcode, 0);
  t.equal(sound(stale!.bytes).answers[0]?.ttl, 30);
  world.pass(3_000);
  t.equal(world.replied().length, 0, 'once');
  world.sent();
  world.ask('example.com');
  t.equal(world.replied().length, 1, 'at once, now that it is known that nobody answers');
  t.equal(world.sent().length, 0);
  world.pass(30_000);
  world.ask('example.com');
  const [again] = world.sent();
  world.answer(again!, answerTo(again!, { ttl: 50 }));
  t.equal(
    sound(world.replied()[0]!.bytes).answers[0]?.ttl,
    50,
    'a new one as soon as there is one',
  );
  world.pass(2 * 86_400_000);
  world.ask('example.com');
  world.pass(4_000);
  t.equal(world.replied()[0]?.rcode, RCODE.servFail, 'but not for more than a day');
  t.end();
});

test('a server that refuses is followed by the next; what the last one said is what the client hears', (t) => {
  const world = new World(UPSTREAMS.slice(0, 2));
  world.ask('example.com');
  for (const send of world.sent())
    world.answer(send, answerTo(send, { flags: RCODE.refused, addresses: 0 }));
  for (const send of world.sent())
    world.answer(send, answerTo(send, { flags: RCODE.refused, addresses: 0 }));
  t.equal(world.replied()[0]?.rcode, RCODE.refused);
  const other = new World(UPSTREAMS.slice(0, 1));
  other.ask('example.com');
  for (const send of other.sent())
    other.answer(send, answerTo(send, { flags: RCODE.servFail, addresses: 0 }));
  t.equal(other.replied()[0]?.rcode, RCODE.servFail);
  t.end();
});

test('a server from before EDNS is asked without', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  world.ask('example.com');
  const [send] = world.sent();
  const bare = Uint8Array.of(
    send!.bytes[0]!,
    send!.bytes[1]!,
    0x80,
    RCODE.formErr,
    ...new Uint8Array(8),
  );
  world.answer(send!, bare);
  const [again] = world.sent();
  t.equal(sound(again!.bytes).additionals.length, 0);
  world.answer(again!, answerTo(again!, { edns: false }));
  t.equal(world.replied()[0]?.rcode, 0);
  world.ask('example.org');
  t.equal(sound(world.sent()[0]!.bytes).additionals.length, 0, 'from then on');
  t.end();
});

test('a truncated answer is fetched over TCP, and cut for who asked over UDP', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  world.ask('example.com', 'udp');
  world.ask('example.com', 'edns', { shape: { edns: 1_232 } });
  world.ask('example.com', 'tcp', { transport: 'tcp' });
  const [send] = world.sent();
  world.answer(send!, answerTo(send!, { flags: FLAG.truncated, addresses: 0 }));
  const [tcp] = world.sent();
  t.equal(tcp?.transport, 'tcp');
  world.answer(tcp!, answerTo(tcp!, { addresses: 100, soa: { ttl: 1, minimum: 1 } }));
  const replies = new Map(world.replied().map(({ token, bytes }) => [token, bytes]));
  for (const [token, bytesMax] of [
    ['udp', 512],
    ['edns', 1_232],
  ] as const) {
    const bytes = replies.get(token)!;
    t.ok(bytes.length <= bytesMax, `${bytes.length}`);
    t.match(said(bytes), { isTruncated: true });
    t.ok(said(bytes).answers.length > bytesMax / 20, 'with what fits');
  }
  t.match(said(replies.get('tcp')!), { isTruncated: false });
  t.equal(said(replies.get('tcp')!).answers.length, 100);
  t.end();
});

test('questions are bounded, in all and of one client', (t) => {
  const world = new World();
  for (let index = 0; index < QUESTIONS_PER_CLIENT_MAX + 1; index += 1) {
    world.ask(`${index}.a.example`, 'a', { client: '10.0.1.1' });
  }
  t.equal(world.replied()[0]?.rcode, RCODE.servFail, 'one too many of one client');
  world.ask('b.example', 'b', { client: '10.0.1.2' });
  t.equal(world.replied().length, 0, 'others are not held up');
  for (let index = 0; index < QUESTIONS_MAX; index += 1) {
    world.ask(`${index}.c.example`, 'c', { client: `10.0.2.${index % 250}` });
  }
  t.equal(world.forwarder.questions, QUESTIONS_MAX);
  t.equal(world.counts.get('forward_refused_full'), 1 + 1 + QUESTIONS_PER_CLIENT_MAX);
  t.ok(world.open.size <= 3 * QUESTIONS_MAX);
  world.pass(4_000);
  t.equal(world.forwarder.questions, 0);
  t.equal(world.open.size, 0);
  t.end();
});

test('the cache is bounded', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  for (let index = 0; index < 6_000; index += 1) {
    world.ask(`${index}.example`);
    const [send] = world.sent();
    world.answer(send!, answerTo(send!, { addresses: index % 100 }));
    const { entries, bytes } = world.forwarder.cacheSize;
    if (entries > 4_096 || bytes > 2 * 1024 * 1024) t.fail(`${entries} entries, ${bytes} bytes`);
  }
  t.ok(world.forwarder.cacheSize.entries > 100);
  world.forwarder.setUpstreams(UPSTREAMS);
  t.same(
    world.forwarder.cacheSize,
    { entries: 0, bytes: 0 },
    'other servers may say something else',
  );
  t.end();
});

test('a server that asks us what it is asked is left out', (t) => {
  const world = new World(UPSTREAMS.slice(0, 1));
  for (const name of ['a.example', 'b.example', 'c.example']) {
    world.ask(name);
    world.ask(name, 'loop', { client: '192.0.2.1' });
  }
  t.equal(world.loops, 1);
  t.equal(world.sent().length, 3, 'and nothing is asked twice');
  world.ask('d.example');
  t.equal(world.sent().length, 0);
  world.pass(61_000);
  world.replied();
  world.sent();
  world.ask('d.example');
  t.equal(world.sent().length, 1, 'for a minute');
  t.end();
});

test('whatever a server answers, nothing is thrown, and what is sent on is sound', (t) => {
  const random = seeded(5);
  const below = (limit: number): number => Math.floor(random.next() * limit);
  for (let turn = 0; turn < 5_000; turn += 1) {
    const world = new World(UPSTREAMS.slice(0, 1));
    world.ask('www.example.com', 'x', { shape: { edns: 512 + below(800) } });
    const [send] = world.sent();
    const bytes = answerTo(send!, {
      addresses: below(60),
      soa: { ttl: 1, minimum: 1 },
      flags: below(4),
    });
    for (let count = below(4); count > 0; count -= 1) bytes[below(bytes.length)] = below(256);
    world.answer(send!, bytes);
    for (const reply of world.replied()) {
      if (readMessage(reply.bytes) === undefined) t.fail(Buffer.from(bytes).toString('hex'));
    }
  }
  t.end();
});
