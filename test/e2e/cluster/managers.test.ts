// Tests how the loss of managers affects writes, services and clients. The cluster has three
// managers and two workers.
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { EtcdClient } from '../../../src/store/etcd/etcd-client.ts';
import { CLIENT_SOCKET } from '../../../src/store/etcd/peer-socket.ts';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  leaderOf,
  type ManagedCluster,
  setRole,
  startManagers,
  WriteLedger,
} from '../../support/lab/manager-hosts.ts';
import { aliveMembers, HTTP_PORT, SERVER_COMMAND, TestClient } from '../../support/lab/services.ts';

const PUBLISHED = 8080;
const REPLICAS = 2;
/**
 * Timeout for steps that start several agents or wait for etcd, which adds members one at a time.
 */
const SLOW_MS = 90_000;
/** Expected error for a write while the cluster has no quorum. */
const REFUSED = {
  message: /cluster's state cannot be reached|This manager cannot reach the leader|No manager/,
};

/** Returns a map from the ID of each running task to its node ID. */
async function placement(agent: LabAgent): Promise<ReadonlyMap<string, string>> {
  const tasks = (await agent.api.json('GET', '/tasks')) as readonly {
    readonly ID: string;
    readonly NodeID: string;
    readonly DesiredState: string;
    readonly Status: { readonly State: string };
  }[];
  return new Map(
    tasks
      .filter(
        ({ DesiredState, Status }) => DesiredState === 'running' && Status.State === 'running',
      )
      .map(({ ID, NodeID }) => [ID, NodeID]),
  );
}

/** Waits until `agent` reports exactly `replicas` running tasks, and returns their placement. */
async function runs(agent: LabAgent, replicas = REPLICAS): Promise<ReadonlyMap<string, string>> {
  return await eventually(
    `${replicas} tasks run`,
    async () => {
      const tasks = await placement(agent).catch(() => undefined);
      return tasks?.size === replicas ? tasks : undefined;
    },
    60_000,
  );
}

function others(all: readonly LabAgent[], one: LabAgent): readonly LabAgent[] {
  return all.filter((agent) => agent !== one);
}

/** Connects to the etcd member that a manager runs. */
async function etcdOf(t: Test, { runDirectory }: LabAgent): Promise<EtcdClient> {
  const endpoint = `unix:${runDirectory}/etcd/${CLIENT_SOCKET}`;
  const client = await EtcdClient.open({ endpoints: [endpoint], log: SILENT_LOG });
  t.teardown(() => client.close());
  return client;
}

test('a cluster with three managers survives the loss of managers', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  const cluster: ManagedCluster = await startManagers(lab, { managers: 3, workers: 2 });
  const { managers, workers } = cluster;
  const [first, second, third] = managers as [LabAgent, LabAgent, LabAgent];
  t.teardown(() => {
    for (const { host, log } of t.passing() ? [] : cluster.agents) {
      const lines = log.split('\n').filter((line) => /"level":"(error|fatal)"/.test(line));
      t.comment(`${host.name} logged: ${lines.slice(-20).join('\n')}`);
    }
  });
  const client = await TestClient.start(lab, outside);
  const urls = workers.map(({ host }) => `http://${host.address}:${PUBLISHED}/`);
  const allAnswer = async (t: Test, count = 40): Promise<void> => {
    const replies = await client.get(urls, count);
    t.same(
      replies.filter(({ ok }) => !ok),
      [],
      'every request is answered',
    );
  };

  await t.test(
    'every manager accepts writes and immediately sees the writes of other managers',
    async (t) => {
      await second.weft(
        ...[
          'service',
          'create',
          '--name',
          'web',
          '--runtime',
          'process',
          '--replicas',
          `${REPLICAS}`,
        ],
        ...[
          '--constraint',
          'node.role==worker',
          '-p',
          `${PUBLISHED}:${HTTP_PORT}`,
          ...SERVER_COMMAND,
        ],
      );
      for (let turn = 0; turn < 12; turn += 1) {
        const [writer, reader] = [managers[turn % 3], managers[(turn + 1) % 3]] as [
          LabAgent,
          LabAgent,
        ];
        const body = { Name: `seen-${turn}`, Data: 'eA==' };
        await writer.api.json('POST', '/configs/create', { body });
        const seen = await reader.api.json('GET', `/configs/seen-${turn}`);
        t.match(seen, { Spec: { Name: `seen-${turn}` } });
      }
      await runs(third);
      await allAnswer(t);
    },
  );

  await t.test(
    'another manager takes over from a killed leader, and no write is lost',
    async (t) => {
      const ledger = new WriteLedger(managers);
      await ledger.nextAcknowledged(20);
      const leader = await leaderOf(managers);
      const before = await runs(leader);
      await ledger.interrupt(() => leader.kill());
      t.comment(`a write was accepted after ${Math.round(await ledger.nextAcknowledged())} ms`);
      const rest = others(managers, leader);
      t.not(await leaderOf(rest), leader);
      await allAnswer(t);
      await leader.start();
      await eventually('the old leader is a manager again', async () => {
        const nodes = await leader.list('node', 'ls').catch(() => []);
        return nodes.length === 5 && !JSON.stringify(nodes).includes('Down') ? true : undefined;
      });
      await ledger.nextAcknowledged();
      t.same(await ledger.end(rest[0] as LabAgent), { missing: [], phantoms: [] });
      t.same(await runs(leader), before, 'no task was replaced or moved');
    },
  );

  await t.test('a partitioned leader refuses writes', async (t) => {
    const leader = await leaderOf(managers);
    const rest = others(managers, leader);
    const ledger = new WriteLedger(rest);
    await ledger.nextAcknowledged();
    await ledger.interrupt(() => lab.setLink(leader.host, false));
    t.comment(`a write was accepted after ${Math.round(await ledger.nextAcknowledged())} ms`);
    const alone = leader.api.json('POST', '/configs/create', {
      body: { Name: 'alone', Data: 'eA==' },
    });
    await t.rejects(alone, REFUSED, 'the partitioned leader refuses the write');
    const seen = (await leader.api.json('GET', '/services')) as readonly unknown[];
    t.equal(seen.length, 1, 'the partitioned leader still serves its last known state');
    lab.setLink(leader.host, true);
    const successor = await leaderOf(rest);
    t.not(successor, leader);
    await eventually('the old leader accepts writes as a follower', async () => {
      const body = { Name: `back-${performance.now()}`.replace('.', '-'), Data: 'eA==' };
      return await leader.api.json('POST', '/configs/create', { body }).catch(() => undefined);
    });
    t.same(await ledger.end(leader), { missing: [], phantoms: [] });
    const configs = JSON.stringify(await successor.api.json('GET', '/configs'));
    t.notMatch(configs, /"alone"/, 'the refused write was not stored');
  });

  await t.test(
    'the cluster clears an etcd NOSPACE alarm automatically and accepts writes again',
    async (t) => {
      // A manager also clears the alarm of a peer that it still suspects after the partition.
      await eventually('all managers see all nodes alive', async () => {
        const seen = await Promise.all(managers.map(aliveMembers));
        return seen.every(({ length }) => length === cluster.agents.length) || undefined;
      });
      const client = await etcdOf(t, first);
      const { header } = await client.call('Maintenance/Status', {});
      // Raises the alarm that a member raises when its database reaches the quota. All members then
      // refuse writes.
      const alarm = { memberID: header.memberId, alarm: 'NOSPACE' } as const;
      await client.call('Maintenance/Alarm', { action: 'ACTIVATE', ...alarm });
      const body = { Name: 'after-full', Data: 'eA==' };
      await eventually('a write is accepted', async () => {
        return await second.api.json('POST', '/configs/create', { body }).catch(() => undefined);
      });
      await eventually('the manager logs the alarm', async () =>
        first.log.includes('the database of etcd was full') ? true : undefined,
      );
      const { errors } = await client.call('Maintenance/Status', {});
      t.same(errors, [], 'the alarm is cleared');
    },
  );

  await t.test(
    'services and published ports keep working while all managers are down',
    async (t) => {
      const before = await runs(first);
      await Promise.all(managers.map((manager) => manager.kill()));
      await allAnswer(t, 100);
      const worker = workers[0] as LabAgent;
      t.match(await worker.refused('node', 'ls'), /not a swarm manager/);
      await Promise.all(managers.map((manager) => manager.start()));
      await leaderOf(managers);
      t.same(await runs(second), before, 'no task was replaced or moved');
      await first.weft('service', 'scale', `web=${REPLICAS + 1}`);
      await runs(third, REPLICAS + 1);
      await first.weft('service', 'scale', `web=${REPLICAS}`);
    },
  );

  await t.test('five managers survive the loss of two, including the leader', async (t) => {
    for (const worker of workers) await setRole(first, worker, 'manager');
    const etcd = await etcdOf(t, first);
    await eventually(
      'all five are voting members',
      async () => {
        const { members } = await etcd.call('Cluster/MemberList', {});
        return members.filter(({ isLearner }) => !isLearner).length === 5 ? true : undefined;
      },
      SLOW_MS,
    );
    const ledger = new WriteLedger(cluster.agents);
    await ledger.nextAcknowledged();
    const leader = await leaderOf(managers);
    const [lost, staying] = others(managers, leader) as [LabAgent, LabAgent];
    await ledger.interrupt(() => Promise.all([leader.kill(), lost.kill()]));
    t.comment(`a write was accepted after ${Math.round(await ledger.nextAcknowledged())} ms`);
    t.same(await ledger.end(staying), { missing: [], phantoms: [] });
    await Promise.all([leader.start(), lost.start()]);
    await eventually(
      'both are managers again',
      async () => {
        const nodes = await lost.list('node', 'ls').catch(() => []);
        return nodes.length === 5 && !JSON.stringify(nodes).includes('Down') ? true : undefined;
      },
      SLOW_MS,
    );
    await setRole(staying, workers[1] as LabAgent, 'worker');
    // The service may run only on workers, so its tasks can start again after this demotion.
    await runs(staying);
  });

  await t.test('the leader can be demoted, and a manager can leave with --force', async (t) => {
    const [worker] = workers as [LabAgent];
    await worker.api.json('POST', '/configs/create', { body: { Name: 'promoted', Data: 'eA==' } });
    const all = [...managers, worker];
    const leader = await leaderOf(all);
    const rest = others(all, leader);
    await setRole(rest[0] as LabAgent, leader, 'worker');
    await eventually('the old leader is a worker', async () => {
      const refusal = await leader.refused('node', 'ls').catch(() => '');
      return refusal.includes('not a swarm manager') ? true : undefined;
    });
    const [leaving, staying] = rest as [LabAgent, LabAgent];
    t.match(await leaving.refused('leave'), /participating as a manager/);
    await leaving.weft('leave', '--force');
    await eventually('two managers remain', async () => {
      const { Managers } = ((await staying.api.json('GET', '/info')) as Info).Swarm;
      return Managers === 2 ? true : undefined;
    });
    await staying.api.json('POST', '/configs/create', { body: { Name: 'two-left', Data: 'eA==' } });
    await allAnswer(t);
  });

  await t.test('the last manager recovers with --force-new-cluster', async (t) => {
    const left: LabAgent[] = [];
    for (const agent of cluster.agents) {
      const { Swarm } = (await agent.api.json('GET', '/info')) as Info;
      if (Swarm.ControlAvailable) left.push(agent);
    }
    t.equal(left.length, 2);
    const [survivor, lost] = left as [LabAgent, LabAgent];
    // Docker's API only stores a demotion. The member votes until etcd has removed it.
    const etcd = await etcdOf(t, survivor);
    await eventually('the former managers vote no more', async () => {
      const { members } = await etcd.call('Cluster/MemberList', {});
      return members.length === left.length || undefined;
    });
    await lost.kill();
    const body = { Name: 'alone', Data: 'eA==' };
    await t.rejects(survivor.api.json('POST', '/configs/create', { body }), REFUSED);
    await survivor.api.json('POST', '/swarm/init', { body: { ForceNewCluster: true } });
    await survivor.api.json('POST', '/configs/create', { body });
    t.match(await survivor.api.json('GET', '/info'), { Swarm: { Managers: 1 } });
    await runs(survivor);
    await lost.start();
    await eventually('the lost manager returns as a worker', async () => {
      const { Swarm } = (await lost.api.json('GET', '/info')) as Info;
      return Swarm.ControlAvailable ? undefined : true;
    });
    await allAnswer(t);
  });
});

interface Info {
  readonly Swarm: { readonly ControlAvailable: boolean; readonly Managers?: number };
}
