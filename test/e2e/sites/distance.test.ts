// Three managers and two workers with default settings, on three distant sites with a lossy network.
// The routers forget idle connections early.
import { writeFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { EtcdClient } from '../../../src/store/etcd/etcd-client.ts';
import { CLIENT_SOCKET } from '../../../src/store/etcd/peer-socket.ts';
import { allReady, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { leaderOf, logOnFailure } from '../../support/lab/manager-hosts.ts';
import {
  type AgentStatus,
  HTTP_PORT,
  SERVER_COMMAND,
  TestClient,
} from '../../support/lab/services.ts';
import { addPublicHost, addressFlags, Site } from '../../support/lab/sites.ts';

const DURATION_MS = 1_000 * Number(process.env.DISTANCE_SECONDS ?? 20);
const ROUND_TRIP_MS = Number(process.env.DISTANCE_ROUND_TRIP_MS ?? 150);
const LOSS_PERCENT = 1;
const SITES = 3;
const NODES = 5;
const MTU_BYTES = 1_400;
const PUBLISHED = 8080;
/** Timeout of a wait. etcd adds members one at a time. */
const SLOW_MS = 120_000;
/** A router forgets a connection after 30 idle seconds, and then drops its segments. */
const FORGETFUL = ['timeout_established=30', 'loose=0'].map(
  (setting) => `net.netfilter.nf_conntrack_tcp_${setting}`,
);

/** Log lines that show a false alarm. */
const ALARMS: Readonly<Record<string, RegExp>> = {
  'nodes declared down': /"node is down/,
  'nodes without heartbeats': /"node sends no heartbeats/,
  'deaths in gossip': /"change":"failed"/,
  'changes of the leader': /"(this manager|another manager|no manager) leads"/,
  'silences of the leader': /"the leader has stopped responding"/,
  'lost sessions': /"session ended"|"connected to a manager"/,
  ejections: /"backend is ejected"/,
};
/** Log lines that a series of losses may cause, and from which the cluster recovers. */
const HICCUPS: Readonly<Record<string, RegExp>> = {
  suspicions: /"change":"suspected"/,
  'failed tunnels': /"a manager cannot be reached"/,
  'failed reports': /"status report failed"/,
};

async function startSites(lab: Lab): Promise<LabAgent[]> {
  const options = { mtuBytes: MTU_BYTES, roundTripMs: ROUND_TRIP_MS, lossPercent: LOSS_PERCENT };
  const sites: Site[] = [];
  for (let number = 1; number <= SITES; number++) {
    const site = await Site.open(lab, number, options);
    await lab.exec(site.router, ['sysctl', '-qw', ...FORGETFUL]);
    sites.push(site);
  }
  const agents: LabAgent[] = [];
  for (let index = 0; index < NODES; index++) {
    agents.push(new LabAgent(lab, await sites[index % SITES]!.addHost(`host${index + 1}`)));
  }
  await Promise.all(agents.map((agent) => agent.start()));
  return agents;
}

async function join(first: LabAgent, agents: readonly LabAgent[], role: string): Promise<void> {
  const token = (await first.weft('join-token', '-q', role)).stdout.trim();
  for (const agent of agents) {
    const isNear = agent.host.name === `host${SITES + 1}`;
    const address = `${isNear ? first.host.localAddress : first.host.address}:2377`;
    await agent.weft('join', ...addressFlags(agent.host), '--token', token, address);
  }
}

/** Returns the MTUs of all paths, or undefined for a path whose peer does not answer. */
async function pathMtus(agents: readonly LabAgent[]): Promise<(number | undefined)[]> {
  const all = await Promise.all(agents.map(({ api }) => api.json('GET', '/weft/status')));
  return (all as AgentStatus[])
    .flatMap(({ paths = [] }) => paths)
    .map(({ state, mtuBytes }) => (state === 'unanswered' ? undefined : mtuBytes));
}

test(`a cluster at ${ROUND_TRIP_MS} ms and ${LOSS_PERCENT} % loss`, {
  skip: !canMakeLab() && 'needs root',
  timeout: DURATION_MS + 600_000,
}, async (t) => {
  const lab = new Lab();
  const agents = await startSites(lab).catch(async (error: unknown) => {
    await lab.close();
    throw error;
  });
  t.teardown(() => lab.close());
  logOnFailure(t, agents);
  const [managers, workers] = [agents.slice(0, 3), agents.slice(3)];
  const [first, second] = managers as [LabAgent, LabAgent];
  await first.weft('init', '--ha', ...addressFlags(first.host));
  await Promise.all([join(first, managers.slice(1), 'manager'), join(first, workers, 'worker')]);
  await allReady(first, NODES);

  const endpoints = [`unix:${second.runDirectory}/etcd/${CLIENT_SOCKET}`];
  const etcd = await EtcdClient.open({ endpoints, log: SILENT_LOG });
  t.teardown(() => etcd.close());
  const raftTerm = async () => Number((await etcd.call('Maintenance/Status', {})).raftTerm);
  const create = ['service', 'create', '--runtime', 'process', '--name'];
  const signal = `${lab.folder}/speak`;
  const quiet = `until [ -e ${signal} ]; do sleep 0.5; done; echo late; exec sleep 1d`;
  await Promise.all([
    first.weft(
      ...create,
      'web',
      '--replicas',
      '3',
      '-p',
      `${PUBLISHED}:${HTTP_PORT}`,
      ...SERVER_COMMAND,
    ),
    first.weft(...create, 'quiet', '--constraint', 'node.hostname==host3', 'sh', '-c', quiet),
  ]);
  const query = { follow: 1, stdout: 1 };
  const idleLog = await second.api.stream('GET', '/services/quiet/logs', { query });
  const hasSettled = async () => {
    const { members } = await etcd.call('Cluster/MemberList', {});
    const mtus = (await pathMtus(agents)).filter((bytes = 0) => bytes >= MTU_BYTES);
    const voters = members.filter(({ isLearner }) => !isLearner);
    return (voters.length === 3 && mtus.length === NODES * (NODES - 1)) || undefined;
  };
  await eventually('all managers vote, and all paths have their MTU', hasSettled, SLOW_MS);

  await t.test(
    'no node is declared down, and the leader does not change',
    { timeout: DURATION_MS + SLOW_MS },
    async (t) => {
      const [leader, term] = [await leaderOf(managers), await raftTerm()];
      const lines: string[] = [];
      for (const agent of agents) agent.onLog = (line) => lines.push(`${agent.host.name} ${line}`);
      const client = await TestClient.start(lab, addPublicHost(lab, 'client', 100));
      const urls = agents.map(({ host }) => `http://${host.address}:${PUBLISHED}/`);
      const counts = { updates: 0, requests: 0, 'failed requests': 0, 'lowered MTUs': 0 };
      const endMs = performance.now() + DURATION_MS;
      const repeat = async (step: () => Promise<void>): Promise<void> => {
        while (performance.now() < endMs) await Promise.all([step(), delay(1_000)]);
      };
      await Promise.all([
        repeat(async () => {
          const manager = managers[counts.updates++ % managers.length]!;
          await manager.weft(
            'service',
            'update',
            '--force',
            '--update-order',
            'start-first',
            '--update-parallelism',
            '0',
            'web',
          );
        }),
        repeat(async () => {
          const replies = await client.get(urls, 10, 30_000);
          const failed = replies.filter(({ ok }) => !ok);
          for (const { error } of failed) t.comment(`failed request: ${error}`);
          counts.requests += replies.length;
          counts['failed requests'] += failed.length;
        }),
        repeat(async () => {
          const mtus = await pathMtus(agents);
          counts['lowered MTUs'] += mtus.filter((bytes = 0) => bytes < MTU_BYTES).length;
        }),
      ]);

      const matching = (pattern: RegExp) => lines.filter((line) => pattern.test(line));
      const logged = Object.entries({ ...ALARMS, ...HICCUPS }).map(([name, pattern]) => [
        name,
        matching(pattern).length,
      ]);
      logged.push(['elections in etcd', (await raftTerm()) - term]);
      t.comment([...logged, ...Object.entries(counts)].map((row) => row.join(': ')).join(', '));
      for (const [name, pattern] of Object.entries(ALARMS))
        t.same(matching(pattern), [], `no ${name}`);
      t.equal((await leaderOf(managers)).host.name, leader.host.name);
      t.equal(counts['lowered MTUs'], 0, 'no path MTU is lowered');
    },
  );

  await t.test('keepalives hold the mappings of idle connections', async (t) => {
    const ports = '( sport = :2377 or dport = :2377 )';
    // While a segment is unacknowledged, ss shows the retransmission timer instead.
    const timer = /timer:\((on,|keepalive,(\d+ms|(1?\d|2[0-5])(\.\d+ms|sec)))/;
    for (const { host } of agents) {
      await eventually(`each connection of ${host.name} has a keepalive within 25 s`, async () => {
        const { stdout } = await lab.exec(host, ['ss', '-Htno', 'state', 'established', ports]);
        return (
          stdout
            .trim()
            .split('\n')
            .every((line) => timer.test(line)) || undefined
        );
      });
    }
    writeFileSync(signal, '');
    const { value } = await idleLog[Symbol.asyncIterator]().next();
    t.match(
      Buffer.from(value ?? []).toString(),
      /late/,
      'a log that was followed all along goes on',
    );
  });

  await t.test(
    'a dead leader is replaced, and declared down',
    { timeout: 2 * SLOW_MS },
    async (t) => {
      const dead = await leaderOf(managers);
      const rest = managers.filter((manager) => manager !== dead);
      const startMs = performance.now();
      lab.ip(['link set eth0 down'], dead.host);
      for (const pid of lab.pids(dead.host)) process.kill(pid, 'SIGKILL');
      const successor = await leaderOf(rest);
      t.comment(`replaced after ${Math.round(performance.now() - startMs)} ms`);
      await successor.api.json('POST', '/configs/create', {
        body: { Name: 'later', Data: 'eA==' },
      });
      t.match(await successor.shows(new RegExp(`${dead.host.name} +Down`), 'node', 'ls'), /Leader/);
    },
  );
});
