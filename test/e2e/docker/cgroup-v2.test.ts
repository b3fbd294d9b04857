// Tests limits and the CPU and memory figures on a host that has only cgroup v2.
// `npm test -- --suite cgroup-v2` runs this file in an emulated machine.
import { existsSync, readFileSync } from 'node:fs';
import { test } from 'tap';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { dashboardStateWhen, latestUsage } from '../../support/lab/dashboard-reader.ts';
import { Lab } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';

const CGROUPS = '/sys/fs/cgroup';
const STEP_MS = 300_000;
const LIMITS = '--limit-cpu 0.1 --limit-memory 64m --limit-pids 20';
/** Script that holds 21 MB in the buffer of a blocked write, and takes all CPU time that it gets. */
const WORKER = 'dd if=/dev/zero bs=20M count=1 | while :; do :; done';
const RUNTIMES = {
  container: ['--no-resolve-image', BUSYBOX_IMAGE],
  process: ['--runtime', 'process'],
};

test('containers and processes have their limits and figures on cgroup v2', {
  timeout: 1_800_000,
}, async (t) => {
  t.ok(existsSync(`${CGROUPS}/cgroup.controllers`), 'the machine has cgroup v2');
  const lab = new Lab();
  t.teardown(() => lab.close());
  // An emulated host misses heartbeats at the default period.
  const cluster = await startEngineCluster(lab, 1, { init: ['--dispatcher-heartbeat', '1m'] });
  t.teardown(() => stopEngines(cluster.hosts));
  const { manager, hosts } = cluster;
  await manager.weft('network', 'create', 'app');
  const groupsOf = async (kind: string): Promise<string> => {
    const [task] = await runningTasks(cluster, kind, 1, STEP_MS);
    const procfs =
      kind === 'process' ? '/proc' : `/proc/${hosts[0]?.engine.namespacesPid}/root/proc`;
    return (
      CGROUPS + readFileSync(`${procfs}/${task?.pid}/cgroup`, 'utf8').trim().slice('0::'.length)
    );
  };

  for (const [kind, runtime] of Object.entries(RUNTIMES)) {
    await t.test(`a ${kind}`, { timeout: 0 }, async (t) => {
      const create = (name: string, ...command: string[]) =>
        manager.weft(
          ...`service create --detach --name ${name} --network app ${LIMITS}`.split(' '),
          ...['--stop-signal', 'SIGKILL', '--restart-condition', 'none', ...runtime, ...command],
        );
      await create(kind, 'sh', '-c', WORKER);
      const group = await groupsOf(kind);
      const read = (file: string) => readFileSync(`${group}/${file}`, 'utf8').trim();
      t.same(['cpu.max', 'memory.max', 'pids.max'].map(read), ['10000 100000', '67108864', '20']);

      await eventually(
        'the buffer is full',
        async () => Number(read('memory.current')) > 21e6 || undefined,
        STEP_MS,
      );
      const state = await dashboardStateWhen(lab, manager, (one) => {
        const { cpus, megabytes } = latestUsage(one, 'services', kind);
        return Math.abs(cpus - 0.1) < 0.02 && megabytes > 21;
      });
      const { cpus, megabytes } = latestUsage(state, 'services', kind);
      t.ok(megabytes < 30, `it uses ${cpus} processors and ${megabytes} MB`);

      await manager.weft('service', 'rm', kind);
      await t.resolves(
        eventually('its cgroup is gone', async () => !existsSync(group) || undefined, STEP_MS),
      );

      await create('greedy', 'dd', 'if=/dev/zero', 'of=/dev/null', 'bs=200M');
      const error = await eventually(
        'a task above its limit fails',
        async () => {
          const [task] = await manager.list('service', 'ps', '--no-trunc', 'greedy');
          return task?.Error || undefined;
        },
        STEP_MS,
      );
      t.match(error, /\(137\).*memory|memory.*\(137\)/i);
      await manager.weft('service', 'rm', 'greedy');
    });
  }
});
