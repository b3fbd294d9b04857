// Upgrades agents one at a time from the first release to the current program, then rolls one agent
// back. Runs with one manager and with three. Meanwhile, clients send requests to every host's
// published port and from a task to the VIP.
import { type Test, test } from 'tap';
import {
  allowLongRestarts,
  type Cluster,
  eventually,
  LabAgent,
  startCluster,
  taskNetns,
  WEFT,
} from '../support/cluster.ts';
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
  const cluster = await startCluster(lab, 3, managers > 1 ? ['--ha'] : [], program);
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
    const pids = async () => (await runningTasks(cluster, 'web', REPLICAS)).map(({ pid }) => pid);
    const before = await pids();
    const upgraded: LabAgent[] = [];

    for (const agent of cluster.agents) {
      await t.test(`${agent.host.name} is upgraded to the current weft version`, async (t) => {
        upgraded.push(await replace(t, setup, agent, WEFT));
      });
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
    });

    t.same(await pids(), before, 'no task was lost');
  });
}
