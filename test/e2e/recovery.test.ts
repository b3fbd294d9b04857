// Clusters that were forced or restored, and the managers of before that come back: one cluster is left.
import { join } from 'node:path';
import { test } from 'tap';
import { AddressWatch } from '../support/address-watch.ts';
import { allReady, eventually, LabAgent } from '../support/cluster.ts';
import { canMakeLab, Lab } from '../support/lab.ts';
import { leaderOf, type ManagedCluster, setRole, startManagers } from '../support/manager-hosts.ts';

const SLOW_MS = 120_000;

/** Creates a service whose tasks run for ever on a network. */
async function create(agent: LabAgent, name: string, replicas: number): Promise<void> {
  await agent.weft(
    ...['service', 'create', '-d', '--name', name, '--runtime', 'process', '--network', 'app'],
    ...['--replicas', `${replicas}`, '--restart-delay', '1s', 'sleep', 'infinity'],
  );
}

async function serviceNames(agent: LabAgent): Promise<readonly string[]> {
  const services = (await agent.api.json('GET', '/services')) as readonly {
    readonly Spec: { readonly Name: string };
  }[];
  return services.map(({ Spec }) => Spec.Name).sort();
}

/** Waits until `agent` has so many running tasks of a service. */
async function runs(agent: LabAgent, name: string, count: number): Promise<void> {
  await eventually(
    `${count} tasks of ${name} run`,
    async () => {
      const filters = JSON.stringify({ service: [name], 'desired-state': ['running'] });
      const tasks = await agent.api.json('GET', '/tasks', { query: { filters } }).catch(() => []);
      const running = (tasks as readonly { readonly Status: { readonly State: string } }[]).filter(
        ({ Status }) => Status.State === 'running',
      );
      return running.length === count ? true : undefined;
    },
    SLOW_MS,
  );
}

/** Waits until all hosts follow one manager, and no other one leads. */
async function oneLeads(agents: readonly LabAgent[], winner: LabAgent): Promise<void> {
  await allReady(winner, agents.length);
  for (const agent of agents) {
    if (agent === winner) continue;
    await eventually(
      `${agent.host.name} is a worker`,
      async () => {
        const { Swarm } = (await agent.api.json('GET', '/info')) as {
          readonly Swarm: { readonly ControlAvailable: boolean };
        };
        return Swarm.ControlAvailable ? undefined : true;
      },
      SLOW_MS,
    );
  }
}

test('a forced cluster takes the place of the one before', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster: ManagedCluster = await startManagers(lab, { managers: 3, workers: 1 });
  const { managers, agents } = cluster;
  const [first, second, third] = managers as [LabAgent, LabAgent, LabAgent];
  t.teardown(() => {
    for (const { host, log } of t.passing() ? [] : agents) t.comment(host.name, log.slice(-6_000));
  });
  await first.weft('network', 'create', 'app');
  await create(first, 'before', 2);
  await runs(first, 'before', 2);

  lab.setLink(first.host, false);
  await first.weft('init', '--force-new-cluster');
  await create(first, 'forced', 3);
  const majority = await leaderOf([second, third]);
  await create(majority, 'given-up', 6);
  await runs(majority, 'given-up', 6);
  await runs(first, 'forced', 3);

  const addresses = new AddressWatch(agents);
  t.teardown(() => addresses.end());
  lab.setLink(first.host, true);
  await oneLeads(agents, first);
  await runs(first, 'before', 2);
  await runs(first, 'forced', 3);
  t.same(await serviceNames(first), ['before', 'forced']);
  t.same(await addresses.end(), [], 'no address is given twice');
  const said = await eventually(
    'the changes that are given up are listed',
    async () => {
      const logs = [second.log, third.log].join('\n');
      return logs.includes('"lost":["services: given-up"]') ? logs : undefined;
    },
    SLOW_MS,
  );
  t.match(said, /this manager has stopped: the cluster was forced to go on on host1/);
  t.match(said, /"backup":"[^"]+-outdated-[^"]+"/, 'and kept in a backup');
  t.match(said, /tasks end that the cluster does not have/);

  for (const agent of [second, third]) {
    await setRole(first, agent, 'manager');
    await eventually(
      `${agent.host.name} is a manager of the cluster`,
      async () => {
        const names = await serviceNames(agent).catch(() => []);
        return names.join() === 'before,forced' ? true : undefined;
      },
      SLOW_MS,
    );
  }

  const backup = join(lab.folder, 'backup');
  await first.weft('store', 'backup', backup);
  await create(first, 'after-backup', 1);
  await runs(first, 'after-backup', 1);
  const restored = new LabAgent(lab, lab.addHost('host9'));
  await restored.start();
  const refusal = await restored.refused('init', '--restore', backup);
  t.match(refusal, /it is still managed at 172\.30\.0\.1:2377.*--force-new-cluster/s);
  await Promise.all(agents.map((agent) => agent.kill()));
  await restored.weft('init', '--restore', backup);
  await Promise.all(agents.map((agent) => agent.start()));
  await oneLeads([...agents, restored], restored);
  t.same(await serviceNames(restored), ['before', 'forced']);
  t.match(first.log, /the cluster was restored on host9/);
});
