// Tests a cluster of three managers in which all hosts get new addresses at once.
import { test } from 'tap';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { startManagers } from '../../support/lab/manager-hosts.ts';
import { createWeb, explain, MovingHosts } from '../../support/lab/moving-hosts.ts';
import { TestClient } from '../../support/lab/services.ts';

interface WeftStatus {
  readonly node?: { readonly advertiseAddress: string };
  readonly cluster?: { readonly connected: boolean };
}

const skip = !canMakeLab() && 'needs root';

test('a renumbered cluster reconnects when its nodes get the new address of one manager', {
  skip,
  timeout: 600_000,
}, async (t) => {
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
  const token = (await first.weft('join-token', '-q', 'worker')).stdout.trim();
  for (const agent of agents) hosts.remove(agent);
  for (const agent of agents) hosts.add(agent);
  const [found, ...others] = agents as readonly [LabAgent, ...LabAgent[]];
  const hasNoManager = async (): Promise<true | undefined> => {
    const statusOf = ({ api }: LabAgent) => api.json('GET', '/weft/status').catch(() => undefined);
    const sessions = await Promise.all(agents.map(statusOf));
    return (
      sessions.every((status) => {
        const { cluster, node } = (status ?? {}) as WeftStatus;
        return cluster?.connected === false && node?.advertiseAddress.startsWith('172.30.0.1');
      }) || undefined
    );
  };
  await eventually('all nodes have a new address and no session', hasNoManager, 120_000);
  for (const agent of others) {
    await agent.weft('join', '--token', token, `${hosts.addressOf(found)}:2377`);
  }
  for (const manager of managers) await hosts.known(manager);
  await hosts.serve(client);
  t.pass();
});
