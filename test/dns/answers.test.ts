import { test } from 'tap';
import { parseIpv4 } from '../../src/core/net/address.ts';
import { ADDRESSES_MAX, LOCAL_TTL_SECONDS } from '../../src/dns/answers.ts';
import { FLAG, type TYPE, UDP_BYTES_MAX } from '../../src/dns/protocol.ts';
import { Responder, type Sender } from '../../src/dns/responder.ts';
import type { ZoneNetwork } from '../../src/dns/zone.ts';
import { ZoneDiffer } from '../../src/dns/zone-differ.ts';
import { type Scope, Zones } from '../../src/dns/zones.ts';
import {
  endpoint,
  ips,
  network,
  parseMessage,
  type QueryShape,
  query,
  seeded,
  service,
  summarize,
} from './queries.ts';

const NOERROR = 0;
const NXDOMAIN = 3;

const NETWORKS: readonly ZoneNetwork[] = [
  network(
    'backend',
    '10.0.1.0/24 fd00:1::/64',
    [
      service('web', {
        vips: '10.0.1.2 fd00:1::2',
        aliases: ['www', 'shared'],
        ports: [
          { name: 'http', protocol: 'tcp', port: 80 },
          { protocol: 'udp', port: 53 },
        ],
        endpoints: [
          endpoint('web.1.aaa', '10.0.1.11 fd00:1::b'),
          endpoint('web.2.bbb', '10.0.1.12 fd00:1::c'),
          endpoint('web.3.ccc', '10.0.1.13 fd00:1::d', false),
        ],
      }),
      service('peers', {
        ports: [{ protocol: 'tcp', port: 7000 }],
        endpoints: [
          endpoint('peers.1.old one', '10.0.1.51'),
          { ...endpoint('peers.1.new one', '10.0.1.52', false), isStarting: true },
          endpoint('peers.2.old two', '10.0.1.53', false),
          { ...endpoint('peers.2.new two', '10.0.1.54', false), isStarting: true },
          endpoint('peers.run.once', '10.0.1.55', false),
        ],
      }),
      service('store', {
        aliases: ['db', 'shared', 'Store.example.com', 'web.front_end'],
        endpoints: [endpoint('store.1.ddd', '10.0.1.21'), endpoint('store.2.eee', '10.0.1.22')],
      }),
      service('idle', { endpoints: [endpoint('idle.1.fff', '10.0.1.31', false)] }),
      service('api.v2', { vips: '10.0.1.3' }),
      service('sleepy', { vips: '10.0.1.4' }),
    ],
    [
      endpoint('Redis cache web', '10.0.1.41'),
      endpoint('redis-2 cache', '10.0.1.42'),
      endpoint('redis-3 cache', '10.0.1.43', false),
      endpoint('sick', '10.0.1.44', false),
    ],
  ),
  network(
    'front_end',
    '10.0.2.0/24',
    [
      service('web', { vips: '10.0.2.2', endpoints: [endpoint('web.1.aaa', '10.0.2.11')] }),
      service('only-front', { vips: '10.0.2.3' }),
    ],
    [endpoint('redis', '10.0.2.41'), endpoint('lonely', '10.0.2.42')],
  ),
  network('v2.backend', '10.0.3.0/24', [service('api', { vips: '10.0.3.2' })]),
];

const BACKEND: Scope = { kind: 'network', networkId: 'id-backend' };
const FRONT: Scope = { kind: 'network', networkId: 'id-front_end' };
const HOST: Scope = { kind: 'host' };
const BOTH = '10.0.2.11';

function zonesOf(networks: readonly ZoneNetwork[]): Zones {
  const zones = new Zones();
  const differ = new ZoneDiffer();
  for (const one of networks) for (const change of differ.set(one)) zones.apply(change);
  zones.apply({
    kind: 'nodes',
    nodes: [
      { hostname: 'Node1', addresses: ips('192.0.2.1 2001:db8::1') },
      { hostname: 'node2.example.com', addresses: ips('192.0.2.2') },
    ],
  });
  const networkIds = ['id-backend', 'id-front_end'];
  zones.apply({ kind: 'asker', address: parseIpv4(BOTH), networkIds });
  return zones;
}

function ask(
  name: string,
  scope: Scope,
  shape: QueryShape = {},
  address = '10.0.1.99',
  isContainer = false,
) {
  const responder = new Responder(zonesOf(NETWORKS), seeded(1));
  const from: Sender = { scope, address, port: 40_000, transport: 'udp', isContainer };
  const reaction = responder.react(query(name, { edns: UDP_BYTES_MAX, ...shape }), from);
  if (reaction.kind !== 'answer') return reaction.kind;
  const { rcode, answers } = summarize(reaction.bytes);
  const { authorities, header } = parseMessage(reaction.bytes);
  const isNegative = answers.length === 0;
  if (isNegative !== (authorities.length === 1))
    throw new Error('expected a SOA record in negative responses only');
  if ((header.flags & FLAG.authoritative) === 0) throw new Error('not authoritative');
  for (const { ttl } of parseMessage(reaction.bytes).answers) {
    if (ttl !== LOCAL_TTL_SECONDS) throw new Error(`a TTL of ${ttl}`);
  }
  if (rcode !== NOERROR) return rcode;
  return answers.map((words) => words.split(' ').slice(2).join(' ')).join(', ');
}

test("resolves services, aliases, tasks and containers on the client's network", (t) => {
  const cases: readonly [string, Scope, unknown, QueryShape?][] = [
    ['web', BACKEND, '10.0.1.2'],
    ['WEB', BACKEND, '10.0.1.2'],
    ['web', BACKEND, 'fd00:1::2', { type: 'aaaa' }],
    ['web', FRONT, '10.0.2.2'],
    ['web', FRONT, '', { type: 'aaaa' }],
    ['web', BACKEND, '', { type: 'txt' }],
    ['www', BACKEND, '10.0.1.2'],
    ['store.example.com', BACKEND, '10.0.1.21, 10.0.1.22'],
    ['tasks.store.example.com', BACKEND, '10.0.1.21, 10.0.1.22'],
    ['example.com', BACKEND, 'foreign'],
    ['tasks.web', BACKEND, '10.0.1.11, 10.0.1.12'],
    ['tasks.www', BACKEND, '10.0.1.11, 10.0.1.12'],
    ['tasks.web', BACKEND, 'fd00:1::b, fd00:1::c', { type: 'aaaa' }],
    ['store', BACKEND, '10.0.1.21, 10.0.1.22'],
    ['db', BACKEND, '10.0.1.21, 10.0.1.22'],
    ['shared', BACKEND, '10.0.1.2, 10.0.1.21, 10.0.1.22'],
    ['idle', BACKEND, ''],
    ['tasks.idle', BACKEND, ''],
    ['sleepy', BACKEND, '10.0.1.4'],
    ['tasks.sleepy', BACKEND, ''],
    ['web.1.aaa', BACKEND, '10.0.1.11'],
    ['web.1', BACKEND, '10.0.1.11'],
    ['web.3.ccc', BACKEND, '10.0.1.13'],
    ['redis', BACKEND, '10.0.1.41'],
    ['cache', BACKEND, '10.0.1.41, 10.0.1.42'],
    ['sick', BACKEND, '10.0.1.44'],
    ['api.v2', BACKEND, '10.0.1.3'],
    ['only-front', BACKEND, 'foreign'],
    ['nothing', BACKEND, 'foreign'],
    ['tasks.nothing', BACKEND, 'foreign'],
    ['web.9', BACKEND, 'foreign'],
    ['www.example.com', BACKEND, 'foreign'],
    ['', BACKEND, 'foreign', { type: 'ns' }],
  ];
  for (const [name, scope, expected, shape] of cases) {
    t.equal(ask(name, scope, shape), expected, `${name} ${JSON.stringify(shape ?? {})}`);
  }
  t.end();
});

test('DNS resolves network-qualified names only for networks that the client is attached to', (t) => {
  const cases: readonly [string, Scope, unknown, QueryShape?][] = [
    ['web.backend', BACKEND, '10.0.1.2'],
    ['web.backend.weft', BACKEND, '10.0.1.2'],
    ['Web.Backend.WEFT', BACKEND, '10.0.1.2'],
    ['tasks.web.backend.weft', BACKEND, '10.0.1.11, 10.0.1.12'],
    ['web.1.aaa.backend.weft', BACKEND, '10.0.1.11'],
    ['www.backend', BACKEND, '10.0.1.2'],
    ['api.v2.backend.weft', BACKEND, '10.0.1.3'],
    ['api.v2.backend.weft', HOST, '10.0.3.2'],
    ['web.front_end', BACKEND, '10.0.1.21, 10.0.1.22'], // This name is an alias on backend.
    ['web.front_end.weft', BACKEND, NXDOMAIN],
    ['web.front_end.weft', FRONT, '10.0.2.2'],
    ['web.front_end.weft', HOST, '10.0.2.2'],
    ['web.front_end', HOST, '10.0.2.2'],
    ['nothing.backend', BACKEND, 'foreign'],
    ['nothing.backend.weft', BACKEND, NXDOMAIN],
    ['nothing.weft', BACKEND, NXDOMAIN],
    ['nothing.weft', BACKEND, NXDOMAIN, { type: 'aaaa' }],
    ['web.weft', BACKEND, NXDOMAIN],
    ['weft', BACKEND, ''],
    ['weft', BACKEND, `${LOCAL_TTL_SECONDS}`, { type: 'soa' }],
    ['backend.weft', BACKEND, ''],
    ['v2.backend.weft', HOST, ''],
    ['backend.weft', FRONT, NXDOMAIN],
    ['1.aaa.backend.weft', BACKEND, ''],
    ['aaa.backend.weft', BACKEND, ''],
    ['com.weft', BACKEND, ''],
    ['node1.weft', BACKEND, '192.0.2.1'],
    ['node1.weft', BACKEND, '2001:db8::1', { type: 'aaaa' }],
    ['node2.example.com.weft', HOST, '192.0.2.2'],
    ['node2.example.com.weft', HOST, '', { type: 'aaaa' }],
    ['node1', BACKEND, 'foreign'],
  ];
  for (const [name, scope, expected, shape] of cases) {
    t.equal(ask(name, scope, shape), expected, `${name} ${JSON.stringify([scope, shape])}`);
  }
  t.end();
});

test("DNS resolves names on all of a client's networks and prefers the network that the query came from", (t) => {
  t.equal(ask('web', FRONT, {}, BOTH), '10.0.2.2');
  t.equal(ask('web', BACKEND, {}, BOTH), '10.0.1.2');
  t.equal(ask('store', FRONT, {}, BOTH), '10.0.1.21, 10.0.1.22');
  t.equal(ask('store', FRONT), 'foreign');
  t.equal(ask('web.front_end', BACKEND, {}, BOTH), '10.0.2.2', 'no alias hides a service');
  t.equal(ask('store.backend.weft', FRONT, {}, BOTH), '10.0.1.21, 10.0.1.22');
  t.equal(ask('api.v2.backend.weft', FRONT, {}, BOTH), '10.0.1.3', 'other networks stay hidden');
  t.end();
});

test('DNS queries from the host resolve all services, but only unambiguous endpoint names', (t) => {
  t.equal(ask('web', HOST), '10.0.1.2, 10.0.2.2');
  t.equal(ask('tasks.web', HOST), '10.0.1.11, 10.0.1.12, 10.0.2.11');
  t.equal(ask('lonely', HOST), '10.0.2.42');
  t.equal(ask('redis', HOST), 'foreign');
  t.equal(ask('redis.front_end', HOST), '10.0.2.41');
  t.end();
});

test("only a service's own tasks see its starting tasks", (t) => {
  const sorted = (name: string, client: string, shape: QueryShape = {}) =>
    String(ask(name, BACKEND, shape, client))
      .split(', ')
      .sort();
  const members = ['10.0.1.51', '10.0.1.52', '10.0.1.54'];
  for (const name of ['tasks.peers', 'peers', 'tasks.peers.backend']) {
    t.same(sorted(name, '10.0.1.51'), members, `${name} for a ready task`);
    t.same(sorted(name, '10.0.1.54'), members, `${name} for a starting task`);
    t.same(sorted(name, '10.0.1.55'), ['10.0.1.51'], `${name} for a one-off task`);
    t.same(sorted(name, '10.0.1.11'), ['10.0.1.51'], `${name} for another service`);
  }
  t.equal(sorted('_7000._tcp.peers', '10.0.1.52', { type: 'srv' }).length, 3);
  t.equal(sorted('_7000._tcp.peers', '10.0.1.11', { type: 'srv' }).length, 1);
  t.end();
});

test('a shared host name leads to the tasks that serve, or else to those that start', (t) => {
  t.equal(ask('one', BACKEND), '10.0.1.51');
  t.equal(ask('two', BACKEND), '10.0.1.54');
  t.equal(ask('peers.2.old', BACKEND), '10.0.1.53', 'a stopping task keeps its own name');
  t.end();
});

test("a container gets Docker's form of an endpoint's reverse name", (t) => {
  const reverse = (name: string) => ask(name, BACKEND, { type: 'ptr' }, '10.0.1.41', true);
  t.equal(reverse('51.1.0.10.in-addr.arpa'), 'peers.1.old.backend');
  t.equal(ask('peers.1.old.backend', BACKEND), '10.0.1.51', 'which resolves in turn');
  t.equal(reverse('2.1.0.10.in-addr.arpa'), 'web.backend.weft');
  t.end();
});

test('answers PTR queries for VIPs and endpoint addresses', (t) => {
  const cases: readonly [string, Scope, unknown][] = [
    ['2.1.0.10.in-addr.arpa', BACKEND, 'web.backend.weft'],
    ['2.1.0.10.IN-ADDR.arpa', BACKEND, 'web.backend.weft'],
    ['11.1.0.10.in-addr.arpa', BACKEND, 'web.1.aaa.backend.weft'],
    ['13.1.0.10.in-addr.arpa', BACKEND, 'web.3.ccc.backend.weft'],
    ['41.1.0.10.in-addr.arpa', BACKEND, 'Redis.backend.weft'],
    ['99.1.0.10.in-addr.arpa', BACKEND, NXDOMAIN],
    ['2.2.0.10.in-addr.arpa', BACKEND, NXDOMAIN],
    ['2.2.0.10.in-addr.arpa', HOST, 'web.front_end.weft'],
    ['2.9.0.10.in-addr.arpa', BACKEND, 'foreign'],
    ['1.0.10.in-addr.arpa', BACKEND, 'foreign'],
    ['02.1.0.10.in-addr.arpa', BACKEND, 'foreign'],
    [
      'b.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa',
      BACKEND,
      'web.1.aaa.backend.weft',
    ],
    ['9.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa', BACKEND, NXDOMAIN],
    ['b.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa', BACKEND, 'foreign'],
  ];
  for (const [name, scope, expected] of cases) {
    t.equal(ask(name, scope, { type: 'ptr' }), expected, `${name} ${JSON.stringify(scope)}`);
  }
  t.equal(
    ask('2.1.0.10.in-addr.arpa', BACKEND, { type: 'a' }),
    '',
    'another query type gets NODATA',
  );
  t.end();
});

test('answers SRV queries by port name or port number', (t) => {
  const tasks = '0 1 80 web.1.aaa.backend.weft, 0 1 80 web.2.bbb.backend.weft';
  const cases: readonly [string, unknown, (keyof typeof TYPE)?][] = [
    ['_http._tcp.web', tasks],
    ['_80._tcp.web', tasks],
    ['_HTTP._TCP.Web', tasks],
    ['_http._tcp.tasks.web', tasks],
    ['_http._tcp.www.backend.weft', tasks],
    ['_53._udp.web', tasks.replaceAll('80', '53')],
    ['_http._udp.web', NXDOMAIN],
    ['_53._tcp.web', NXDOMAIN],
    ['_ftp._tcp.web', NXDOMAIN],
    ['_tcp.web', ''],
    ['_http._tcp.web', '', 'a'],
    ['web', '', 'srv'],
    ['_http._tcp.nothing', 'foreign'],
    ['_http._tcp.nothing.backend.weft', NXDOMAIN],
    ['_http._sctp.web', 'foreign'],
  ];
  for (const [name, expected, type] of cases) {
    t.equal(ask(name, BACKEND, { type: type ?? 'srv' }), expected, `${name} ${type}`);
  }
  const responder = new Responder(zonesOf(NETWORKS), seeded(1));
  const from: Sender = { scope: BACKEND, address: '10.0.1.9', port: 9_999, transport: 'tcp' };
  const reaction = responder.react(query('_http._tcp.web', { type: 'srv' }), from);
  t.same(reaction.kind === 'answer' && summarize(reaction.bytes).additionals, [
    'web.1.aaa.backend.weft a 10.0.1.11',
    'web.1.aaa.backend.weft aaaa fd00:1::b',
    'web.2.bbb.backend.weft a 10.0.1.12',
    'web.2.bbb.backend.weft aaaa fd00:1::c',
  ]);
  t.end();
});

test('a DNS response preserves the letter case of the question and shuffles the records', (t) => {
  const responder = new Responder(zonesOf(NETWORKS), seeded(3));
  const from: Sender = { scope: BACKEND, address: '10.0.1.9', port: 9_999, transport: 'udp' };
  const first = new Set<string>();
  for (let turn = 0; turn < 50; turn += 1) {
    const reaction = responder.react(query('tAsKs.WEB'), from);
    if (reaction.kind !== 'answer') return t.fail(reaction.kind);
    const { answers, questions } = parseMessage(reaction.bytes);
    t.equal(questions[0]?.name, 'tAsKs.WEB');
    const [answer] = answers;
    t.equal(answer?.name, 'tAsKs.WEB');
    first.add(String(reaction.bytes[(answer?.end ?? 0) - 1]));
  }
  t.same([...first].sort(), ['11', '12']);
  return t.end();
});

test('a DNS response for a name with many addresses holds a random sample of them', (t) => {
  const count = 3_000;
  const endpoints = Array.from({ length: count }, (_, index) =>
    endpoint(`many.${index}.x`, `10.1.${index >> 8}.${index & 255}`),
  );
  const many = network('large', '10.1.0.0/16', [service('many', { endpoints })]);
  const responder = new Responder(zonesOf([many]), seeded(1));
  const scope: Scope = { kind: 'network', networkId: many.id };
  const from: Sender = { scope, address: '10.1.255.1', port: 9_999, transport: 'tcp' };
  const seen = new Set<string>();
  for (let turn = 0; turn < 20; turn += 1) {
    const reaction = responder.react(query('many'), from);
    if (reaction.kind !== 'answer') return t.fail(reaction.kind);
    const { answers, isTruncated } = summarize(reaction.bytes);
    t.equal(isTruncated, false);
    t.equal(new Set(answers).size, ADDRESSES_MAX);
    for (const words of answers) seen.add(words);
  }
  t.equal(seen.size, count);
  return t.end();
});
