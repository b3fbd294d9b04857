// Upgrades agents one at a time from each release to the current program, then rolls one agent back.
// Runs with one manager and with three. Meanwhile, clients use every host's published ports, and a
// task uses the VIPs. restart-sizes.ts has the sizes. UPGRADE_FROM and UPGRADE_MANAGERS select runs.
import { readFile } from 'node:fs/promises';
import { type Test, test } from 'tap';
import type { AgentStatus } from '../../../src/cli/common/api-types.ts';
import { packageVersion } from '../../../src/io/package-version.ts';
import type { Service, Task } from '../../../src/protocol/docker/docker-api.ts';
import {
  FIRST_RELEASE,
  RELEASE_STOP_MS,
  RELEASES,
  releaseProgram,
  reportedVersion,
  SITE_RELEASES,
} from '../../releases/release.ts';
import { createFeatures, FeatureProbe } from '../../releases/release-features.ts';
import { createReleaseSite, type ReleaseSite } from '../../releases/release-site.ts';
import {
  allowLongRestarts,
  type Cluster,
  eventually,
  LabAgent,
  startCluster,
  WEFT,
} from '../../support/lab/cluster.ts';
import { doctor } from '../../support/lab/doctor-faults.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { logOnFailure, setRole } from '../../support/lab/manager-hosts.ts';
import {
  CONNECTIONS,
  START_TIMEOUT_MS,
  startBusyLoops,
  TASKS_PER_NODE,
} from '../../support/lab/restart-sizes.ts';
import { ECHO_PORT, runningTasks, tasksOf, vipOf } from '../../support/lab/services.ts';
import { type BrokenConnection, Chat } from '../../support/traffic/chat.ts';
import { fastPathIsOpen, fastPathStatusOf } from '../../support/traffic/established-flows.ts';
import { createVersionedService, Load } from '../../support/traffic/load.ts';

const PORT = 8080;
const TARGET = 80;
const REPLICAS = 3;
const PUBLISHED_ECHO = 7007;
/** Request rate of each client, per second. */
const LOAD = { rate: 10 };
/** Pattern of the error of a request whose connection was reset. */
const RESET = /ECONNRESET|ECONNREFUSED|socket hang up/;

/** Server that answers like the echo port of test-server.mjs, but starts no Node for each task. */
const ECHO_SERVER = [
  'socat',
  `TCP4-LISTEN:${ECHO_PORT},fork,backlog=511`,
  'SYSTEM:while read line; do echo $WEFT_TASK_NAME $line; done,nofork',
];

/** Health check of the service `checked`. */
const CHECK = { Test: ['CMD', 'true'], Interval: 2_000_000_000, Retries: 2 };

/** Way into the cluster, with the clients that use it. */
interface Entrance {
  readonly name: string;
  /** Host whose agent translates the clients' connections. */
  readonly node: LabHost;
  /** Requests on new connections, which pause between the restarts. */
  readonly load: Load;
  /** Busy connections, which stay open through all steps. */
  readonly chat: Chat;
}

interface Setup {
  readonly cluster: Cluster;
  readonly entrances: readonly Entrance[];
  /** Hosts whose agent keeps its connections while another node restarts. */
  readonly patient: Set<LabHost>;
  /** Absent for the first release, which lacks the features. */
  readonly features: FeatureProbe | undefined;
  readonly site: ReleaseSite | undefined;
}

/**
 * Starts three hosts that run a release, and creates the services and their clients.
 *
 * @param managers - Number of managers: 1 or 3.
 */
async function setUp(t: Test, lab: Lab, release: string, managers: number): Promise<Setup> {
  const outside = lab.addHost('client');
  const program = releaseProgram(release);
  const isLater = SITE_RELEASES.includes(release);
  // With three managers, both versions lead in turn. The other run stays on the fast path.
  const hasSite = isLater && managers > 1;
  const init = managers > 1 ? ['--ha', ...(hasSite ? ['--encryption', 'all'] : [])] : [];
  const cluster = await startCluster(lab, 3, init, program);
  const site = hasSite ? await createReleaseSite(t, cluster, outside) : undefined;
  const { manager, agents } = cluster;
  for (const agent of agents.slice(1, managers)) {
    await setRole(manager, agent, 'manager');
    await eventually(`${agent.host.name} is a manager`, async () => {
      const nodes = (await agent.api.json('GET', '/nodes').catch(() => [])) as readonly unknown[];
      return nodes.length === agents.length || undefined;
    });
  }
  // With several managers, an old leader judges the restarts. It would replace the tasks of a node
  // whose agent is away for 6 s.
  if (managers > 1) await allowLongRestarts(manager);
  // The run with one manager covers the endpoints that need several gossip packets.
  const echoReplicas = 3 * Math.ceil(TASKS_PER_NODE / managers);
  await manager.weft('network', 'create', 'app');
  const options = { port: PORT, replicas: REPLICAS, network: 'app' };
  const [urls, created] = await Promise.all([
    createVersionedService(cluster, outside, options),
    release !== FIRST_RELEASE && createFeatures(cluster, outside, program),
    createCheckedService(cluster),
    manager.weft(
      ...['service', 'create', '--name', 'caller', '--runtime', 'process', '--network', 'app'],
      ...['--detach', '--constraint', 'node.hostname==host3', 'sleep', 'infinity'],
    ),
  ]);
  await manager.weft(
    ...['service', 'create', '--detach', '--name', 'echo', '--runtime', 'process'],
    ...['--network', 'app', '--replicas', `${echoReplicas}`],
    ...['--publish', `${PUBLISHED_ECHO}:${ECHO_PORT}`, ...ECHO_SERVER],
  );
  await runningTasks(cluster, 'echo', echoReplicas, START_TIMEOUT_MS);
  const features = created ? await FeatureProbe.start(cluster, created) : undefined;
  const entrances = await openEntrances(cluster, outside, urls);
  startBusyLoops(lab, outside);
  const patient = new Set(isLater ? agents.map(({ host }) => host) : []);
  return { cluster, entrances, patient, features, site };
}

/**
 * Opens the busy connections to each host's published port, and from a task to the VIP.
 *
 * @param urls - URL of the service `web` on each host.
 */
async function openEntrances(
  cluster: Cluster,
  outside: LabHost,
  urls: readonly string[],
): Promise<readonly Entrance[]> {
  const { lab, agents } = cluster;
  const [caller] = await runningTasks(cluster, 'caller', 1);
  if (caller === undefined) throw new Error('Expected a task of caller');
  const [web, echo] = [await vipOf(cluster, 'web', 'app'), await vipOf(cluster, 'echo', 'app')];
  const count = Math.ceil(CONNECTIONS / (agents.length + 1));
  const entrances = [
    ...agents.map(({ host }, index) => ({
      name: `the ports of ${host.name}`,
      node: host,
      from: outside,
      url: urls[index] ?? '',
      chat: new Chat(lab, outside, { ...host, port: PUBLISHED_ECHO }, count),
    })),
    {
      name: 'the VIPs',
      node: caller.agent.host,
      from: caller.netns,
      url: `http://${web.vip}:${TARGET}`,
      chat: new Chat(lab, caller.netns, { address: echo.vip, port: ECHO_PORT }, count),
    },
  ];
  await eventually('all connections are open', async () => {
    const reports = await Promise.all(entrances.map(({ chat }) => chat.report()));
    return reports.every(({ tasks }) => tasks.length === count) || undefined;
  });
  return await Promise.all(
    entrances.map(async ({ from, url, ...entrance }) => {
      const load = await Load.start(lab, from, [url], LOAD);
      await load.pause();
      return { ...entrance, load };
    }),
  );
}

/** Creates a service with the settings that the two versions spell or read differently. */
async function createCheckedService(cluster: Cluster): Promise<void> {
  const Env = ['PLACE={{.Node.Hostname}}'];
  const body = {
    Name: 'checked',
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: { ContainerSpec: { Command: ['sleep', 'infinity'], Env, HealthCheck: CHECK } },
    UpdateConfig: { Order: 'start-first' },
    EndpointSpec: { Ports: [{ TargetPort: TARGET }] },
  };
  await cluster.manager.api.json('POST', '/services/create', { body });
  await runningTasks(cluster, 'checked', 1, START_TIMEOUT_MS);
}

/** Checks a new manager against the command line and the workers of a release. */
async function checkMixedCluster(t: Test, cluster: Cluster, release: string): Promise<void> {
  const { lab, manager, agents } = cluster;
  const inspect = async () => (await manager.api.json('GET', '/services/checked')) as Service;
  const before = await inspect();
  t.same(before.Spec.TaskTemplate.ContainerSpec.Healthcheck, CHECK);
  // Only the first release reads an absent value as 1. Later releases read 0, as Docker does.
  const parallelism = release === FIRST_RELEASE ? 1 : 0;
  t.equal(before.Spec.UpdateConfig?.Parallelism, parallelism, 'updates keep their parallelism');

  const oldCli = new LabAgent(lab, manager.host, releaseProgram(release));
  await oldCli.weft('service', 'update', '--detach', '--label-add', 'by=old', 'checked');
  const after = await inspect();
  t.same(after.Spec, { ...before.Spec, Labels: { ...before.Spec.Labels, by: 'old' } });
  t.same(after.Endpoint, before.Endpoint, 'the automatic port stays');

  const Data = btoa('{{printf "%s!" .Node.Hostname}}');
  const body = { Name: 'filled', Data, Templating: { Name: 'golang' } };
  await manager.api.json('POST', '/configs/create', { body });
  const worker = agents.at(-1)?.host.name;
  await manager.weft(
    ...['service', 'create', '--name', 'reader', '--runtime', 'process', '--detach'],
    ...['--config', 'source=filled,target=/run/filled', '--constraint', `node.hostname==${worker}`],
    ...['sleep', 'infinity'],
  );
  const [reader] = await runningTasks(cluster, 'reader', 1);
  t.equal(await readFile(`/proc/${reader?.pid}/root/run/filled`, 'utf8'), `${worker}!`);
  await manager.api.json('DELETE', '/services/reader');
  await manager.api.json('DELETE', '/configs/filled');
}

/** Checks that the doctor of an upgraded agent names exactly the hosts that still run the release. */
async function checkSkew(t: Test, agent: LabAgent, release: string, old: string[]): Promise<void> {
  const skewOf = async () =>
    (await doctor(agent)).findings.find(({ code }) => code === 'version-skew');
  // Gossip needs a moment to spread the version of a restarted agent.
  const { text = '' } = await eventually(`the doctor finds ${old.length} old nodes`, async () => {
    const skew = await skewOf();
    return (skew?.nodes ?? []).join() === old.join() ? { text: skew?.text } : undefined;
  });
  const versions = old.length === 0 ? [] : [reportedVersion(release), packageVersion()];
  t.strictSame(text.match(/\d+\.\d+\.\d+\S*/g) ?? [], versions);
}

/** Checks a new task with a veth against a task of the earlier release on another host. */
async function checkOldAndNewTask(t: Test, cluster: Cluster): Promise<void> {
  const { lab, manager } = cluster;
  await manager.weft(
    ...['service', 'create', '--name', 'fresh', '--runtime', 'process', '--network', 'app'],
    ...['--detach', '--constraint', 'node.hostname==host2', 'sleep', 'infinity'],
  );
  const [[fresh], [old]] = [
    await runningTasks(cluster, 'fresh', 1),
    await runningTasks(cluster, 'caller', 1),
  ];
  if (fresh === undefined || old === undefined) throw new Error('Expected two tasks');
  await fastPathIsOpen(cluster);
  const misses = async () =>
    (await fastPathStatusOf(old.agent)).dataPlane.packets['fast-path-misses'] ?? 0;
  const before = await misses();
  for (const [from, to, kind] of [
    [fresh, old, 'veth'],
    [old, fresh, 'tun'],
  ] as const) {
    const script = `ip -d link show eth0; ping -c 40 -i 0.01 -w 60 ${to.address}`;
    const { stdout } = await lab.exec(from.netns, ['sh', '-ec', script]);
    t.match(stdout, new RegExp(`^ +${kind} `, 'm'));
    t.equal(new Set(stdout.match(/icmp_seq=([1-3]?\d|40) /g)).size, 40, 'no ping is lost');
  }
  t.ok((await misses()) > before, 'the TAP receives through the fast path port');
}

/**
 * Restarts an agent with another program under load, and checks that nothing fails.
 *
 * One exception remains. An agent of the first two releases may reset its connections to the tasks
 * of another node while that node restarts. The test only counts those connections.
 *
 * @returns the new agent
 */
async function replace(t: Test, setup: Setup, agent: LabAgent, program: string): Promise<LabAgent> {
  const { cluster, entrances, patient, site } = setup;
  const { lab } = cluster;
  const own = (await tasksOf(cluster, 'echo')).filter((task) => task.agent.host === agent.host);
  const isOnRestarted = ({ task }: BrokenConnection) => own.some(({ id }) => task.endsWith(id));
  await Promise.all(entrances.map(({ load }) => load.resume()));
  const next = new LabAgent(lab, agent.host, program);
  logOnFailure(t, [agent, next]);
  const stopMs = performance.now();
  await agent.stop(program === WEFT ? RELEASE_STOP_MS : undefined);
  t.comment(`the stop took ${Math.round(performance.now() - stopMs)} ms`);
  await next.start(site?.flagsOf(agent.host));
  t.comment(`the restart took ${Math.round(performance.now() - stopMs)} ms`);
  await eventually('the new agent has a session', async () => {
    const status = (await next.api.json('GET', '/weft/status')) as AgentStatus;
    return status.cluster?.connected || undefined;
  });
  const reports = await Promise.all(
    entrances.map(async (one) => ({
      ...one,
      ...(await one.load.pause()),
      ...(await one.chat.report()),
    })),
  );
  for (const { name, node, requests, failed, errors, tasks, broken } of reports) {
    if (node === agent.host || patient.has(node)) {
      t.same(errors, [], `${name}: all of ${requests} requests are answered`);
      t.same(broken, [], `${name}: none of ${tasks.length} connections breaks`);
      continue;
    }
    const others = broken.filter((one) => !isOnRestarted(one));
    t.same(others, [], `${name}: no connection to the tasks of other nodes breaks`);
    const unexplained = errors.filter((error) => !RESET.test(error));
    t.same(unexplained, [], `${name}: each of ${requests} requests is answered or reset`);
    t.comment(
      `${name}: the old agent broke ${broken.length} of ${tasks.length} connections, and ${failed} requests`,
    );
  }
  if (program === WEFT) patient.add(agent.host);
  await setup.features?.check(t);
  await site?.check(t);
  return next;
}

const { UPGRADE_FROM = RELEASES.join(), UPGRADE_MANAGERS = '1,3' } = process.env;
const RUNS = UPGRADE_FROM.split(',').flatMap((release) =>
  UPGRADE_MANAGERS.split(',').map((count) => ({ release, managers: Number(count) })),
);

for (const { release, managers } of RUNS) {
  test(`a rolling upgrade from ${release} with ${managers} of 3 hosts as managers loses no task`, {
    skip: !canMakeLab() && 'needs root',
    timeout: START_TIMEOUT_MS + 300_000,
  }, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const old = releaseProgram(release);
    const setup = await setUp(t, lab, release, managers);
    const { cluster } = setup;
    const services = (await cluster.manager.api.json('GET', '/services')) as readonly Service[];
    const serviceIds = services.map(({ ID }) => ID);
    const pids = async () =>
      ((await cluster.manager.api.json('GET', '/tasks')) as readonly Task[])
        .filter(({ ServiceID }) => serviceIds.includes(ServiceID))
        .map(({ ID, DesiredState, Status }) =>
          [ID, DesiredState, Status.State, Status.ContainerStatus?.PID].join(),
        )
        .sort();
    const before = await pids();
    const upgraded: LabAgent[] = [];

    for (const agent of cluster.agents) {
      await t.test(`${agent.host.name} is upgraded to the current weft version`, async (t) => {
        upgraded.push(await replace(t, setup, agent, WEFT));
      });
      const [manager] = upgraded;
      if (managers > 1 || manager?.host !== agent.host) continue;
      await t.test('the new manager serves the old command line and old workers', (t) =>
        checkMixedCluster(t, { ...cluster, manager }, release),
      );
      await t.test('the doctor names the nodes that lack the upgrade', (t) =>
        checkSkew(t, manager, release, ['host2', 'host3']),
      );
    }

    const [first] = upgraded;
    if (first !== undefined) {
      await t.test('the doctor finds one version', (t) => checkSkew(t, first, release, []));
    }
    if (release === FIRST_RELEASE && managers === 1 && first !== undefined) {
      await t.test('a task of the earlier release talks to a task on the fast path', (t) =>
        checkOldAndNewTask(t, { lab, agents: upgraded, manager: first }),
      );
    }

    await t.test('a manager is rolled back to the earlier weft version', async (t) => {
      const [manager] = upgraded;
      if (manager === undefined) return;
      const configs = async (agent: LabAgent) =>
        (await agent.list('config', 'ls')).map(({ Name }) => Name).sort();
      const earlier = await configs(manager);
      await manager.weft('config', 'create', 'made-later', '/etc/hostname');
      const back = await replace(t, setup, manager, old);
      t.same(
        await configs(back),
        [...earlier, 'made-later'].sort(),
        'the old release reads the config that the new release created',
      );
      const { Spec } = (await back.api.json('GET', '/services/checked')) as Service;
      t.match(JSON.stringify(Spec), /"Health[Cc]heck":\{"Test":\["CMD","true"\]/);
    });

    t.same(await pids(), before, 'no task was lost or replaced');
  });
}
