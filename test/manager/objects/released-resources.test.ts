// Gives each owner several addresses and ports, and checks that its end frees all of them.
import { type Test, test } from 'tap';
import { poolUsage } from '../../../src/manager/objects/addresses.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { change, cluster, replicas } from '../../support/manager/manager-cluster.ts';
import { serviceSpec } from '../../support/manager/manager-lab.ts';

const NETWORKS = ['a', 'b', 'c'];
const PORTS = [8080, 8081].map((PublishedPort) => ({ TargetPort: PublishedPort, PublishedPort }));
const WEB = serviceSpec('web', 2, { networks: NETWORKS, ports: PORTS });

async function start(t: Test, hosts = 1) {
  const { lab, agents } = await cluster(t, hosts);
  const ids: string[] = [];
  for (const Name of NETWORKS) {
    const spec = { Name, Driver: 'overlay', Attachable: true };
    ids.push((await lab.post('/networks/create', spec)).body.Id);
  }
  const all = [...ids, (await lab.get('/networks/ingress')).body.Id];
  const counts = () => all.map((id) => poolUsage(lab.manager.state, id)!.used);
  const before = counts();
  /** Lets the cluster settle, and counts the new addresses on each network, and then on ingress. */
  const used = async (): Promise<number[]> => {
    await lab.time.advance(30_000);
    return counts().map((count, index) => count - before[index]!);
  };
  const ports = async () => (await lab.store.list('ports/')).entries.map(({ key }) => key);
  return { lab, agents, ids, used, ports };
}

test('tasks and services free their addresses on all networks, and all their ports', async (t) => {
  const { lab, agents, used, ports } = await start(t);
  for (const round of ['first', 'second']) {
    t.has(await lab.post('/services/create', WEB), { status: 201 }, `the ${round} service`);
    t.same(await used(), [3, 3, 3, 1]);
    t.same(await ports(), ['ports/tcp/8080', 'ports/tcp/8081']);
    for (const { id } of agents[0]!.running) await agents[0]!.reportState(id, 'failed');
    t.same(await used(), [3, 3, 3, 1], 'failures');
    await change(lab, 'web', replicas(1));
    t.same(await used(), [2, 2, 2, 1], 'scaling');
    await lab.delete('/services/web');
    t.same(await used(), [0, 0, 0, 0], 'removal');
    t.same(await ports(), []);
  }
});

test('an update frees all networks and ports that the service leaves', async (t) => {
  const { lab, used, ports } = await start(t);
  await lab.post('/services/create', WEB);
  t.same(await used(), [3, 3, 3, 1]);
  await change(lab, 'web', serviceSpec('web', 2, { networks: ['b'], ports: [] }));
  t.same(await used(), [0, 3, 0, 0]);
  t.same(await ports(), []);
});

test('a removed node frees its own address, and those of all its tasks and leases', async (t) => {
  const { lab, ids, used } = await start(t, 0);
  const agent = await FakeAgent.join(lab, 'alpha');
  await lab.post('/services/create', WEB);
  const claims = ids.map((networkId, index) => ({ networkId, leaseId: `${index}`.repeat(32) }));
  await agent.request('POST', '/weft/v1/addresses', { claims, releases: [] });
  t.same(await used(), [4, 4, 4, 2]);
  agent.stopsTasks = false;
  await lab.delete('/services/web');
  t.same(await used(), [3, 3, 3, 1], 'stopping tasks keep their addresses');
  await lab.delete('/nodes/alpha?force=true');
  t.same(await used(), [0, 0, 0, 0]);
});
