// Tests that a node replaces its damaged caches, and keeps its tasks.
import { globSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { eventually, LabAgent, startCluster, taskNetns } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { join, logOnFailure } from '../../support/lab/manager-hosts.ts';

const CACHES = [
  '{gossip-keys.json,encryption.key,assigned-tasks/*}',
  'manager/{managers.json,etcd/process,etcd/version}',
];

interface Task {
  readonly ID: string;
  readonly Status: { readonly State: string };
  readonly NetworksAttachments: readonly { readonly Addresses: readonly string[] }[];
}

test('damaged caches heal', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { manager } = await startCluster(lab, 1, ['--ha']);
  const second = new LabAgent(lab, lab.addHost('second'));
  logOnFailure(t, [manager, second]);
  await second.start();
  await join(manager, second, 'manager');
  await manager.weft('network', 'create', '--opt', 'encrypted', 'app');
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--mode', 'global'],
    ...['--network', 'app', 'sleep', 'infinity'],
  );
  const tasks = async () => (await manager.api.json('GET', '/tasks')) as Task[];
  const states = (all: Task[]) => all.map(({ ID, Status }) => `${ID} ${Status.State}`).sort();
  const before = await tasks();
  const directory = second.stateDirectory;
  const [own = ''] = globSync('*', { cwd: `${directory}/tasks` });
  const other = before.find(({ ID }) => ID !== own)!;
  const [address = ''] = other.NetworksAttachments[0]!.Addresses[0]!.split('/');
  const etcdPid = () => JSON.parse(readFileSync(`${directory}/manager/etcd/process`, 'utf8')).pid;
  const pid = etcdPid();

  const caches = globSync(CACHES.map((pattern) => `${directory}/${pattern}`));
  t.equal(caches.length, 6);
  let log = '';
  for (const [paths, damage] of [
    [caches, (path: string) => writeFileSync(path, '')],
    [[`${directory}/assignments.json`], (path: string) => rmSync(path)],
  ] as const) {
    await second.kill();
    for (const path of paths) damage(path);
    await second.start();
    const isWritten = (path: string) => statSync(path, { throwIfNoEntry: false })?.size;
    await eventually('the files are back', async () => paths.every(isWritten) || undefined, 90_000);
    const ping = ['ping', '-c1', '-W1', address];
    await eventually('the tasks reach each other', () =>
      lab.exec(taskNetns(lab, second, own), ping).catch(() => undefined),
    );
    t.same(
      states(await eventually('a leader', () => tasks().catch(() => undefined))),
      states(before),
    );
    t.equal(etcdPid(), pid);
    log += second.log;
  }
  for (const path of caches) t.match(log, new RegExp(`${path}.*replacing a damaged file`));
});
