// Upgrades agents one at a time from the first release to the current program, then rolls one agent
// back. Runs with one manager and with three. Meanwhile, clients send requests to every host's
// published port and from a task to the VIP.
import { readFile } from 'node:fs/promises';
import { type Test, test } from 'tap';
import type { Service } from '../../src/core/docker-api.ts';
import {
  allowLongRestarts,
  type Cluster,
  eventually,
  LabAgent,
  startCluster,
  taskNetns,
  WEFT,
} from '../support/cluster.ts';
import { fastPathIsOpen, fastPathStatusOf } from '../support/established-flows.ts';
import { canMakeLab, Lab, type LabHost } from '../support/lab.ts';
import { createVersionedService, Load } from '../support/load.ts';
import { setRole } from '../support/manager-hosts.ts';
import { FIRST_RELEASE, releaseProgram } from '../support/release.ts';
import { runningTasks, vipOf } from '../support/services.ts';

const PORT = 8080;
const TARGET = 80;
const REPLICAS = 3;
/** Request rate of each client, per second. */
const LOAD = { rate: 20 };

/** Health check of the service `checked`. */
const CHECK = { Test: ['CMD', 'true'], Interval: 500_000_000, Retries: 7 };

interface Setup {
  readonly cluster: Cluster;
  /** Clients that generate load, each with the URLs that it requests. */
  readonly clients: readonly { readonly host: LabHost; readonly urls: readonly string[] }[];
}

/**
 * Starts three hosts that run `program`, and creates a service and its clients.
 *
 * @param managers - Number of managers: 1 or 3.
 */
async function setUp(lab: Lab, program: string, managers: number): Promise<Setup> {
  const outside = lab.addHost('client');
  // A restart on a busy host can outlast the failure detection of the `lan` profile. The peers would
  // then reset the connections to the node's tasks, as they must for a dead node.
  const init = ['--gossip-profile', 'wan', ...(managers > 1 ? ['--ha'] : [])];
  const cluster = await startCluster(lab, 3, init, program);
  const { manager, agents } = cluster;
  for (const agent of agents.slice(1, managers)) {
    await setRole(manager, agent, 'manager');
    await eventually(`${agent.host.name} is a manager`, async () => {
      const nodes = await agent.list('node', 'ls').catch(() => []);
      return nodes.length === agents.length || undefined;
    });
  }
  await allowLongRestarts(manager);
  await manager.weft('network', 'create', 'app');
  const options = { port: PORT, replicas: REPLICAS, network: 'app' };
  const urls = await createVersionedService(cluster, outside, options);
  await manager.weft(
    ...['service', 'create', '--name', 'caller', '--runtime', 'process', '--network', 'app'],
    ...['--constraint', 'node.hostname==host3', 'sleep', 'infinity'],
  );
  await createCheckedService(cluster);
  const [caller] = await runningTasks(cluster, 'caller', 1);
  const { vip } = await vipOf(cluster, 'web', 'app');
  const netns = caller === undefined ? '' : taskNetns(lab, caller.agent, caller.id);
  const task = { ...outside, name: 'a task', netns };
  const clients = [
    { host: outside, urls },
    { host: task, urls: [`http://${vip}:${TARGET}`] },
  ];
  return { cluster, clients };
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
  await runningTasks(cluster, 'checked', 1);
}

/** Checks a new manager against the command line and the workers of the release `old`. */
async function checkMixedCluster(t: Test, cluster: Cluster, old: string): Promise<void> {
  const { lab, manager, agents } = cluster;
  const inspect = async () => (await manager.api.json('GET', '/services/checked')) as Service;
  const before = await inspect();
  t.same(before.Spec.TaskTemplate.ContainerSpec.Healthcheck, CHECK);
  t.equal(before.Spec.UpdateConfig?.Parallelism, 1, 'an update still replaces one task at a time');

  const oldCli = new LabAgent(lab, manager.host, old);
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
 * Restarts an agent with another program under load, and checks that no request fails.
 *
 * @returns the new agent
 */
async function replace(
  t: Test,
  { cluster, clients }: Setup,
  agent: LabAgent,
  program: string,
): Promise<LabAgent> {
  const { lab } = cluster;
  const loads = await Promise.all(
    clients.map(({ host, urls }) => Load.start(lab, host, urls, LOAD)),
  );
  await agent.stop();
  const next = new LabAgent(lab, agent.host, program);
  await next.start();
  await eventually('the new agent has a session', async () => {
    const { stdout } = await next.weft('status');
    return /Session: +connected/.test(stdout) || undefined;
  });
  for (const [index, load] of loads.entries()) {
    const { requests, failed, errors } = await load.stop();
    const from = clients[index]?.host.name;
    t.equal(failed, 0, `all of ${requests} requests of ${from} are answered`);
    t.same(errors, []);
  }
  return next;
}

for (const managers of [1, 3]) {
  test(`a rolling upgrade with ${managers} of 3 hosts as managers loses no request or task`, {
    skip: !canMakeLab() && 'needs root',
    timeout: 300_000,
  }, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const old = releaseProgram(FIRST_RELEASE);
    const setup = await setUp(lab, old, managers);
    const { cluster } = setup;
    const pids = async () =>
      [
        ...(await runningTasks(cluster, 'web', REPLICAS)),
        ...(await runningTasks(cluster, 'checked', 1)),
      ].map(({ pid }) => pid);
    const before = await pids();
    const upgraded: LabAgent[] = [];

    for (const agent of cluster.agents) {
      await t.test(`${agent.host.name} is upgraded to the current weft version`, async (t) => {
        upgraded.push(await replace(t, setup, agent, WEFT));
      });
      const [manager] = upgraded;
      if (managers > 1 || manager?.host !== agent.host) continue;
      await t.test('the new manager serves the old command line and old workers', (t) =>
        checkMixedCluster(t, { ...cluster, manager }, old),
      );
    }

    const [first] = upgraded;
    if (managers === 1 && first !== undefined) {
      await t.test('a task of the earlier release talks to a task on the fast path', (t) =>
        checkOldAndNewTask(t, { lab, agents: upgraded, manager: first }),
      );
    }

    await t.test('a manager is rolled back to the earlier weft version', async (t) => {
      const [manager] = upgraded;
      if (manager === undefined) return;
      await manager.weft('config', 'create', 'made-later', '/etc/hostname');
      const back = await replace(t, setup, manager, old);
      const names = (await back.list('config', 'ls')).map(({ Name }) => Name);
      t.same(
        names,
        ['made-later'],
        'the old release reads the config that the new release created',
      );
      const { Spec } = (await back.api.json('GET', '/services/checked')) as Service;
      t.match(JSON.stringify(Spec), /"Health[Cc]heck":\{"Test":\["CMD","true"\]/);
    });

    t.same(await pids(), before, 'no task was lost');
  });
}
