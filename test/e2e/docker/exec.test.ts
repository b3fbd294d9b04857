// Tests `weft service exec` and `docker exec`. The tasks run on the worker host2. host1 leads, host3
// follows and has no engine, and host4 joins briefly as a worker of an earlier release.
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { type Test, test } from 'tap';
import { DockerExec } from '../../../src/io/docker/docker-exec.ts';
import { RELEASE_STOP_MS, releaseProgram, SECOND_RELEASE } from '../../releases/release.ts';
import { docker, spawnDocker } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import {
  allowLongRestarts,
  allReady,
  eventually,
  LabAgent,
  WEFT,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { join } from '../../support/lab/manager-hosts.ts';
import { type PlacedTask, runningTasks } from '../../support/lab/services.ts';
import { TlsClient } from '../../support/manager/tls-manager.ts';
import { seededBytes } from '../../support/seed.ts';
import { uniqueHex } from '../../support/unique.ts';

const randomBytes = seededBytes();

const SERVICES = ['box', 'bare'] as const;
/** Size of a transfer that exceeds all buffers on its way. */
const BULK_MEGABYTES = 25;
const DEADLINE_MS = 120_000;

function weftExec({ socket }: LabAgent, ...args: readonly string[]): ChildProcess {
  return spawn(process.execPath, [WEFT, '-H', `unix://${socket}`, 'service', 'exec', ...args]);
}

function dockerExec({ socket }: LabAgent, ...args: readonly string[]): ChildProcess {
  return spawnDocker(socket, ['exec', ...args]);
}

/** Sends `input` to a client, and waits for its exit. */
async function outcome(child: ChildProcess, input = '') {
  child.stdin?.on('error', () => {}).end(input);
  const [[code], stdout, stderr] = await Promise.all([
    once(child, 'close'),
    text(child.stdout!),
    text(child.stderr!),
  ]);
  return { code, stdout, stderr };
}

/** Command line of a shell with a child. Both ignore SIGHUP, and have `seconds` in their arguments. */
function lingering(seconds: string): string[] {
  return ['sh', '-c', `trap '' HUP; sleep ${seconds} & echo started >&2; wait`];
}

/** Waits until a {@link lingering} command runs. `ended` resolves when its client exits. */
async function begun(child: ChildProcess) {
  const ended = outcome(child);
  await eventually(
    'the command starts',
    async () => child.stderr?.readableDidRead || undefined,
    DEADLINE_MS,
  );
  return { child, ended };
}

function uniqueSeconds(): string {
  return `9${Number.parseInt(uniqueHex(3), 16)}`;
}

function isSleeping(seconds: string): boolean {
  return readdirSync('/proc').some((pid) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'latin1') === `sleep\0${seconds}\0`;
    } catch {
      return false;
    }
  });
}

async function gone(seconds: string): Promise<void> {
  await eventually(
    'the command has ended',
    async () => !isSleeping(seconds) || undefined,
    DEADLINE_MS,
  );
}

/** Counts an agent's pipes and terminals. */
function descriptorsOf({ pid }: LabAgent): number {
  return readdirSync(`/proc/${pid}/fd`).filter((fd) => {
    try {
      return /^pipe:|ptmx|^\/dev\/pts/.test(readlinkSync(`/proc/${pid}/fd/${fd}`));
    } catch {
      return false;
    }
  }).length;
}

/** Sends random bytes through `cat`, whose exit needs the end of the input. */
async function echoBulk(t: Test, child: ChildProcess, megabytes: number): Promise<void> {
  const [sent, received] = [createHash('sha256'), createHash('sha256')];
  const closed = once(child, 'close');
  function* chunks() {
    for (let count = 0; count < megabytes; count += 1) {
      const chunk = randomBytes(1_000_000);
      sent.update(chunk);
      yield chunk;
    }
  }
  Readable.from(chunks()).pipe(child.stdin!);
  let bytes = 0;
  for await (const chunk of child.stdout!) {
    received.update(chunk);
    bytes += chunk.length;
  }
  t.same([(await closed)[0], bytes], [0, megabytes * 1_000_000], `${megabytes} MB return`);
  t.equal(received.digest('hex'), sent.digest('hex'), 'unchanged');
}

/** Uses a shell in a tmux window, and leaves it with exit code 7. */
async function useShell(t: Test, socket: string, command: string): Promise<void> {
  const tmux = async (...args: string[]) =>
    (await promisify(execFile)('tmux', ['-S', socket, '-f', '/dev/null', ...args])).stdout;
  const shows = (pattern: RegExp) =>
    eventually(
      String(pattern),
      async () => pattern.exec(await tmux('capture-pane', '-p')) ?? undefined,
      DEADLINE_MS,
    );
  const type = (line: string) => tmux('send-keys', line, 'Enter');
  const script = `before=$(stty -g); ${command}; echo "code $?"; [ "$before" = "$(stty -g)" ] && echo restored; read _`;
  await tmux('new-session', '-d', '-x', '100', '-y', '30', 'sh', '-c', script);
  t.teardown(() => tmux('kill-server'));
  await shows(/[#$]\s*$/);
  await type('echo "on $(tty), $TERM, $(stty size)."');
  t.ok(await shows(/^on \/dev\/pts\/\d+, xterm, 30 100\.$/m), 'a terminal of the same size');
  await tmux('resize-window', '-x', '120', '-y', '40');
  await type('until [ "$(stty size)" != "30 100" ]; do sleep 0.1; done; echo "now $(stty size)."');
  t.ok(await shows(/^now 40 120\.$/m), 'a change of size');
  const seconds = uniqueSeconds();
  await type(`sleep ${seconds}`);
  await eventually('the job runs', async () => isSleeping(seconds) || undefined, DEADLINE_MS);
  await tmux('send-keys', 'C-c');
  await gone(seconds);
  await type('exit 7');
  t.ok(await shows(/^code 7\nrestored$/m), 'Ctrl-C ends only the job, and the exit code arrives');
}

test('commands run in the tasks of other nodes', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  const started = await startEngineCluster(lab, 2, { init: ['--ha'] });
  t.teardown(() => stopEngines(started.hosts).finally(() => lab.close()));
  const [leader, worker] = started.agents as [LabAgent, LabAgent];
  const follower = new LabAgent(lab, lab.addHost('host3'));
  const old = new LabAgent(lab, lab.addHost('host4'), releaseProgram(SECOND_RELEASE));
  await follower.start();
  await join(leader, follower, 'manager');
  await allReady(leader, 3);
  await allowLongRestarts(leader);
  const cluster = { lab, manager: leader, agents: [leader, worker, follower, old] };
  await leader.api.json('POST', '/secrets/create', { body: { Name: 'key', Data: btoa('horse') } });
  await leader.weft('network', 'create', 'net');
  const create = async (name: string, host: string, ...more: string[]) => {
    await leader.weft(
      ...[
        'service',
        'create',
        '--detach',
        '--name',
        name,
        '--constraint',
        `node.hostname==${host}`,
      ],
      ...['--network', 'net', '--secret', 'key', '--env', 'ROLE=primary', '--user', '4242'],
      ...['--workdir', '/tmp', '--limit-pids', '500', ...more],
    );
    return (await runningTasks(cluster, name, 1, DEADLINE_MS))[0]!;
  };
  const asContainer = ['--no-resolve-image', BUSYBOX_IMAGE, 'serve', '8080'];
  const asProcess = ['--runtime', 'process', 'sleep', 'infinity'];
  const [box, bare, near] = await Promise.all([
    create('box', 'host2', ...asContainer),
    create('bare', 'host2', ...asProcess),
    create('near', 'host1', ...asContainer),
  ]);
  const descriptors = descriptorsOf(worker);

  const checkCommands = async (service: string, task: PlacedTask): Promise<void> => {
    await t.test(
      `${service}: a command has the task's surroundings, and its exit code`,
      async (t) => {
        const script = 'echo $(id -u) $PWD $ROLE $(cat /run/secrets/key -); ip -o -4 a >&2; exit 7';
        t.match(
          await outcome(weftExec(follower, '-i', `${service}.1`, 'sh', '-c', script), 'shoe'),
          {
            code: 7,
            stdout: /^4242 \/tmp primary horseshoe\n$/,
            stderr: `inet ${task.address}/`,
          },
        );
        t.has(await outcome(weftExec(leader, '-u', '7', service, 'id', '-u')), { stdout: '7\n' });
        const missing = await outcome(weftExec(leader, service, '--', 'no-such-program'));
        t.ok([126, 127].includes(missing.code), 'a missing program');
        t.match(missing.stdout + missing.stderr, 'no-such-program');
      },
    );

    await t.test(`${service}: binary input and output`, async (t) => {
      await echoBulk(t, weftExec(follower, '-i', service, 'cat'), BULK_MEGABYTES);
      const early = weftExec(leader, '-i', service, 'head', '-c', '3');
      t.match(
        await outcome(early, 'x'.repeat(5_000_000)),
        { code: 0, stdout: /^xxx$/ },
        'unread input',
      );
      const unread = weftExec(leader, service, 'yes');
      unread.stdout?.destroy();
      t.same(await once(unread, 'exit'), [141, null], 'a closed output is no success');
    });

    await t.test(`${service}: an interactive shell`, async (t) => {
      const weft = `${process.execPath} ${WEFT} -H unix://${follower.socket}`;
      await useShell(t, `${lab.folder}/${service}.tmux`, `${weft} service exec -it ${service} sh`);
    });

    await t.test(`${service}: a client that is killed leaves no process`, async () => {
      const seconds = uniqueSeconds();
      // One client sends more input than the command reads. The other has ended its input.
      const blocked = weftExec(leader, '-i', service, ...lingering(seconds));
      blocked.stdin?.on('error', () => {}).write(Buffer.alloc(10_000_000));
      await once(blocked.stderr!, 'data');
      const { child } = await begun(dockerExec(leader, `${service}.1`, ...lingering(seconds)));
      await eventually('it sleeps', async () => isSleeping(seconds) || undefined, DEADLINE_MS);
      child.kill('SIGKILL');
      blocked.kill('SIGKILL');
      await gone(seconds);
    });

    await t.test(`${service}: the input of a killed client does not end`, async (t) => {
      const [seconds, late] = [uniqueSeconds(), uniqueSeconds()];
      const script = `trap '' HUP; sleep ${seconds} & echo >&2; cat; setsid sleep ${late}`;
      const child = weftExec(leader, '-i', service, 'sh', '-c', script);
      await once(child.stderr!, 'data');
      await eventually('it sleeps', async () => isSleeping(seconds) || undefined, DEADLINE_MS);
      child.kill('SIGKILL');
      await gone(seconds);
      t.notOk(isSleeping(late));
    });
  };
  t.jobs = 2;
  await Promise.all([checkCommands('box', box), checkCommands('bare', bare)]);
  t.jobs = 1;

  await t.test("a process's command shares its cgroups, and can reopen its streams", async (t) => {
    const script = 'cat /dev/stdin /proc/self/cgroup >/dev/stdout';
    t.same(await outcome(weftExec(leader, '-i', 'bare', 'sh', '-c', script), 'in\n'), {
      code: 0,
      stdout: `in\n${readFileSync(`/proc/${bare.pid}/cgroup`, 'utf8')}`,
      stderr: '',
    });
    t.match(await outcome(weftExec(leader, 'bare', 'sh', '-c', 'sleep 1000 & kill $$')), {
      code: 143,
    });
    await eventually(
      'no descriptor remains',
      async () => descriptorsOf(worker) <= descriptors || undefined,
    );
  });

  await t.test('docker exec reaches a task by its slot, name or container ID', async (t) => {
    const { Status } = (await leader.api.json('GET', `/tasks/${box.id}`)) as {
      Status: { ContainerStatus: { ContainerID: string } };
    };
    const id = Status.ContainerStatus.ContainerID;
    const script = ['sh', '-c', 'echo $(id -u) $PWD $ROLE $MORE; echo no >&2; exit 7'];
    const flags = ['--user', '0', '--workdir', '/', '--env', 'MORE=more'];
    const expected = { code: 7, stdout: '0 / primary more\n', stderr: 'no\n' };
    for (const name of [
      'box.1',
      `box.1.${box.id}`,
      id,
      id.slice(0, 12),
      'bare.1',
      'near.1',
      `near.1.${near.id}`,
    ]) {
      t.same(await outcome(dockerExec(leader, ...flags, name, ...script)), expected, name);
    }
    t.same(
      await outcome(dockerExec(follower, ...flags, id, ...script)),
      expected,
      'without an engine',
    );
    const inspect = async (format: string, name: string) =>
      (await docker(leader.socket, ['inspect', '--format', format, name])).stdout;
    t.equal(await inspect('{{.Id}} {{.Name}}', 'box.1'), `${id} /box.1.${box.id}\n`);
    t.equal(await inspect('{{.Slot}}', box.id), '1\n', "a task's ID still finds the task");
    for (const [name, task] of [
      ['box.1', box],
      ['bare.1', bare],
    ] as const) {
      const { stderr } = await outcome(spawnDocker(leader.socket, ['logs', name]));
      t.match(stderr, `use "docker service logs ${task.id}"`);
      t.match(await outcome(spawnDocker(leader.socket, ['service', 'logs', task.id])), { code: 0 });
    }
    t.match(await outcome(spawnDocker(leader.socket, ['logs', 'near.1'])), { code: 0 });
    await echoBulk(t, dockerExec(leader, '-i', 'box.1', 'cat'), 10);
    const seconds = uniqueSeconds();
    t.match(await outcome(dockerExec(leader, '--detach', 'box.1', 'sleep', seconds)), { code: 0 });
    await eventually('it runs detached', async () => isSleeping(seconds) || undefined);
    // It would count toward the node's limit.
    await docker(leader.socket, ['exec', 'box.1', 'killall', 'sleep']);
    await gone(seconds);
    for (const [args, message] of [
      [['box.2', 'true'], /No such container: box\.2/],
      [['--privileged', 'box.1', 'true'], /Cannot run a command in box\.1\.\w+ with Privileged/],
      [['--user', 'nobody-here', 'bare.1', 'true'], /on node host2: Cannot run as "nobody-here"/],
    ] as const) {
      const { code, stderr } = await outcome(dockerExec(leader, ...args));
      t.not(code, 0);
      t.match(stderr, message);
    }
    await useShell(
      t,
      `${lab.folder}/docker.tmux`,
      `docker -H unix://${leader.socket} exec -it box.1 sh`,
    );
  });

  await t.test(
    'each use is an event on every manager, without arguments and variables',
    async (t) => {
      const since = Date.now() / 1_000;
      await outcome(
        dockerExec(follower, '-e', 'PASSWORD=hunter2', '-u', '7', 'bare.1', 'echo', 'hunter2'),
      );
      const query = {
        since,
        until: Date.now() / 1_000,
        filters: '{"event":["exec_start"],"type":["service"]}',
      };
      const Attributes = {
        name: 'bare',
        task: `bare.1.${bare.id}`,
        program: 'echo',
        user: '7',
        from: 'host3',
      };
      for (const { api } of [leader, follower]) {
        const lines = await eventually('the event', async () => {
          const now = { ...query, until: Date.now() / 1_000 };
          return (await text(await api.stream('GET', '/events', { query: now }))) || undefined;
        });
        t.same(JSON.parse(lines).Actor.Attributes, Attributes);
      }
    },
  );

  await t.test('a node runs 64 commands at once, and each of them is an event', async (t) => {
    const since = Date.now() / 1_000;
    const argv = ['sh', '-c', 'echo started; read _'];
    const command = { argv, env: [], hasInput: true, hasTerminal: false };
    const start = async () => {
      const exec = await DockerExec.start(leader.api, 'bare.1', command);
      const first = Promise.withResolvers<string>();
      const code = exec.finish(async (_, bytes) => first.resolve(Buffer.from(bytes).toString()));
      return { exec, code, line: await first.promise };
    };
    const all = await Promise.all(Array.from({ length: 65 }, start));
    const refusals = all.filter(({ line }) => line !== 'started\n');
    t.equal(refusals.length, 1);
    t.match(refusals[0]?.line, 'on node host2: it runs 64 commands already');
    for (const { exec } of all) exec.input.end('\n');
    const codes = await Promise.all(all.map(({ code }) => code));
    t.same(
      codes.filter((code) => code !== 0),
      [126],
    );
    const query = { since, until: Date.now() / 1_000, filters: '{"event":["exec_start"]}' };
    const events = await text(await leader.api.stream('GET', '/events', { query }));
    t.equal(events.match(/"bare"/g)?.length, 65);
    await eventually(
      'no descriptor remains',
      async () => descriptorsOf(worker) <= descriptors || undefined,
    );
  });

  await t.test('workers may not ask, and an older node gives a clear error', async (t) => {
    t.match(await outcome(weftExec(worker, 'near', 'true')), {
      code: 1,
      stderr: /not a swarm manager/,
    });
    t.match(await outcome(dockerExec(worker, 'near.1', 'true')), {
      code: 1,
      stderr: /No such container/,
    });
    const client = await TlsClient.start(lab, worker.host);
    const trust = JSON.parse(readFileSync(`${worker.stateDirectory}/certificate.json`, 'utf8'));
    const requestId = 'a'.repeat(25);
    for (const {
      host: { address: host },
    } of [leader, follower]) {
      const body = { requestId, taskId: near.id, program: 'true' };
      t.match(await client.ask({ host, trust, method: 'POST', path: '/weft/v1/exec', body }), {
        status: 403,
        message: /is not a manager/,
      });
    }
    await old.start();
    await join(leader, old, 'worker');
    await create('aged', 'host4', ...asProcess);
    t.match(await outcome(weftExec(follower, 'aged', 'true')), {
      code: 1,
      stderr:
        /node host4 runs an older weft, expected an upgrade of that node for commands in tasks/,
    });
    await old.weft('leave');
    await old.stop(RELEASE_STOP_MS);
    await leader.weft('node', 'rm', '--force', 'host4');
  });

  /** Starts a command in each service through both clients, injects a fault, and expects the ends. */
  const interrupt = async (t: Test, fault: () => unknown, message: RegExp): Promise<void> => {
    const seconds = uniqueSeconds();
    const clients = await Promise.all([
      ...SERVICES.map((service) => begun(weftExec(follower, service, ...lingering(seconds)))),
      begun(dockerExec(follower, 'box.1', ...lingering(seconds))),
    ]);
    await fault();
    const ends = await Promise.all(clients.map(({ ended }) => ended));
    for (const { code } of ends) t.ok(code > 0, `exit code ${code}`);
    for (const { stderr } of ends.slice(0, 2)) t.match(stderr, message);
    await gone(seconds);
  };

  await t.test("a restart of the node's agent ends the commands", async (t) => {
    await interrupt(t, () => worker.stop(), /Lost the command in b\w+\.1\.\w+ on node host2/);
    const restart = async (): Promise<void> => {
      await worker.start();
      await follower.shows(/^back\n$/, 'service', 'exec', 'box', 'echo', 'back');
    };
    await restart();
    const seconds = uniqueSeconds();
    const { ended } = await begun(weftExec(follower, 'bare', ...lingering(seconds)));
    await worker.kill();
    t.match(await ended, { code: 255, stderr: /Lost the command in bare\.1\.\w+ on node host2/ });
    await restart();
    t.ok(isSleeping(seconds), 'the command of a killed agent lasts as long as its task');
    await leader.weft('service', 'update', '--force', 'bare');
    await gone(seconds);
  });

  await t.test("the death of the manager's agent ends the commands", async (t) => {
    await interrupt(
      t,
      () => follower.kill(),
      /Lost the command in b\w+: the connection to this manager/,
    );
    await follower.start();
    await follower.shows(/^back\n$/, 'service', 'exec', 'bare', 'echo', 'back');
  });

  await t.test('a lost node ends the commands on both sides', async (t) => {
    await interrupt(t, () => lab.setLink(worker.host, false), /on node host2: silent for 15 s/);
  });
});
