// Tests hosts whose underlay addresses change, for example through DHCP.
import { test } from 'tap';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { startManagers } from '../../support/lab/manager-hosts.ts';
import { type ApiNode, createWeb, explain, MovingHosts } from '../../support/lab/moving-hosts.ts';
import { runningTasks, TestClient } from '../../support/lab/services.ts';

const skip = !canMakeLab() && 'needs root';

test('nodes keep their tasks when their addresses change', {
  skip,
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  // A node keeps its tasks during an outage shorter than the heartbeat period. The long period
  // allows for slow test machines.
  const request = { Spec: { Dispatcher: { HeartbeatPeriod: 40e9 } } };
  const { agents } = await startManagers(lab, { managers: 1, workers: 2 }, request);
  const [manager, second, third] = agents as readonly [LabAgent, LabAgent, LabAgent];
  const cluster = { lab, agents, manager };
  explain(t, agents);
  const hosts = new MovingHosts(lab, agents);
  const client = await TestClient.start(lab, outside);
  await createWeb(manager, 3);
  const placed = async () =>
    (await runningTasks(cluster, 'web', 3)).map(({ id, pid }) => `${id} ${pid}`);
  const before = await placed();
  await hosts.serve(client);

  await t.test(
    "the cluster recovers when a worker's IP address changes while its agent runs",
    async (t) => {
      hosts.remove(second);
      await eventually(
        'the agent logs the loss of its address',
        async () => second.log.includes('has lost the address') || undefined,
      );
      hosts.add(second);
      await hosts.known(manager);
      await hosts.serve(client);
      t.same(await placed(), before, 'no task was replaced');
    },
  );

  await t.test(
    "the cluster recovers when a worker's IP address changes while its agent is down",
    async (t) => {
      await third.kill();
      hosts.remove(third);
      hosts.add(third);
      await third.start();
      await hosts.known(manager);
      await hosts.serve(client);
      t.same(await placed(), before, 'no task was replaced');
    },
  );

  await t.test(
    "the cluster recovers when the only manager's IP address changes while its agent runs",
    async (t) => {
      hosts.remove(manager);
      hosts.add(manager);
      await hosts.known(manager);
      await hosts.serve(client);
      t.same(await placed(), before, 'no task was replaced');
    },
  );

  await t.test(
    'an agent waits for a missing --advertise-addr, and the CLI reports the address',
    async (t) => {
      await second.stop();
      const address = hosts.add(second);
      await second.start({ 'advertise-addr': address });
      await hosts.known(manager);
      hosts.remove(second);
      const list = await eventually('node ls shows the missing address', async () => {
        const { stdout } = await manager.weft('node', 'ls');
        return stdout.includes(`lacks ${address}`) ? stdout : undefined;
      });
      t.match(list, new RegExp(`host2 +Ready, lacks ${address}`));
      t.match((await second.weft('status')).stdout, `${address}, which no interface has`);
      await second.kill();
      await second.start({ 'advertise-addr': address });
      t.same(await placed(), before, 'the agent starts, and the tasks keep running');
      hosts.restore(second);
      await hosts.known(manager);
      await eventually('no node reports a missing address', async () => {
        const nodes = (await manager.api.json('GET', '/nodes')) as readonly ApiNode[];
        return nodes.every(({ Status }) => Status.AddrMissing === undefined) || undefined;
      });
      await hosts.serve(client);
      t.same(await placed(), before, 'no task was replaced');
    },
  );
});
