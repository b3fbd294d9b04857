// Tests container services that the docker CLI creates on hosts with real engines. Covers container
// settings, reachability, and restarts of engines and agents.
import { type Test, test } from 'tap';
import { docker } from '../../support/docker/docker-command.ts';
import type { DockerEngine } from '../../support/docker/docker-engine.ts';
import { BUSYBOX_IMAGE, readWho } from '../../support/docker/docker-images.ts';
import type { EngineCluster } from '../../support/docker/engine-hosts.ts';
import { HAPROXY_IMAGE } from '../../support/docker/haproxy-image.ts';
import { borrowEngines } from '../../support/docker/shared-engines.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { dashboardStateWhen, latestUsage } from '../../support/lab/dashboard-reader.ts';
import { canMakeLab, type LabHost } from '../../support/lab/lab.ts';
import { type PlacedTask, runningTasks, tasksOf, vipOf } from '../../support/lab/services.ts';
import { Load } from '../../support/traffic/load.ts';
import { checkRoutedContainers } from './routed-containers.ts';

const SERVER = new URL('../../support/traffic/version-server.mjs', import.meta.url).pathname;
const REPLICAS = 2;
const SLOW_MS = 60_000;

class World {
  readonly cluster: EngineCluster;
  readonly client: LabHost;

  constructor(cluster: EngineCluster, client: LabHost) {
    this.cluster = cluster;
    this.client = client;
  }

  /** Runs the docker CLI against the manager's agent. */
  async docker(...args: readonly string[]): Promise<string> {
    return (await docker(this.cluster.manager.socket, args)).stdout.trim();
  }

  /** Creates a detached service from the busybox image. Does not wait for its tasks. */
  async create(name: string, flags: readonly string[], command: readonly string[]): Promise<void> {
    const how = ['service', 'create', '--detach', '--no-resolve-image', '--name', name];
    await this.docker(...how, ...flags, BUSYBOX_IMAGE, ...command);
  }

  engineOf({ agent }: PlacedTask): DockerEngine {
    const found = this.cluster.hosts.find(({ host }) => host === agent.host);
    if (found === undefined) throw new Error(`There is no engine on ${agent.host.name}`);
    return found.engine;
  }

  /** Runs a command in the container of a task. */
  async exec(task: PlacedTask, script: string): Promise<string> {
    const name = await this.containerOf(task);
    return (await this.engineOf(task).docker(['exec', name, 'sh', '-c', script])).stdout.trim();
  }

  /** Returns the ID of a task's container, as the API reports it. */
  async containerOf({ id }: PlacedTask): Promise<string> {
    const { Status } = (await this.cluster.manager.api.json('GET', `/tasks/${id}`)) as {
      Status: { ContainerStatus: { ContainerID: string } };
    };
    return Status.ContainerStatus.ContainerID;
  }

  /**
   * Sends `count` requests to a published port, rotating through the hosts. Returns the response
   * bodies.
   */
  async ask(port: number, count: number): Promise<readonly string[]> {
    const { lab, agents } = this.cluster;
    const urls = Array.from(
      { length: count },
      (_, at) => `http://${agents[at % agents.length]?.host.address}:${port}/`,
    );
    const curl = ['curl', '-fsS', '--fail-early', '--max-time', '5', '--noproxy', '*'];
    const { stdout } = await lab.exec(this.client, [
      ...curl,
      '-H',
      'Connection: close',
      '-w',
      '\t',
      ...urls,
    ]);
    return stdout.split('\t').slice(0, -1);
  }

  /** Lists the IDs of task containers on all engines, including stopped containers. */
  async containers(): Promise<readonly string[]> {
    const lists = this.cluster.hosts.map(({ engine }) =>
      engine.containers({ label: ['weft.task'] }, { all: true }),
    );
    return (await Promise.all(lists)).flat().map(({ Id }) => Id);
  }

  async remove(...services: readonly string[]): Promise<void> {
    await this.docker('service', 'rm', ...services);
    await eventually('no container is left', async () =>
      (await this.containers()).length === 0 ? true : undefined,
    );
  }
}

async function checkWeb(t: Test, all: World): Promise<void> {
  const tasks = await runningTasks(all.cluster, 'web', REPLICAS, SLOW_MS);
  const answers: ReturnType<typeof readWho>[] = [];
  await eventually('both tasks answer', async () => {
    answers.push(...(await all.ask(8080, 12)).map(readWho));
    return new Set(answers.map(({ hostname }) => hostname)).size === REPLICAS || undefined;
  });
  t.same(
    [...new Set(answers.map(({ client }) => client))],
    [all.client.address],
    'tasks see the client’s address',
  );
  t.same([...new Set(answers.map(({ hostname }) => hostname))].sort(), ['web-1', 'web-2']);
  const { vip } = await vipOf(all.cluster, 'web', 'backend');
  const [first] = tasks;
  if (first === undefined) throw new Error('There is no task');
  t.match(await all.exec(first, `wget -qO- http://${vip}/`), /^web-[12] /, 'the VIP responds');
}

async function checkContainer(t: Test, all: World): Promise<void> {
  const [task] = await tasksOf(all.cluster, 'web');
  if (task === undefined) throw new Error('There is no task');
  const engine = all.engineOf(task);
  const id = await all.containerOf(task);
  const inspected = await engine.docker(['inspect', id]);
  const [container] = JSON.parse(inspected.stdout) as [object];
  t.match(container, {
    Name: `/web.${task.slot}.${task.id}`,
    Config: {
      Labels: {
        mine: 'yes',
        'com.docker.swarm.service.name': 'web',
        'com.docker.swarm.task.id': task.id,
        'com.docker.swarm.node.id': task.nodeId,
      },
      StopTimeout: 2,
    },
    HostConfig: {
      Memory: 64 * 1024 * 1024,
      NanoCpus: 500_000_000,
      ReadonlyRootfs: true,
      Init: true,
      CapAdd: ['CAP_SYS_TIME'],
      Sysctls: { 'net.core.somaxconn': '1000' },
      ExtraHosts: ['printer:192.0.2.7'],
    },
    NetworkSettings: { Networks: { backend: { IPAddress: task.address } } },
  });
  const outputs = {
    'cat /run/secrets/password': 'hunter2',
    'stat -c %a:%u /settings': '440:7',
    'cat /settings': 'color=blue',
    'touch /scratch/x; ls /scratch': 'x',
    'touch /x 2>&1 | grep -o Read-only': 'Read-only',
    'ls /data': '',
    'echo "$COLOR $WEFT_SERVICE_NAME"': 'blue web',
  };
  t.strictSame(await engine.runScripts(id, Object.keys(outputs)), Object.values(outputs));
  const stats = ['stats', '--no-stream', '--format', '{{.Name}}', id];
  t.match((await engine.docker(stats)).stdout, /^web\./);
  const log = await eventually('the log has the line of every task', async () => {
    const command = ['service', 'logs', '--raw', 'web'];
    const { stdout, stderr } = await docker(all.cluster.manager.socket, command);
    if (stdout.match(/started by/g)?.length === REPLICAS) return stdout;
    // The manager names a node that cannot deliver its log at the moment, and the reason.
    t.comment(`incomplete log: ${JSON.stringify({ stdout, stderr })}`);
    return undefined;
  });
  t.equal(log.match(/started by root/g)?.length, REPLICAS);
  t.match((await engine.docker(['logs', id])).stdout, /started by root/);
}

async function checkDashboard(t: Test, all: World): Promise<void> {
  const { lab, manager, agents } = all.cluster;
  const task = (await runningTasks(all.cluster, 'web', REPLICAS, SLOW_MS)).find(
    ({ agent }) => agent === manager,
  );
  if (task === undefined) throw new Error('The manager has no task');
  await all.exec(task, 'dd if=/dev/zero of=/scratch/held bs=1000000 count=30');
  const state = await dashboardStateWhen(lab, manager, (one) => {
    const { cpus, megabytes } = latestUsage(one, 'tasks', task.id);
    return cpus > 0 && megabytes > 30;
  });
  const { cpus, megabytes } = latestUsage(state, 'tasks', task.id);
  const stats = ['stats', '--no-stream', '--format', '{{.MemUsage}}', await all.containerOf(task)];
  const expected = Number.parseFloat((await all.engineOf(task).docker(stats)).stdout) * 1.048_576;
  t.ok(Math.abs(megabytes - expected) < 8, `${megabytes} MB, and ${expected} MB in docker stats`);
  t.ok(cpus < 0.6, `the health checks use ${cpus} processors, within the limit`);
  t.match(
    state.tasks.find(({ id }) => id === task.id),
    { image: BUSYBOX_IMAGE, memoryLimitBytes: 64 * 1024 * 1024 },
  );
  const volumes = [{ name: 'data', nodes: ['host1', 'host2'] }];
  t.match(state.services, [{ name: 'web', details: { image: BUSYBOX_IMAGE, volumes } }]);
  const ofWorker = await dashboardStateWhen(lab, agents[1]!, ({ tasks }) =>
    tasks.some(({ id, changedAtMs }) => id === task.id && changedAtMs !== undefined),
  );
  t.equal(
    ofWorker.tasks.find(({ id }) => id === task.id)?.image,
    undefined,
    'a worker lacks the image',
  );
  await all.exec(task, 'rm /scratch/held');
}

/** Returns the container IDs of a service. An ID changes only when a task is replaced. */
async function idsOf(all: World, service: string): Promise<readonly string[]> {
  const tasks = await tasksOf(all.cluster, service);
  return await Promise.all(tasks.map((task) => all.containerOf(task)));
}

/** Checks that no task of the `web` service was replaced. */
async function keepsTasks(
  t: Test,
  all: World,
  before: readonly string[],
  message: string,
): Promise<void> {
  const now = await idsOf(all, 'web');
  if (!t.same(now, before, message)) {
    t.comment(await all.docker('service', 'ps', '--no-trunc', 'web'));
  }
}

async function checkAgentsAndEngines(t: Test, all: World): Promise<void> {
  const before = await idsOf(all, 'web');
  for (const { agent } of all.cluster.hosts) {
    await agent.kill();
    await agent.start();
  }
  await checkWeb(t, all);
  await keepsTasks(t, all, before, 'tasks survive agent restarts');
  for (const { engine } of all.cluster.hosts) await engine.restart({ live: true });
  await checkWeb(t, all);
  await keepsTasks(t, all, before, 'tasks survive engine restarts with live restore');

  const second = all.cluster.hosts[1];
  if (second === undefined) throw new Error('There is no second host');
  const { engine, agent } = second;
  await engine.setLiveRestore(false);
  await agent.kill();
  await engine.stopDaemon();
  await agent.start(); // The engine is down, so the agent trusts its saved state.
  await engine.startDaemon();
  await eventually(
    'tasks that their engine stopped are replaced',
    async () => {
      const tasks = await tasksOf(all.cluster, 'web');
      // As in Swarm, a task has no `ContainerStatus` until its node has reported on it.
      if (tasks.some(({ state }) => state !== 'running')) return undefined;
      const now = await Promise.all(tasks.map((task) => all.containerOf(task)));
      return now.some((id) => !before.includes(id)) || undefined;
    },
    SLOW_MS,
  );
  await checkWeb(t, all);
}

test('services run as containers on Docker engines', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const cluster = await borrowEngines(t, [BUSYBOX_IMAGE, HAPROXY_IMAGE]);
  const all = new World(cluster, cluster.client);
  const { manager, lab } = cluster;
  await all.docker('network', 'create', '--driver', 'overlay', 'backend');
  const engines = await all.docker(
    'node',
    'inspect',
    '--format',
    '{{.Description.Engine.EngineVersion}}',
    'self',
    'host2',
  );
  t.match(engines, /^\d+\.\d+\.\d+.*\n\d+\.\d+\.\d+/, 'nodes report their engine versions');

  await t.test('containers get every setting of the service spec', async (t) => {
    await docker(manager.socket, ['secret', 'create', 'password', '-'], { input: 'hunter2' });
    await docker(manager.socket, ['config', 'create', 'settings', '-'], { input: 'color=blue' });
    await all.create(
      'web',
      [
        ...['--network', 'backend', '--replicas', String(REPLICAS), '--publish', '8080:80'],
        ...[
          '--hostname',
          'web-{{.Task.Slot}}',
          '--container-label',
          'mine=yes',
          '--env',
          'COLOR=blue',
        ],
        ...['--secret', 'password', '--config', 'source=settings,target=/settings,uid=7,mode=0440'],
        ...[
          '--mount',
          'type=tmpfs,destination=/scratch',
          '--mount',
          'type=volume,source=data,target=/data',
        ],
        ...['--limit-memory', '64M', '--limit-cpu', '0.5', '--read-only', '--init'],
        ...[
          '--cap-add',
          'SYS_TIME',
          '--sysctl',
          'net.core.somaxconn=1000',
          '--host',
          'printer:192.0.2.7',
        ],
        ...['--stop-grace-period', '2s', '--replicas-max-per-node', '1'],
        ...['--health-cmd', 'wget -qO- http://127.0.0.1/', '--health-interval', '3s'],
      ],
      ['sh', '-c', 'echo "started by $(id -un)"; exec serve'],
    );
    await checkWeb(t, all);
    await checkContainer(t, all);
  });

  await t.test('the dashboard has the image, volumes, CPU and memory of a container', (t) =>
    checkDashboard(t, all),
  );

  await t.test('service run starts a container beside the replicas, without traffic', async (t) => {
    const script = `echo $SHADE $COLOR; cat /run/secrets/password >&2; httpd -p 80 -h /scratch
      for i in $(seq 40); do wget -qO- http://web/; done | grep -c ^web-
      printf %040000d 0; exit 7`;
    const result = await manager
      .weft('service', 'run', '-e', 'SHADE=dark', 'web', 'sh', '-c', script)
      .catch((e) => e);
    t.has(result, { stdout: `dark blue\n40\n${'0'.repeat(40_000)}`, code: 7 });
    t.match(result.stderr, /^weft: The task gets no input.*\nhunter2$/);
    t.match(await manager.refused('service', 'run', 'web', 'printf', '\\377'), 'by U+FFFD');
    t.match(await manager.refused('service', 'run', 'web', '/absent'), /\/absent/);
    await eventually('only the replicas are left', async () =>
      (await all.containers()).length === REPLICAS ? true : undefined,
    );
  });

  await t.test(
    'tasks survive agent restarts and live restores, and are replaced if the engine stops them',
    (t) => checkAgentsAndEngines(t, all),
  );

  await t.test('a task is replaced when a user removes its container', async (t) => {
    const [task] = await tasksOf(all.cluster, 'web');
    if (task === undefined) throw new Error('There is no task');
    await all.engineOf(task).docker(['rm', '-f', await all.containerOf(task)]);
    await eventually(
      'a replacement task runs',
      async () => {
        const tasks = await tasksOf(all.cluster, 'web');
        const isNew = tasks.every(({ id, state }) => id !== task.id && state === 'running');
        return isNew && tasks.length === REPLICAS ? true : undefined;
      },
      SLOW_MS,
    );
    const ended = await all.docker('inspect', '--format', '{{.Status.Err}}', task.id);
    t.equal(ended, 'task: non-zero exit (137)');
    await checkWeb(t, all);
    await all.remove('web');
  });

  await t.test('failed tasks report the engine’s error message', async (t) => {
    const never = ['--restart-condition', 'none'];
    await all.docker(
      'service',
      'create',
      '--detach',
      '--no-resolve-image',
      '--name',
      'nothing',
      ...never,
      'nothing:1',
    );
    const ill = [
      '--health-cmd',
      'echo no answer; exit 1',
      '--health-interval',
      '1s',
      '--health-retries',
      '1',
    ];
    await all.create('ill', [...never, ...ill], ['serve']);
    await all.create('broken', never, ['/no/such/program']);
    const errorOf = (service: string): Promise<string> =>
      eventually(
        `${service} has failed`,
        async () => {
          const format = '{{.CurrentState}} {{.Error}}';
          const line = await all.docker('service', 'ps', '--no-trunc', '--format', format, service);
          return /^(?:Failed|Rejected)/.test(line) ? line : undefined;
        },
        SLOW_MS,
      );
    t.match(await errorOf('nothing'), /^Rejected .*No such image: nothing:1/);
    t.match(await errorOf('ill'), /^Failed .*unhealthy container: no answer/);
    t.match(await errorOf('broken'), /^Failed .*starting container failed: .*\/no\/such\/program/);
    await all.remove('nothing', 'ill', 'broken');
  });

  await t.test(
    'tasks run on engines that already have a user-created network of the same name',
    async (t) => {
      const mine = ['network', 'create', '-d', 'weft', '--ipam-driver', 'weft', 'mine'];
      for (const { engine } of all.cluster.hosts) {
        await engine.docker(mine);
        await engine.docker(['network', 'create', 'front']);
      }
      const [first] = all.cluster.hosts;
      if (first === undefined) throw new Error('There is no host');
      const container = ['run', '-d', '--name', 'friend', '--network', 'mine', BUSYBOX_IMAGE];
      await first.engine.docker([...container, 'sleep', '600']);
      await all.docker('network', 'create', '--driver', 'overlay', 'front');
      const networks = ['--network', 'mine', '--network', 'front'];
      await all.create('among', [...networks, '--replicas', String(REPLICAS)], ['serve']);
      for (const task of await runningTasks(all.cluster, 'among', REPLICAS, SLOW_MS)) {
        await eventually(`${task.id} reaches a container by its name`, async () => {
          const output = await all.exec(task, 'ping -c 1 -W 5 friend').catch(String);
          return output.includes(' 0% packet loss') || undefined;
        });
      }
      t.pass('both tasks reach a container by name');
      await all.remove('among');
      await first.engine.docker(['rm', '-f', 'friend']);
      for (const { engine } of all.cluster.hosts) {
        await engine.docker(['network', 'rm', 'mine', 'front']);
      }
      await all.docker('network', 'rm', 'mine', 'front');
    },
  );

  await t.test('a job keeps the logs of its earlier runs, in the order of time', async (t) => {
    const flags = ['--mode', 'global-job', '--restart-condition', 'none', '--env', 'CODE=3'];
    await all.create('backup', flags, ['sh', '-c', 'printf "exit $CODE"; exit $CODE']);
    const { manager, agents } = all.cluster;
    await manager.shows(new RegExp(`${agents.length} failed`), 'service', 'ls');
    // Docker's client waits for the new run, and must not count the failed tasks.
    await all.docker('service', 'update', '--no-resolve-image', '--env-add', 'CODE=0', 'backup');
    const each = (text: string) => agents.map(() => text);
    const log = await all.docker('service', 'logs', '--raw', '--follow', 'backup');
    t.same(log.split('\n'), [...each('exit 3'), ...each('exit 0')]);
    const states = await all.docker('service', 'ps', '--format', '{{.CurrentState}}', 'backup');
    t.same(states.match(/^\w+/gm)?.sort(), [...each('Complete'), ...each('Failed')]);
    await all.docker('service', 'rm', 'backup');
  });

  await t.test("Docker's client shows a task's log and ports as on Swarm", async (t) => {
    const common = ['--env', 'ZONE=a b', '--log-driver', 'json-file', '--log-opt', 'env=ZONE'];
    const on = (host: string) => [...common, '--init', '--constraint', `node.hostname==${host}`];
    const command = ['sh', '-c', 'printf "%040000d\\n" 0; exec serve'];
    const port = ['--publish', 'mode=host,published=9103,target=80', '--network', 'backend'];
    await all.create('near', [...on('host1'), ...port], command);
    await all.create('far', [...on('host2'), '--tty'], command);
    for (const name of ['near', 'far']) {
      await runningTasks(cluster, name, 1, SLOW_MS);
      const logs = (...flags: string[]) => all.docker('service', 'logs', '--raw', ...flags, name);
      const read = async () => (await logs('--since', '2020-01-01T00:00:00Z')) || undefined;
      await eventually(
        `${name} has logged`,
        async () => ((await read())?.length ?? 0) >= 40_000 || undefined,
      );
      t.ok((await read()) === '0'.repeat(40_000), `${name}: one line, without frames`);
      t.match(await logs('--details'), /^ZONE=a\+b,com\.docker\.swarm\.node\.id=/);
    }
    const list = (isTask: boolean, format: string) =>
      all.docker(
        'ps',
        '--no-trunc',
        '-f',
        'name=near',
        '-f',
        `is-task=${isTask}`,
        '--format',
        format,
      );
    t.equal(await list(false, '{{.ID}}'), '');
    t.equal(await list(true, '{{.Ports}}'), '0.0.0.0:9103->80/tcp');
    const id = await list(true, '{{.ID}}');
    t.equal(await all.docker('port', id), '80/tcp -> 0.0.0.0:9103');
    const name = `{{(index .Containers "${id}").Name}}`;
    t.match(await all.docker('network', 'inspect', '--format', name, 'backend'), /^near\.1\./);
    await all.docker('service', 'rm', 'near', 'far');
  });

  await t.test('a rolling update causes no failed request', async (t) => {
    // Runs a server from the host's file system. That server exits immediately on its stop signal.
    const command = ['chroot', '/host', process.execPath, SERVER, '80'];
    await all.create(
      'web',
      [
        ...['--network', 'backend', '--replicas', '3', '--publish', '8080:80', '--init'],
        ...['--mount', 'type=bind,source=/,target=/host,readonly', '--env', 'VERSION=v1'],
        ...['--update-monitor', '500ms', '--stop-grace-period', '20s'],
      ],
      command,
    );
    await runningTasks(all.cluster, 'web', 3, SLOW_MS);
    const urls = all.cluster.agents.map(({ host }) => `http://${host.address}:8080`);
    await eventually(
      'all hosts answer',
      async () =>
        await all.ask(8080, 4).then(
          () => true,
          () => undefined,
        ),
    );
    const load = await Load.start(lab, all.client, urls, {
      rate: 50,
      slowEveryMs: 500,
      slowMs: 2_000,
    });
    await all.docker(
      'service',
      'update',
      '--detach',
      '--no-resolve-image',
      '--env-add',
      'VERSION=v2',
      'web',
    );
    await eventually(
      'the update is done',
      async () => {
        const { UpdateStatus } = (await manager.api.json('GET', '/services/web')) as {
          UpdateStatus?: { State: string };
        };
        return UpdateStatus?.State === 'completed' || undefined;
      },
      SLOW_MS,
    );
    const { failed, requests, errors, last } = await load.stop();
    t.equal(failed, 0, `all of ${requests} requests are answered`);
    t.same(errors, []);
    t.equal(last, 'v2');
  });

  await t.test('a service scales, and its tasks leave a drained node', async () => {
    await all.docker('service', 'scale', '--detach', 'web=1');
    await runningTasks(all.cluster, 'web', 1, SLOW_MS);
    await all.docker('node', 'update', '--availability', 'drain', 'host1');
    await all.docker('service', 'scale', '--detach', 'web=2');
    await eventually(
      'all tasks run on host2',
      async () => {
        const tasks = await tasksOf(all.cluster, 'web');
        const isMoved = tasks.every(({ agent, state }) => {
          return agent.host.name === 'host2' && state === 'running';
        });
        return tasks.length === 2 && isMoved ? true : undefined;
      },
      SLOW_MS,
    );
    await all.docker('node', 'update', '--availability', 'active', 'host1');
    await all.remove('web');
  });

  await t.test('a container of HAProxy routes to containers and processes', async (t) => {
    await all.remove(...(await checkRoutedContainers(t, all.cluster, all.client)));
  });

  await t.test('removed services leave no networks, mounts or TAPs behind', async (t) => {
    for (const { engine, host } of all.cluster.hosts) {
      const networks = await eventually('networks of tasks are gone', async () => {
        const list = await engine.docker(['network', 'ls', '-q', '-f', 'driver=weft']);
        return list.stdout === '' ? list.stdout : undefined;
      });
      t.equal(networks, '');
      const inEngine = ['nsenter', '-t', String(engine.namespacesPid), '-m', '-p', '--'];
      const { stdout: mounts } = await lab.exec(host, [...inEngine, 'cat', '/proc/self/mounts']);
      t.notMatch(mounts, /task-files/, 'the tmpfs with the secrets is unmounted');
      const { stdout: links } = await lab.exec(host, ['ip', '-o', 'link']);
      t.notMatch(links, /\bwt[0-9a-f]{12}\b/, 'no TAP is left');
    }
    await all.docker('network', 'rm', 'backend');
  });
});
