// Tests a manager from a snapshot, clones, and a host that misses its removal.
import { cpSync, existsSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { allReady, eventually, LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { floatingAddresses } from '../../support/lab/floating-lab.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { runningTasks, statusOf } from '../../support/lab/services.ts';

const CLOSE_SESSION = `add table inet closed
  add chain inet closed output { type filter hook output priority 0; }
  add rule inet closed output tcp dport 2377 drop
  add chain inet closed input { type filter hook input priority 0; }
  add rule inet closed input tcp sport 2377 drop`;

test('a node is a member until a record says otherwise, and only on one host', {
  skip: !canMakeLab() && 'needs root',
  timeout: 280_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { manager } = await startCluster(lab, 1);
  const worker = new LabAgent(lab, lab.addHost('host2'));
  const cluster = { lab, manager, agents: [manager, worker] };
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  const join = () => worker.weft('join', '--token', token, manager.host.address);
  process.kill(manager.pid, 'SIGSTOP');
  cpSync(manager.stateDirectory, `${lab.folder}/snapshot`, { recursive: true });
  process.kill(manager.pid, 'SIGCONT');
  await worker.start();
  await join();
  await manager.weft(
    ...['service', 'create', '--detach', '--name', 'echo', '--runtime', 'process', '-p', '7000:7'],
    ...['--constraint', 'node.role==worker', 'socat', 'TCP-LISTEN:7,fork', 'SYSTEM:echo served'],
  );
  await runningTasks(cluster, 'echo', 1);
  const ask = ['socat', '-u', `TCP:${manager.host.address}:7000,connect-timeout=2`, '-'];
  const served = () =>
    eventually('the task answers', () => lab.exec(manager.host, ask).catch(() => undefined));
  await served();
  const { node, tasks } = await statusOf(worker);

  await t.test('an unknown node keeps its task until the current disk returns', async (t) => {
    const bootFrom = async (disk: string, aside: string): Promise<void> => {
      await manager.kill();
      renameSync(manager.stateDirectory, `${lab.folder}/${aside}`);
      renameSync(`${lab.folder}/${disk}`, manager.stateDirectory);
      await manager.start();
    };
    await bootFrom('snapshot', 'current');
    await worker.shows(/know neither this node nor its removal.*weft join/s, 'status');
    await bootFrom('current', 'snapshot');
    await eventually(
      'the worker returns',
      async () => (await statusOf(worker)).cluster?.connected || undefined,
    );
    t.has(await statusOf(worker), { node, tasks });
  });

  const clone = new LabAgent(lab, lab.addHost('host3'));
  for (const original of [worker, manager]) {
    const { name } = original.host;
    await t.test(`a clone that boots while the agent of ${name} restarts is refused`, async (t) => {
      await original.stop();
      for (const path of [clone.stateDirectory, clone.runDirectory])
        rmSync(path, { recursive: true, force: true });
      cpSync(original.stateDirectory, clone.stateDirectory, { recursive: true });
      // Lab hosts share their processes.
      rmSync(`${clone.stateDirectory}/tasks`, { recursive: true, force: true });
      const started = clone.start();
      await eventually(
        'the clone waits',
        async () => clone.log.includes('former address') || undefined,
      );
      await Promise.all([started, original.start()]);
      const both = new RegExp(`host3 at \\S+ has the identity of ${name} at`);
      await clone.shows(/host3 at \S+ has the identity of the node at.*weft leave/s, 'status');
      await manager.shows(both, 'node', 'ls');
      if (original === worker) await manager.shows(both, 'doctor');
      else await t.rejects(clone.weft('leave'), { message: /weft leave --force/ });
      t.equal((await statusOf(clone)).gossip?.members.length, 1, 'the clone has met no peer');
      await clone.weft('leave', ...(original === manager ? ['--force'] : []));
      t.notOk(existsSync(`${clone.stateDirectory}/manager/state.db`));
      await clone.stop();
      await allReady(manager, 2);
      await served();
      t.has(await statusOf(worker), { node, tasks });
    });
  }

  await t.test('a removal holds without the removed host, which can join again', async (t) => {
    const keys = async () => (await manager.weft('gossip', 'key', 'list', '-q')).stdout.trim();
    const before = await keys();
    await lab.exec(worker.host, ['nft', CLOSE_SESSION]);
    t.equal((await manager.weft('node', 'rm', '--force', 'host2')).stderr, '');
    t.equal((await statusOf(manager)).dataPlane?.vteps, 0);
    t.notMatch(await keys(), before);
    await t.rejects(lab.exec(manager.host, ask));
    await manager.kill();
    await manager.start();
    t.equal((await statusOf(manager)).dataPlane?.vteps, 0, 'also after a restart');

    await lab.exec(worker.host, ['nft', 'delete table inet closed']);
    await worker.shows(/This node is in no cluster/, 'status');
    await join();
    await served();
  });

  await t.test('a removed node says so until its last task has stopped', async (t) => {
    const gate = `${lab.folder}/may-stop`;
    await manager.weft(
      ...['service', 'create', '--detach', '--name', 'slow', '--runtime', 'process'],
      ...[
        '--constraint',
        'node.role==worker',
        '--stop-grace-period',
        '2m',
        '--stop-signal',
        'SIGCONT',
      ],
      ...['sh', '-c', `until [ -e ${gate} ]; do sleep 0.1; done`],
    );
    await runningTasks(cluster, 'slow', 1);
    const [address] = floatingAddresses(manager.host, 100);
    await manager.weft('address', 'add', address, '--constraint', 'node.labels.edge==yes');
    await worker.shows(/No node holds the floating address/, 'status');
    await manager.weft('node', 'rm', '--force', 'host2');
    await worker.shows(/disconnected: this node was removed.* tasks have stopped/, 'status');
    t.notMatch((await worker.weft('status')).stdout, /No node holds/, 'it hears no holder');
    t.has((await statusOf(worker)).cluster, { connected: false, isRemoved: true });
    writeFileSync(gate, '');
    await join();
    t.notHas((await statusOf(worker)).cluster, { isRemoved: true });
  });
});
