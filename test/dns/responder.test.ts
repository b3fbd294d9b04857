import { test } from 'tap';
import {
  FLAG,
  MESSAGE_BYTES_MAX,
  RCODE,
  rcodeOf,
  TYPE,
  UDP_BYTES_MAX,
} from '../../src/dns/protocol.ts';
import { Responder, type Sender } from '../../src/dns/responder.ts';
import { ZoneDiffer } from '../../src/dns/zone-differ.ts';
import { Zones } from '../../src/dns/zones.ts';
import { endpoint, network, parseMessage, query, seeded, service, summarize } from './queries.ts';

const zones = new Zones();
const endpoints = Array.from({ length: 100 }, (_, index) =>
  endpoint(`web.${index}.x`, `10.0.1.${index + 10}`),
);
const ports = [{ protocol: 'tcp', port: 80 }] as const;
const backend = network('backend', '10.0.1.0/24', [service('web', { endpoints, ports })]);
for (const change of new ZoneDiffer().set(backend)) zones.apply(change);
const responder = new Responder(zones, seeded(1));
const UDP: Sender = {
  scope: { kind: 'network', networkId: backend.id },
  address: '10.0.1.200',
  port: 40_000,
  transport: 'udp',
};
const TCP: Sender = { ...UDP, transport: 'tcp' };

function answer(bytes: Uint8Array, from: Sender = UDP): Uint8Array {
  const reaction = responder.react(bytes, from);
  if (reaction.kind !== 'answer') throw new Error(reaction.kind);
  return reaction.bytes;
}

/** Returns a copy of `bytes` with the values at the given offsets replaced. */
function patched(bytes: Uint8Array, patches: Readonly<Record<number, number>>): Uint8Array {
  const copy = bytes.slice();
  for (const [at, value] of Object.entries(patches)) copy[Number(at)] = value;
  return copy;
}

test('the DNS server drops short messages, responses, and UDP queries from ports used in reflection attacks', (t) => {
  const cases: readonly [string, Uint8Array, Partial<Sender>, string][] = [
    ['too short for a header', query('web').subarray(0, 11), {}, 'short'],
    ['an answer', query('web', { flags: FLAG.response }), {}, 'response'],
    ['a broken answer', query('web', { flags: FLAG.response }).subarray(0, 14), {}, 'response'],
    ['from a DNS server', query('web'), { port: 53 }, 'reflection'],
    ['from port 0', query('web'), { port: 0 }, 'reflection'],
    ['from chargen', query('web'), { port: 19 }, 'reflection'],
  ];
  for (const [what, bytes, from, reason] of cases) {
    t.same(responder.react(bytes, { ...UDP, ...from }), { kind: 'drop', reason }, what);
  }
  t.equal(
    responder.react(query('web'), { ...TCP, port: 53 }).kind,
    'answer',
    'TCP accepts any source port',
  );
  t.end();
});

test('rejects malformed and unsupported queries with the matching RCODE', (t) => {
  const plain = query('web', { id: 0x1234 });
  const edns = query('web', { edns: 1_232 });
  const twoEdns = patched(Uint8Array.of(...edns, ...edns.subarray(-11)), { 11: 2 });
  const cases: readonly [string, Uint8Array, number][] = [
    ['no question', patched(plain.subarray(0, 12), { 5: 0 }), RCODE.formErr],
    ['two questions', patched(plain, { 5: 2 }), RCODE.formErr],
    ['half a question', plain.subarray(0, plain.length - 1), RCODE.formErr],
    ['a trailing byte', Uint8Array.of(...plain, 0), RCODE.formErr],
    ['an answer record in the query', patched(plain, { 7: 1 }), RCODE.formErr],
    ['a missing additional record', patched(plain, { 11: 1 }), RCODE.formErr],
    ['two OPT records', twoEdns, RCODE.formErr],
    ['an update', query('web', { flags: 5 << 11 }), RCODE.notImp],
    ['a status request', query('web', { flags: 2 << 11 }), RCODE.notImp],
    ['class CH', patched(plain, { [plain.length - 1]: 3 }), RCODE.refused],
    ['a transfer', query('web', { type: 'axfr' }), RCODE.refused],
    ['an incremental transfer', query('web', { type: 'ixfr' }), RCODE.refused],
    ['a foreign name without recursion', query('example.com', { flags: 0 }), RCODE.refused],
  ];
  for (const [what, bytes, rcode] of cases) {
    const { header, questions } = parseMessage(answer(bytes));
    t.equal(rcodeOf(header.flags), rcode, what);
    t.equal(header.id, (bytes[0]! << 8) | bytes[1]!, 'keeps the query ID');
    t.ok(header.flags & FLAG.response, 'sets the QR bit');
    t.ok(questions.length <= 1);
  }
  t.equal(
    rcodeOf(parseMessage(answer(query('web', { flags: 0 }))).header.flags),
    0,
    'local names do not need the RD flag',
  );
  t.end();
});

test('answers ANY with a single HINFO record (RFC 8482)', (t) => {
  t.same(summarize(answer(query('web', { type: 'any' }))).answers, ['web hinfo']);
  t.same(summarize(answer(query('example.com', { type: 'any' }))).answers, ['example.com hinfo']);
  t.equal(summarize(answer(query('nothing.weft', { type: 'any' }))).rcode, RCODE.nxDomain);
  t.end();
});

test('includes an OPT record only if the query has EDNS', (t) => {
  t.equal(parseMessage(answer(query('web'))).additionals.length, 0);
  const [opt] = parseMessage(answer(query('web', { edns: 4_096 }))).additionals;
  t.equal(opt?.type, TYPE.opt);
  t.equal(opt?.class, UDP_BYTES_MAX, 'advertises the payload size of the server');
  t.equal(opt?.ttl, 0, 'version 0, no flags');
  const bytes = query('web', { edns: 1_232 });
  const versioned = parseMessage(answer(patched(bytes, { [bytes.length - 5]: 1 })));
  t.equal(rcodeOf(versioned.header.flags), 0);
  t.equal(
    versioned.additionals[0]?.ttl,
    1 << 24,
    'BADVERS is 16: 1 in the OPT record, 0 in the header',
  );
  const withDo = parseMessage(answer(patched(bytes, { [bytes.length - 4]: 0x80 })));
  t.equal(withDo.additionals[0]?.ttl, 0, 'does not echo the DO bit');
  t.end();
});

test("the DNS server truncates a response to the client's size limit", (t) => {
  const cases: readonly [string, Uint8Array, Sender, number, boolean][] = [
    ['512 without EDNS', query('web'), UDP, 512, true],
    ['512 at least', query('web', { edns: 100 }), UDP, 512, true],
    ['the advertised size', query('web', { edns: 700 }), UDP, 700, true],
    ['1232 at most', query('web', { edns: 65_535 }), UDP, UDP_BYTES_MAX, true],
    ['all over TCP', query('web'), TCP, MESSAGE_BYTES_MAX, false],
  ];
  for (const [what, bytes, from, bytesMax, isTruncated] of cases) {
    const reply = answer(bytes, from);
    const read = summarize(reply);
    t.ok(reply.length <= bytesMax, `${what}: ${reply.length}`);
    t.equal(read.isTruncated, isTruncated, what);
    t.ok(reply.length > bytesMax - 40 || !isTruncated, 'as much as there is room for');
    t.equal(read.answers.length === 100, !isTruncated);
    t.equal(
      parseMessage(reply).header.additionals,
      bytes.length > query('web').length ? 1 : 0,
      'with EDNS',
    );
  }
  const ports = summarize(answer(query('_80._tcp.web', { type: 'srv', edns: 1_232 })));
  t.equal(ports.isTruncated, true);
  t.same(ports.additionals, []);
  t.end();
});

test('drops additional records that do not fit without setting the TC bit', (t) => {
  const few = network('few', '10.0.2.0/24', [
    service('web', { ports, endpoints: endpoints.slice(0, 10) }),
  ]);
  const own = new Zones();
  for (const change of new ZoneDiffer().set(few)) own.apply(change);
  const scope = { kind: 'network', networkId: few.id } as const;
  const reaction = new Responder(own, seeded(1)).react(query('_80._tcp.web', { type: 'srv' }), {
    ...UDP,
    scope,
  });
  if (reaction.kind !== 'answer') return t.fail(reaction.kind);
  const { answers, additionals, isTruncated } = summarize(reaction.bytes);
  t.equal(answers.length, 10);
  t.ok(additionals.length > 0 && additionals.length < 10, `${additionals.length} fit`);
  t.equal(isTruncated, false);
  return t.end();
});

test('the DNS server forwards single-label names upstream unless forwardsSingleLabels is off', (t) => {
  t.equal(responder.react(query('printer'), UDP).kind, 'foreign');
  const strict = new Responder(zones, seeded(1));
  strict.forwardsSingleLabels = false;
  const reaction = strict.react(query('printer'), UDP);
  t.equal(reaction.kind === 'answer' && summarize(reaction.bytes).rcode, RCODE.nxDomain);
  t.equal(strict.react(query('example.com'), UDP).kind, 'foreign');
  t.equal(strict.react(query('', { type: 'ns' }), UDP).kind, 'foreign', 'the root has no label');
  t.end();
});
