// Tests a cluster of three managers whose underlay addresses change.
import { test } from 'tap';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { leaderOf, startManagers } from '../../support/lab/manager-hosts.ts';
import { createWeb, explain, MovingHosts } from '../../support/lab/moving-hosts.ts';
import { TestClient } from '../../support/lab/services.ts';

interface WeftStatus {
  readonly node?: { readonly advertiseAddress: string };
  readonly cluster?: { readonly connected: boolean };
}

const skip = !canMakeLab() && 'needs root';

test('managers reconnect after their addresses change', { skip, timeout: 600_000 }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  const { agents, managers } = await startManagers(lab, { managers: 3, workers: 1 });
  explain(t, agents);
  const hosts = new MovingHosts(lab, agents);
  const client = await TestClient.start(lab, outside);
  const [first] = managers as readonly [LabAgent];
  await createWeb(first, 4);
  await hosts.serve(client);

  await t.test(
    "the cluster recovers when the leader's IP address changes while its agent runs",
    async () => {
      const leader = await leaderOf(managers);
      hosts.remove(leader);
      hosts.add(leader);
      for (const manager of managers) await hosts.known(manager);
      await hosts.serve(client);
    },
  );

  await t.test(
    "the cluster recovers when two managers' IP addresses change while their agents are down",
    async () => {
      const [, ...others] = managers;
      await Promise.all(others.map((agent) => agent.kill()));
      for (const agent of others) {
        hosts.remove(agent);
        hosts.add(agent);
      }
      await Promise.all(others.map((agent) => agent.start()));
      for (const manager of managers) await hosts.known(manager);
      await hosts.serve(client);
    },
  );

  await t.test(
    'a renumbered cluster reconnects when its nodes get the new address of one manager',
    async () => {
      const token = (await first.weft('join-token', '-q', 'worker')).stdout.trim();
      for (const agent of agents) hosts.remove(agent);
      for (const agent of agents) hosts.add(agent);
      const deadlineMs = performance.now() + 120_000;
      for (const agent of agents) {
        const isAlone = async () => {
          const status = await agent.api.json('GET', '/weft/status').catch(() => ({}));
          const { cluster, node } = status as WeftStatus;
          const hasMoved = node?.advertiseAddress.startsWith(hosts.addressOf(agent));
          return (hasMoved && cluster?.connected === false) || undefined;
        };
        await eventually(
          `${agent.host.name} has its new address and no session`,
          isAlone,
          deadlineMs - performance.now(),
        );
      }
      for (const agent of agents.slice(1)) {
        await agent.weft('join', '--token', token, `${hosts.addressOf(first)}:2377`);
      }
      for (const manager of managers) await hosts.known(manager);
      await hosts.serve(client);
    },
  );
});
