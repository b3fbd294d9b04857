import { test } from 'tap';
import { diagnose, diagnoseLoneHost } from '../../../../src/features/doctor/node/diagnosis.ts';
import { samplePeers } from '../../../../src/features/doctor/node/survey.ts';
import type {
  FirewallDrop,
  PathFacts,
} from '../../../../src/protocol/messages/doctor-examination.ts';
import {
  blockDataPath,
  DAY_MS,
  type Deviations,
  HEALTHY_HOST,
  NOW_MS,
  surveyOf,
} from '../../../support/samples/doctor-surveys.ts';

const BLOCKED = { data: { port: 4789, state: 'blocked' }, fastPath: undefined } as const;
const SILENT: Partial<PathFacts> = {
  gossipTcp: { port: 7946, state: 'silent' },
  managerTcp: undefined,
  isGossipUdpOpen: false,
  queryFailure: { code: 'unreachable', reason: 'no answer' },
  clock: undefined,
  data: undefined,
  fastPath: undefined,
};
const REFUSED: Partial<PathFacts> = {
  ...SILENT,
  gossipTcp: { port: 7946, state: 'refused' },
  managerTcp: { port: 2377, state: 'refused' },
};
const TLS_FAILURE = { queryFailure: { code: 'refused', reason: 'bad certificate' } };
const DROP: FirewallDrop = {
  rule: { program: 'nft', family: 'inet', table: 'f', chain: 'in', baseChain: 'in' },
  when: 'always',
  role: 'server',
  isReply: false,
  port: '4789/udp',
  peers: ['id1', 'id2', 'id3', 'id4'],
};
const DNS_DROP: FirewallDrop = { ...DROP, role: 'resolver', port: '53/udp', peers: [] };
const UNANSWERED = [{ network: 'app', gateway: '10.9.0.1', client: '10.9.0.254' }];
const LONE = {
  name: 'a',
  address: '10.0.0.1',
  host: HEALTHY_HOST,
  obstacle: undefined,
  heldPorts: [],
};
const NO_SESSION = { sessionFailure: 'Cannot reach the manager' };

const open = (more: object): Partial<PathFacts> => ({
  data: { port: 4789, state: 'open', ...more },
});
const clockOf = (host: number, offsetMs: number) => (from: number, to: number) => ({
  clock: { offsetMs: (Number(to === host) - Number(from === host)) * offsetMs, errorMs: 1 },
});

/** Puts each host behind NAT. All have a local address in the same subnet. */
const NAT: Deviations = {
  node: (host) => ({ address: `203.0.113.${host}`, localAddress: `192.168.0.${host}` }),
  host: (host) => ({ underlay: { device: 'eth0', mtuBytes: 1500, mac: `mac${host}` } }),
};
/** Leaves host3 without its public address. */
const PRIVATE: Deviations = { node: (host) => host !== 3 && NAT.node!(host) };
/** Cuts host2 from host3. On their links, the host `claimant` answers for the other's local address. */
const apart = (claimant?: number) => (from: number, to: number) =>
  from + to === 5 && { ...SILENT, localClaimants: [`mac${claimant ?? to}`] };

/** Cases: name, number of hosts, deviations, and the findings as "code nodes: part of the text". */
const CASES: readonly (readonly [string, number, Deviations, ...string[]])[] = [
  ['a healthy cluster', 4, {}],
  ['a single node', 1, {}],
  ['one lost probe', 3, { path: () => open({ loss: { sent: 150, lost: 1 } }) }],
  [
    'a clock within the error of its measurement',
    3,
    { path: () => ({ clock: { offsetMs: 9_000, errorMs: 8_000 } }) },
  ],
  ['a predicted drop that no test confirms', 3, { host: () => ({ drops: [DROP] }) }],
  [
    'a predicted drop of lookups that are answered',
    1,
    { member: () => ({ lookups: { unanswered: [], drops: [DNS_DROP] } }) },
  ],
  [
    'unanswered lookups that a rule explains',
    1,
    {
      member: () => ({
        lookups: { unanswered: UNANSWERED, drops: [{ ...DNS_DROP, when: 'likely' }] },
      }),
    },
    'firewall host1: drops the DNS lookups',
  ],
  [
    'unanswered lookups without a rule',
    1,
    { member: () => ({ lookups: { unanswered: UNANSWERED, drops: [] } }) },
    'dns-unanswered host1: tasks on app get no answer',
  ],
  [
    'a certain drop of DNS over TCP',
    1,
    { member: () => ({ lookups: { unanswered: [], drops: [{ ...DNS_DROP, port: '53/tcp' }] } }) },
    'firewall host1: drops the DNS lookups',
  ],
  [
    'an MTU that is too small for IPv6',
    2,
    { member: () => ({ ipv6Problem: 'IPv6 is off' }) },
    'ipv6-mtu host1,host2: IPv6 is off',
  ],
  [
    'an uncertain drop of published ports',
    3,
    { host: () => ({ drops: [{ ...DROP, role: 'router', when: 'likely' }] }) },
  ],
  ['agents on one machine', 3, { host: () => ({ machine: { id: 'a', file: 'a' } }) }],
  [
    'a start of the engine',
    2,
    { host: () => ({ changes: [{ what: 'docker-user', detail: '', agoMs: 5 }] }) },
  ],
  [
    'a peer with a smaller MTU',
    3,
    {
      host: (host) => host === 3 && { underlay: { device: 'eth0', mtuBytes: 1450, mac: '' } },
      path: (_, to) => to === 3 && open({ limitBytes: 1450 }),
    },
  ],
  [
    'a fast path port that the peer has given up',
    2,
    {
      member: () => ({ fastPathPort: undefined }),
      path: () => ({ fastPath: { port: 4790, state: 'blocked' } }),
    },
  ],
  [
    'a port of one node',
    4,
    blockDataPath,
    'port-blocked host3: from host1, host2 and host4 to host3',
  ],
  [
    'a port of one of two nodes',
    2,
    { path: (_, to) => to === 1 && BLOCKED },
    'port-blocked host1: from host2 to host1',
  ],
  ['a port of one node among 300', 300, blockDataPath, 'port-blocked host3: and 27 more to host3'],
  ['a port everywhere', 3, { path: () => BLOCKED }, 'port-blocked host1,host2,host3: between'],
  [
    'a port between two zones',
    5,
    { path: (from, to) => from > 3 !== to > 3 && BLOCKED },
    'port-blocked host4,host5: between host4 and host5 and the nodes host1, host2 and host3',
  ],
  [
    'two ports of two nodes',
    4,
    { path: (_, to) => (to === 2 && BLOCKED) || (to === 4 && { isGossipUdpOpen: false }) },
    'port-blocked host2: 4789/udp',
    'port-blocked host4: 7946/udp',
  ],
  [
    'the same rule on all hosts',
    3,
    { host: () => ({ drops: [DROP] }), path: () => BLOCKED },
    'firewall host1,host2,host3: drops incoming packets to 4789/udp',
  ],
  [
    'loss that also delays queries and sessions',
    3,
    {
      path: (from, to) =>
        [from, to].includes(2) && { ...open({ loss: { sent: 150, lost: 45 } }), ...TLS_FAILURE },
      member: (host) => host === 2 && NO_SESSION,
    },
    'packet-loss host2: about 30 %',
  ],
  [
    'an agent that does not keep up',
    3,
    {
      unexamined: [3],
      path: (_, to) => to === 3 && { ...BLOCKED, queryFailure: { code: 'timeout', reason: '' } },
    },
    'agent-slow host3: overloaded',
  ],
  [
    'a peer whose MTU is too small for gossip',
    3,
    {
      host: (host) => host === 3 && { underlay: { device: 'eth0', mtuBytes: 1200, mac: '' } },
      path: (_, to) => to === 3 && open({ limitBytes: 1200 }),
    },
    'mtu host3: from host1 and host2 to host3 without an ICMP error, because',
  ],
  [
    'a stopped manager',
    3,
    {
      node: (host) => ({ isSelf: host === 2 }),
      unexamined: [1],
      path: (_, to) => to === 1 && REFUSED,
      member: () => NO_SESSION,
    },
    'agent-stopped host1: no agent runs',
  ],
  [
    'two dead hosts',
    4,
    { unexamined: [3, 4], path: (_, to) => to > 2 && SILENT },
    'node-unreachable host3,host4: down or cut off',
  ],
  [
    'a cut-off host',
    3,
    { unexamined: [2, 3], path: () => SILENT },
    'node-isolated host1: reaches none of the other nodes, so either their hosts are down, or its own link',
  ],
  [
    'a duplicate address, seen from outside',
    3,
    { unexamined: [3], path: (_, to) => to === 3 && { ...REFUSED, claimants: ['aa', 'bb'] } },
    'duplicate-address host3: aa and bb',
  ],
  [
    'a node that has joined again',
    3,
    {
      unexamined: [3],
      node: (host) => host === 3 && { address: '10.0.0.2', state: 'dead' },
      path: (_, to) => to === 3 && SILENT,
    },
    'stale-node host3: host2 now has its address',
  ],
  [
    'a lost address',
    2,
    { host: (host) => host === 1 && { underlay: undefined }, unexamined: [2], path: () => SILENT },
    'address-missing host1: No interface',
  ],
  [
    "the leader's clock",
    3,
    { path: clockOf(1, 60_000) },
    'clock host1: 1m00s ahead of that of host2 and host3',
  ],
  ['one of two clocks', 2, { path: clockOf(2, -9_000) }, 'clock host2: 9s behind'],
  [
    'a clock that makes certificates look expired',
    2,
    {
      unexamined: [2],
      path: (from, to) => ({
        ...clockOf(1, 200 * DAY_MS)(from, to),
        ...TLS_FAILURE,
        certificateEndMs: NOW_MS - 110 * DAY_MS,
      }),
      member: () => ({
        certificate: { notBeforeMs: NOW_MS - 202 * DAY_MS, notAfterMs: NOW_MS - 110 * DAY_MS },
        ...NO_SESSION,
      }),
    },
    'clock host1: so TLS rejects',
  ],
  [
    'an expired certificate',
    3,
    {
      unexamined: [3],
      path: (_, to) => to === 3 && { ...TLS_FAILURE, certificateEndMs: NOW_MS - DAY_MS },
    },
    'certificate-expired host3: expired at 2025-12-31',
  ],
  [
    'a certificate from the future',
    2,
    {
      member: (host) =>
        host === 2 && {
          certificate: { notBeforeMs: NOW_MS + DAY_MS, notAfterMs: NOW_MS + 90 * DAY_MS },
        },
    },
    'certificate-expired host2: is not valid before',
  ],
  [
    'an overdue renewal',
    2,
    {
      member: (host) =>
        host === 2 && {
          certificate: { notBeforeMs: NOW_MS - 90 * DAY_MS, notAfterMs: NOW_MS + DAY_MS },
        },
    },
    'certificate-overdue host2: overdue',
  ],
  [
    'a locked manager',
    3,
    {
      member: (host) => ({ ...NO_SESSION, ...(host === 1 && { managerState: 'locked' }) }),
      path: (_, to) => to === 1 && { managerTcp: { port: 2377, state: 'refused' } },
    },
    'manager-locked host1: locked',
  ],
  [
    'a refused session',
    3,
    { member: (host) => host > 1 && NO_SESSION },
    'no-session host2,host3: Cannot reach',
  ],
  [
    'a full conntrack table',
    3,
    {
      host: (host) => host === 2 && { conntrack: { entries: 999, limit: 1_000 } },
      path: (_, to) => to === 2 && { isGossipUdpOpen: false },
    },
    'conntrack-full host2: 1000 entries',
  ],
  [
    'a host that refuses real-time priority',
    2,
    { host: (host) => host === 2 && { priorityRefusal: 'EPERM' } },
    'priority-refused host2: (EPERM)',
  ],
  [
    'a full disk',
    2,
    {
      host: (host) =>
        host === 2 && { fullDirectories: [{ path: '/var/lib/weft', isReadOnly: false }] },
    },
    'disk-full host2: /var/lib/weft is full',
  ],
  [
    'a subnet that overlaps a route of all hosts',
    3,
    {
      member: () => ({
        networkConflicts: [
          { network: 'app', subnet: '10.0.0.0/24', holder: 'eth0', hasNames: true },
        ],
      }),
    },
    'subnet-overlap host1,host2,host3: 10.0.0.0/24',
  ],
  [
    'an old node',
    3,
    {
      unexamined: [3],
      node: (host) => host === 3 && { version: '1.1.0', isTooOld: true },
      path: (_, to) =>
        to === 3 && { queryFailure: { code: 'too-old', reason: '' }, clock: undefined },
    },
    'version-skew host3: 1.2.0 on host1 and host2',
  ],
  [
    'an examination that fails without a symptom',
    2,
    { unexamined: [2] },
    'query-failed host2: no answer',
  ],
  ['a healthy cluster behind NAT', 3, { ...NAT, path: () => ({ fastPath: undefined }) }],
  ['an MTU of 1400 between sites', 3, { ...NAT, path: () => open({ limitBytes: 1400 }) }],
  [
    'an MTU of 1400 within a site',
    2,
    {
      ...NAT,
      path: (_, to) => ({ ...open({ limitBytes: 1400 }), directAddress: `192.168.0.${to}` }),
    },
    'mtu host2: more than 1400 bytes',
  ],
  [
    'an MTU of 1200 between sites',
    2,
    { ...NAT, path: () => open({ limitBytes: 1200 }) },
    'mtu host2: more than 1200 bytes',
  ],
  [
    'a port that a router does not forward',
    3,
    { ...NAT, ...blockDataPath },
    'port-blocked host3: probably by a router or a security group',
  ],
  [
    'a wrong outer address',
    3,
    { ...NAT, ...blockDataPath },
    'port-blocked host3: A wrong advertise-addr has the same effect',
  ],
  [
    'a router that forwards nothing',
    3,
    { ...NAT, unexamined: [3], path: (_, to) => to === 3 && SILENT },
    'node-unreachable host3: or its router or security group',
  ],
  [
    'a lost local address',
    2,
    { ...NAT, host: (host) => host === 1 && { underlay: undefined } },
    'address-missing host1: its local address 192.168.0.1',
  ],
  [
    'a duplicate local address',
    2,
    { ...NAT, host: (host) => host === 2 && { rivals: ['aa'] } },
    'duplicate-address host2: The address 192.168.0.2 of host2',
  ],
  [
    'a private address that only its own site reaches',
    3,
    {
      ...PRIVATE,
      path: (from, to) => from + to === 5 && (to === 3 ? SILENT : { data: undefined }),
    },
    'private-address host3: 10.0.0.3, which host2 cannot reach from another site. Set',
  ],
  [
    'a private address that nobody reaches',
    3,
    { ...PRIVATE, unexamined: [3], path: (_, to) => to === 3 && SILENT },
    'private-address host3: The host may also be down',
  ],
  [
    'a stopped agent with a private address',
    3,
    { ...PRIVATE, unexamined: [3], path: (_, to) => to === 3 && REFUSED },
    'agent-stopped host3: no agent runs',
  ],
  [
    'two nodes of a site without a direct path',
    3,
    { ...NAT, path: apart() },
    'no-direct-path host3: between host3 and host2, although the hosts share a site',
  ],
  [
    'a direct path that has fallen silent',
    3,
    {
      ...NAT,
      path: (from, to) => from + to === 5 && { ...SILENT, directAddress: `192.168.0.${to}` },
    },
    'no-direct-path host3: between host3 and host2',
  ],
  [
    'two sites with the same subnet and no path',
    3,
    { ...NAT, path: apart(9) },
    'port-blocked host3: probably by a router',
  ],
  [
    'a rule that knows only the advertised address of a neighbor',
    3,
    {
      ...NAT,
      path: apart(),
      host: (host) => ({
        ...NAT.host!(host),
        drops:
          host === 3 ? [{ ...DROP, peers: ['id2 direct'], localAddresses: ['192.168.0.2'] }] : [],
      }),
    },
    'firewall host3: the packets have local ones',
  ],
];

for (const [name, count, deviations, ...expected] of CASES) {
  test(`${name}: ${expected.length} findings`, (t) => {
    const { findings } = diagnose(surveyOf(count, deviations));
    const parts = expected.map((one) => one.split(': '));
    t.same(
      findings.map(({ code, nodes }) => `${code} ${nodes}`),
      parts.map(([head]) => head),
    );
    t.match(
      findings.map(({ text }) => text),
      parts.map(([, text]) => text),
    );
    t.end();
  });
}

test('two endpoints with one address give one finding, unless one is draining', (t) => {
  const endpointsOf = (state: string) =>
    ['10.1.0.5', 'fd00::5'].flatMap((address) => [
      { network: 'app', address, node: 'host1', task: 'web.1', state: 'active' },
      { network: 'app', address, node: 'host2', task: 'db.1', state },
    ]);
  const { findings } = diagnose({ ...surveyOf(2), endpoints: endpointsOf('active') });
  t.same(
    findings.map(({ code }) => code),
    ['duplicate-endpoint'],
  );
  t.match(findings[0]?.text, '10.1.0.5 of network app belongs to web.1 on host1 and db.1 on host2');
  t.same(diagnose({ ...surveyOf(2), endpoints: endpointsOf('draining') }).findings, []);
  t.end();
});

test('another node can neither choose a command nor send control characters', (t) => {
  const missing = [{ what: 'nft\n\u001b[2J', why: 'x', fix: 'apt-get install nftables; id' }];
  const [finding] = diagnose(surveyOf(2, { host: () => ({ missing }) })).findings;
  t.equal(finding?.command, 'journalctl -u weft');
  t.notMatch(finding?.text, /\p{Cc}/u);
  t.end();
});

test('nodes that a restore has replaced count neither as missing nor in the paths', (t) => {
  const survey = surveyOf(3);
  const former = survey.nodes.map(({ examination: _, ...node }) => ({
    ...node,
    id: `former-${node.id}`,
    isSelf: false,
    isSelected: false,
    state: 'unknown' as const,
  }));
  const report = diagnose({ ...survey, nodes: [...survey.nodes, ...former] });
  t.match(report, { paths: { tested: 6, total: 6 } });
  t.same(report.missing, []);
  t.same(
    report.findings.map(({ code }) => code),
    ['stale-node', 'stale-node', 'stale-node'],
  );
  t.end();
});

test('outside a cluster, a certain drop is a warning', (t) => {
  const drops = [DROP, { ...DROP, port: '2377/tcp', when: 'likely' } as const];
  const host = { ...HEALTHY_HOST, drops };
  const report = diagnoseLoneHost({ ...LONE, host });
  t.match(report.findings, [{ severity: 'warning', text: /packets to 4789\/udp\.$/ }]);
  t.end();
});

test('before a join, each obstacle on the way to the manager gives one finding', (t) => {
  type State = 'open' | 'refused' | 'silent';
  const found = (session: State, gossip: State, drops: FirewallDrop[] = [], hasRoute = true) => {
    const ports = {
      session: { port: 2377, state: session },
      gossip: { port: 7946, state: gossip },
    };
    const manager = { address: '10.0.0.2', hasRoute, ...ports };
    const { findings } = diagnoseLoneHost({ ...LONE, host: { ...HEALTHY_HOST, drops }, manager });
    return findings.map(({ severity, code }) => `${severity} ${code}`);
  };
  const outgoing = { ...DROP, role: 'client', port: '2377/tcp', when: 'likely' } as const;
  t.same(found('open', 'open', [outgoing]), []);
  t.same(found('silent', 'open', [outgoing]), ['fault firewall']);
  t.same(found('silent', 'silent'), ['fault port-blocked']);
  t.same(found('open', 'silent'), ['warning port-blocked']);
  t.same(found('refused', 'refused'), ['fault port-refused']);
  t.same(found('silent', 'silent', [], false), ['fault no-route']);
  t.end();
});

test('a failed check of several workers is one finding, with a command for a manager', async (t) => {
  const checks = [{ severity: 'fault', code: 'http-proxy-silent', text: 'it is silent' }] as const;
  const survey = surveyOf(3, { member: (host) => host > 1 && { checks: [...checks] } });
  t.match(diagnose(survey).findings, [
    { text: 'On host2 and host3, it is silent.', command: /--force weft-http$/, runOn: ['host1'] },
  ]);
});

test('each fault that bars tasks is one finding, with a command for that node', async (t) => {
  const full = [{ path: '/var/lib/weft', isReadOnly: false }];
  for (const [codes, fullDirectories, ...commands] of [
    [['sick-engine'], [], /restart containerd docker/],
    [['shutting-down'], [], /restart weft/],
    [['sick-disk'], [], /^dmesg/],
    [['sick-disk'], full, /^df/],
    [['sick-disk', 'sick-engine-disk'], full, /^df/, /^docker system df/],
  ] as const) {
    const checks = codes.map((code) => ({ severity: 'fault' as const, code, text: code }));
    const survey = surveyOf(2, {
      host: (host) => host === 2 && { fullDirectories: [...fullDirectories] },
      member: (host) => host === 2 && { checks },
    });
    const expected = commands.map((command) => ({ command, runOn: ['host2'] }));
    t.match(diagnose(survey).findings, { ...expected, length: expected.length });
  }
});

test('the sample of peers is mutual and bounded, and complete up to 33 nodes', (t) => {
  for (const count of [2, 33, 34, 100]) {
    const ids = Array.from({ length: count }, (_, index) => `${index}`);
    const peers = new Map(ids.map((id) => [id, samplePeers(ids, id, 32)]));
    t.ok([...peers.values()].every(({ length }) => length === Math.min(32, count - 1)));
    t.ok(ids.every((id) => peers.get(id)?.every((peer) => peers.get(peer)?.includes(id))));
    t.equal(samplePeers(ids, '1', count).length, count - 1);
  }
  t.end();
});
