// Runs `weft doctor` on faults and healthy clusters for which CI has no time. See
// `npm test -- --suite doctor`.
import { execFileSync, spawn } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { test } from 'tap';
import { FIRST_RELEASE, releaseProgram } from '../releases/release.ts';
import { allReady, LabAgent, WEFT } from '../support/lab/cluster.ts';
import {
  checkFault,
  doctor,
  type Fault,
  inNetwork,
  onHost,
  recovery,
  restartWith,
  shell,
  startWard,
  takeAddress,
} from '../support/lab/doctor-faults.ts';
import { setClock } from '../support/lab/faults.ts';
import { Lab } from '../support/lab/lab.ts';
import { join } from '../support/lab/manager-hosts.ts';

const TIMEOUT_MS = 1_500_000;

const stopAgent =
  (index: 0 | 2): Fault['begin'] =>
  async ({ agents }) => {
    await agents[index].stop();
    return () => agents[index].start();
  };

const pullCable: Fault['begin'] = async ({ lab, agents }) => {
  lab.setLink(agents[2].host, false);
  return () => lab.setLink(agents[2].host, true);
};

const inputRule = (rule: string): Fault['begin'] =>
  onHost(
    2,
    `nft 'table inet f { chain in { type filter hook input priority 0; ${rule}; }; }'`,
    'nft delete table inet f',
  );

const FURTHER: readonly Fault[] = [
  {
    name: 'the network blocks the UDP port of gossip',
    begin: inNetwork('egress', 3, 'udp dport 7946'),
    finding: {
      code: 'port-blocked',
      nodes: ['host3'],
      text: /7946\/udp are blocked from host1 and host2 to host3/,
    },
  },
  {
    name: 'the network blocks the fast path port',
    begin: inNetwork('ingress', 3, 'udp dport 4790'),
    finding: {
      code: 'port-blocked',
      nodes: ['host3'],
      text: /4790\/udp are blocked from host3 to host1 and host2/,
    },
  },
  {
    name: 'the network blocks the port of queries, so the node cannot be examined',
    begin: inNetwork('egress', 3, 'tcp dport 7946'),
    finding: {
      code: 'port-blocked',
      nodes: ['host3'],
      text: /7946\/tcp are blocked .* or by a rule on host3/,
    },
  },
  {
    name: 'a rule drops packets at random',
    begin: inputRule('udp dport 4789 numgen random mod 4 0 drop'),
    finding: {
      code: 'firewall',
      nodes: ['host3'],
      text: /handle 2 of chain in .* drops some incoming/,
    },
    isCured: true,
  },
  {
    name: 'a rule drops large packets',
    begin: inputRule('meta l4proto udp meta length > 1300 drop'),
    finding: { code: 'firewall', nodes: ['host3'], text: /drops large incoming/ },
    isCured: true,
  },
  {
    name: 'a firewall drops everything, seen from outside',
    begin: inputRule('policy drop; iif lo accept'),
    finding: { code: 'ports-blocked', nodes: ['host3'], text: /is up but answers on none/ },
  },
  {
    name: 'a firewall drops everything, seen from inside',
    begin: inputRule('policy drop; iif lo accept'),
    askedAt: 2,
    finding: {
      code: 'firewall',
      nodes: ['host3'],
      text: /policy of chain in .* incoming replies from/,
    },
    isCured: true,
  },
  {
    name: 'strict reverse path filtering meets an asymmetric route',
    begin: onHost(
      2,
      `ip link add side type veth peer name far; ip link set far up; ip link set side up
       sysctl -w net.ipv4.conf.side.forwarding=1 net.ipv4.conf.eth0.rp_filter=1
       ip route add 172.30.0.2/32 dev side`,
      'ip link del side; sysctl -w net.ipv4.conf.eth0.rp_filter=0',
    ),
    finding: { code: 'rp-filter', nodes: ['host3'], text: /packets of host2 on eth0/ },
  },
  {
    name: 'strict reverse path filtering meets a second uplink',
    begin: onHost(
      2,
      `ip link add side up type veth peer name far; ip link set far up
       sysctl -w net.ipv4.conf.side.rp_filter=1
       ip route add default dev eth0 metric 7; ip route add default dev side metric 8`,
      'ip link del side; ip route del default dev eth0 metric 7',
    ),
    finding: { code: 'rp-filter', nodes: ['host3'], text: /behind the gateway of side/ },
    isCured: true,
  },
  {
    name: 'forwarding is off on the underlay',
    begin: onHost(2, 'sysctl -w net.ipv4.conf.eth0.forwarding=0', 'true'),
    finding: { code: 'forwarding-off', nodes: ['host3'], text: /off for eth0/ },
    isCured: true,
  },
  {
    name: 'a clock is an hour ahead',
    begin: async ({ agents }) => {
      setClock(agents[2], 3_600);
      return () => setClock(agents[2], 0);
    },
    finding: { code: 'clock', nodes: ['host3'], text: /1h00m ahead of that of host1 and host2\./ },
  },
  {
    name: 'the clock of the asking host is so far ahead that TLS fails',
    begin: async (ward) => {
      const { agents } = ward;
      setClock(agents[2], 200 * 86_400);
      await restartWith(ward, agents[2].environment);
      return () => setClock(agents[2], 0);
    },
    askedAt: 2,
    finding: { code: 'clock', nodes: ['host3'], text: /ahead of that of host1 and host2, so TLS/ },
  },
  {
    name: "a worker's agent has stopped",
    begin: stopAgent(2),
    finding: { code: 'agent-stopped', nodes: ['host3'], text: /no agent runs/ },
  },
  {
    name: 'the only manager has stopped',
    begin: stopAgent(0),
    finding: { code: 'agent-stopped', nodes: ['host1'], text: /no agent runs/ },
  },
  {
    name: 'an agent is frozen',
    begin: async ({ agents }) => {
      process.kill(agents[2].pid, 'SIGSTOP');
      return () => process.kill(agents[2].pid, 'SIGCONT');
    },
    finding: { code: 'agent-frozen', nodes: ['host3'], text: /answers nothing/ },
  },
  {
    name: "another host's cable is pulled",
    begin: pullCable,
    finding: { code: 'node-unreachable', nodes: ['host3'], text: /down or cut off/ },
  },
  {
    name: "the asking host's cable is pulled",
    begin: pullCable,
    askedAt: 2,
    finding: { code: 'node-isolated', nodes: ['host3'], text: /reaches none/ },
  },
  {
    name: "a subnet overlaps a host's route",
    begin: async ({ lab, agents }) => {
      // The manager refuses a subnet that overlaps a route which a node has already reported.
      await agents[0].weft('network', 'create', '--subnet', '10.99.1.0/24', 'clash');
      lab.ip(['route add 10.99.0.0/16 via 172.30.0.1'], agents[2].host);
      await agents[2].shows(/clash/, 'status');
      return () => agents[0].weft('network', 'rm', 'clash');
    },
    finding: { code: 'subnet-overlap', nodes: ['host3'], text: /10\.99\.1\.0\/24 overlaps/ },
  },
  {
    name: 'two hosts have the same name',
    begin: async (ward) => {
      const { agents } = ward;
      const restart = (hostname: string) => restartWith(ward, agents[2].environment, { hostname });
      await restart('host2');
      await agents[1].shows(/^(?!.*host3)/s, 'gossip', 'members');
      return () => restart('host3');
    },
    finding: { code: 'duplicate-name', nodes: ['host2'], text: /share the host name host2/ },
  },
];

await test('further faults', { timeout: TIMEOUT_MS }, async (t) => {
  const ward = await startWard(t);
  for (const fault of FURTHER) await t.test(fault.name, (t) => checkFault(t, ward, fault));
});

await test('an IPv6 cluster with several packet threads and one fast path', {
  timeout: TIMEOUT_MS,
}, async (t) => {
  const flags = [{ 'packet-threads': '3' }, { 'packet-threads': '2' }, { 'fast-path': 'off' }];
  const ward = await startWard(t, { ipv4: false, flags });
  for (const agent of ward.agents) t.same((await doctor(agent)).findings, [], 'is healthy');
  await checkFault(t, ward, {
    name: 'ip6tables',
    begin: onHost(2, 'ip6tables-nft -A OUTPUT -p udp --dport 4789 -j DROP', 'ip6tables-nft -F'),
    finding: {
      code: 'firewall',
      nodes: ['host3'],
      text: /ip6tables-nft .* outgoing packets to 4789/,
    },
    isCured: true,
  });
  await checkFault(t, ward, {
    name: 'duplicate address',
    begin: takeAddress,
    finding: { code: 'duplicate-address', nodes: ['host3'], text: /fd30:0:0:30::3 of host3/ },
  });
});

await test('no finding for late replies, a smaller MTU or a stateless filter', {
  timeout: TIMEOUT_MS,
}, async (t) => {
  const { lab, agents } = await startWard(t);
  lab.ip(['link set eth0 mtu 1450'], agents[0].host);
  await inNetwork('egress', 2, 'udp dport != { 4789, 4790, 7946 }')({ lab, agents });
  await recovery(agents[1]);
  const burners = Array.from({ length: availableParallelism() }, () =>
    spawn('sh', ['-c', 'while :; do :; done']),
  );
  // One agent runs for only a fifth of the time, in pauses of two seconds.
  const stalls = `while :; do kill -STOP ${agents[2].pid}; sleep 2; kill -CONT ${agents[2].pid}; sleep 0.5; done`;
  const load = [...burners, spawn('sh', ['-c', stalls])];
  try {
    for (let run = 0; run < 3; run += 1) t.same((await doctor(agents[1])).findings, []);
  } finally {
    for (const child of load) child.kill('SIGKILL');
  }
});

await test('a node of an earlier release is tested from outside', {
  timeout: TIMEOUT_MS,
}, async (t) => {
  const { lab, agents } = await startWard(t);
  const old = new LabAgent(lab, lab.addHost('old'), releaseProgram(FIRST_RELEASE));
  await old.start();
  await join(agents[0], old, 'worker');
  const codes = async () =>
    (await doctor(agents[1])).findings.map(({ code, nodes }) => `${code} ${nodes}`);
  await allReady(agents[0], 4);
  await agents[1].shows(/(:4789 +complete.*){3}/s, 'status');
  t.same(await codes(), ['version-skew old']);
  await inNetwork('egress', 4, 'udp dport 4789')({ lab, agents });
  t.same(await codes(), ['port-blocked old', 'version-skew old']);
});

await test('a host outside a cluster', { timeout: TIMEOUT_MS }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const agent = new LabAgent(lab, lab.addHost('lone'), WEFT);
  mkdirSync(agent.stateDirectory);
  execFileSync('mount', [
    '-t',
    'tmpfs',
    '-o',
    'size=4m,mode=700',
    'weft-test',
    agent.stateDirectory,
  ]);
  await agent.start();
  t.match((await agent.weft('doctor')).stdout, /in no cluster\.\nFound no problem\.\n$/);
  await shell(lab, agent.host, 'iptables-nft -P INPUT DROP');
  const { findings } = await doctor(agent);
  t.match(findings, [{ code: 'firewall', severity: 'warning', text: /2377\/tcp, 4789\/udp/ }]);
  await shell(lab, agent.host, findings[0]?.command ?? '');
  t.same((await doctor(agent)).findings, [], 'the printed command ends the finding');
  t.match(await agent.refused('doctor', '--node', 'x'), /Cannot find "x" among the nodes/);
  writeFileSync(`${agent.stateDirectory}/filler`, Buffer.alloc(3_500_000));
  t.match((await doctor(agent)).findings, [{ code: 'disk-full' }]);
  await agent.stop();
  t.match(await agent.refused('doctor'), /Start it with "weft agent"/);
});
