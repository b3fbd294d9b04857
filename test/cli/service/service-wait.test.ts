import { renameSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { type Test, test } from 'tap';
import type { Service, ServiceSpec, Task } from '../../../src/cli/common/docker-types.ts';
import type { TaskState } from '../../../src/protocol/docker/docker-api.ts';
import { type FakeAgent, lines, NOW_MS, secondsAgo, startFakeAgent, weft } from '../fake-agent.ts';

/** Number of polls in one second of the CLI's time. */
const SECOND = 4;
const MINUTE = 60 * SECOND;

function service(spec: ServiceSpec = {}, rest: Service = {}): Service {
  const Spec = { Name: 'web', Mode: { Replicated: { Replicas: 1 } }, ...spec };
  return { ID: 'web', Version: { Index: 1 }, Spec, ...rest };
}

function task(state: TaskState, Err = '', { Slot = 1, attempt = 0 } = {}): Task {
  const isOver = ['failed', 'rejected'].includes(state);
  return {
    ID: `task-${Slot}-${attempt}`,
    Slot,
    CreatedAt: secondsAgo(9_999 - attempt),
    DesiredState: isOver ? 'shutdown' : 'running',
    Status: { State: state, Err },
  };
}

/** State of the service at one poll. The manager considers the tasks in `outdated` outdated. */
interface State {
  readonly service?: Service;
  readonly tasks: readonly Task[];
  readonly outdated?: readonly Task[];
}

/** Serves the service `web`, whose state depends on the number of the poll. */
async function serve(t: Test, stateAt: (poll: number) => State): Promise<FakeAgent> {
  // The command reads the service once for its update, and then once for each poll.
  let reads = 0;
  let lists = 0;
  const agent: FakeAgent = await startFakeAgent(t, {
    'POST /services/web/update': {},
    'GET /services/web': () => stateAt(Math.max(0, reads++ - 1)).service ?? service(),
    'GET /tasks': () => {
      if (agent.requests.at(-1)?.query?.filters?.includes('_up-to-date')) {
        return stateAt(lists - 1).tasks;
      }
      const { tasks, outdated = [] } = stateAt(lists++);
      return [...tasks, ...outdated];
    },
  });
  return agent;
}

async function update(t: Test, flags: string, stateAt: (poll: number) => State) {
  return await weft(await serve(t, stateAt), `service update ${flags} web`.split(' '));
}

/** Returns the states of a slot whose task ends with `state` once a second. */
function looping(state: TaskState, error: string): (poll: number) => State {
  return (poll) => {
    const attempt = Math.floor(poll / SECOND);
    const next = task(poll % SECOND === 0 ? 'running' : 'ready', '', { attempt: attempt + 1 });
    return { tasks: [task(state, error, { attempt }), next] };
  };
}

const NO_DOCKER = 'no suitable node (runtime "docker" not available on 3 nodes)';
const HINT = "weft: See 'weft service ps --no-trunc web' and 'weft service logs web'";
const always = (state: State) => () => state;

test('--wait-timeout ends the wait and prints why the service has not converged', async (t) => {
  const global = service({ Mode: { Global: {} } });
  const updating = service({}, { UpdateStatus: { State: 'updating' } });
  for (const [stateAt, ...reason] of [
    [always({ tasks: [task('pending', 'no room')] }), 'task web.1 is pending: no room'],
    [
      always({ tasks: [task('preparing')] }),
      'task web.1 is preparing, such as by pulling its image',
    ],
    [always({ tasks: [task('starting')] }), 'task web.1 is starting, and is not healthy yet'],
    [looping('failed', 'unhealthy'), 'task web.1 exits after every start: unhealthy'],
    [looping('rejected', 'No such image'), 'task web.1 cannot start: No such image'],
    [always({ tasks: [] }), 'the manager has not created all of its tasks'],
    [always({ service: global, tasks: [] }), 'no active node meets its placement constraints'],
    [
      always({ service: updating, tasks: [], outdated: [task('running')] }),
      'task web.1 still has the previous spec',
    ],
    [
      always({ tasks: [task('pending', NO_DOCKER)] }),
      `task web.1 is pending: ${NO_DOCKER}`,
      "weft: No node has Docker; 'weft service create --runtime process' needs none",
    ],
  ] as const) {
    const result = await update(t, '-q --wait-timeout 3250ms', stateAt);
    t.same(result, {
      code: 1,
      stdout: 'web\n',
      sleeps: 13,
      stderr: lines(
        `weft: Service did not converge: ${reason.join('\n')}`,
        'weft: Stopped waiting after 3.25s; the cluster keeps trying',
        HINT,
      ),
    });
  }
});

test('`service scale` and `service rollback` accept --wait-timeout', async (t) => {
  for (const line of ['scale web=1', 'rollback web', 'update --rollback web']) {
    const agent = await serve(t, always({ tasks: [task('pending')] }));
    const result = await weft(agent, `service ${line} --wait-timeout 1s`.split(' '));
    t.match(result, { code: 1, sleeps: SECOND, stderr: 'Stopped waiting after 1s' }, line);
  }
});

test('all services of a command share its timeout, and each reports its own result', async (t) => {
  const routes = (name: string) => ({
    [`GET /services/${name}`]: service({ Name: name }, { ID: name }),
    [`POST /services/${name}/update`]: {},
  });
  const agent: FakeAgent = await startFakeAgent(t, {
    ...{ ...routes('a'), ...routes('b'), ...routes('c') },
    'GET /tasks': () => [
      task(agent.requests.at(-1)?.query?.filters?.includes('"c"') ? 'running' : 'pending'),
    ],
  });
  const result = await weft(agent, 'service scale --wait-timeout 2s a=1 b=1 c=1'.split(' '));
  t.match(result, {
    code: 1,
    sleeps: 2 * SECOND,
    stderr: /task a.1 is pend.*task b.1 is pend/s,
  });
  t.same(result.stdout.split('\n').slice(-4, -1), [
    'verify: Service a did not converge: task a.1 is pending',
    'verify: Service b did not converge: task b.1 is pending',
    'verify: Service c converged',
  ]);
  t.match(result.stderr, /weft: 2 of 3 services failed: a, b\n$/);
});

test('by default, the wait ends after five minutes without progress', async (t) => {
  const stuck = await update(t, '-q', always({ tasks: [task('pending', 'no room')] }));
  t.match(stuck, { code: 1, sleeps: 5 * MINUTE, stderr: 'Stopped waiting for lack of progress' });
  const late = (poll: number) => ({ tasks: [task(poll > 5 * MINUTE ? 'running' : 'pending')] });
  t.match(await update(t, '-q --wait-timeout 0', late), { code: 0 }, '0 removes the limit');
});

test('a failure within the monitor period is reported as a rollback, also with --quiet', async (t) => {
  const status = (State: 'updating' | 'rollback_started' | 'rollback_completed') =>
    service({}, { UpdateStatus: { State, Message: State } });
  const outdated = [task('failed', 'exit 7')];
  const stateAt = (poll: number): State => {
    if (poll < 3 * SECOND) return { service: status('updating'), tasks: [task('running')] };
    const isDone = poll > 4 * SECOND;
    const tasks = [task(isDone ? 'running' : 'starting', '', { attempt: 1 })];
    return { service: status(isDone ? 'rollback_completed' : 'rollback_started'), tasks, outdated };
  };
  const stderr = lines('weft: Service was rolled back: rollback_started: exit 7', HINT);
  const loud = await update(t, '--force', stateAt);
  t.match(loud, { code: 1, stderr, stdout: 'rollback: rollback_completed' });
  t.notMatch(loud.stdout, 'converged');
  t.match(await update(t, '-q', stateAt), { code: 1, stdout: /^web\n$/, stderr });
});

test('a task that has exited is not verified while its node cleans up', async (t) => {
  const ContainerStatus = { ContainerID: '', PID: 7, ExitCode: 1 };
  const exited: Task = { ...task('running'), Status: { State: 'running', ContainerStatus } };
  const failed = task('failed', 'task: non-zero exit (1)');
  const result = await update(t, '--force', (poll) => ({
    tasks: [poll < 3 * SECOND ? task('running') : poll < 9 * SECOND ? exited : failed],
  }));
  t.match(result, { code: 1, stderr: 'task web.1 failed: task: non-zero exit (1)' });
});

test('a rollback is a success only if the command asked for it', async (t) => {
  const UpdateStatus = { State: 'rollback_completed', CompletedAt: secondsAgo(60) } as const;
  const state = {
    service: service({}, { UpdateStatus, PreviousSpec: {} }),
    tasks: [task('running')],
  };
  t.match(await update(t, '--rollback', always(state)), {
    code: 0,
    stderr: /^$/,
    stdout: 'Service converged',
  });
  t.match(await update(t, '--force', always(state)), { code: 1, stderr: 'was rolled back' });
});

test('a paused update names the error of the failed task', async (t) => {
  const paused = service({}, { UpdateStatus: { State: 'paused', Message: 'update paused' } });
  const result = await update(
    t,
    '-q',
    always({ service: paused, tasks: [task('failed', 'exit 7')] }),
  );
  t.equal(result.stderr, lines('weft: Service update paused: update paused: exit 7', HINT));
});

test('a wait outlasts an agent whose socket is gone, but not for more than a minute', async (t) => {
  // Each sleep takes 10 s.
  const updateWhileAway = async (polls: number, interruptAt = 0) => {
    const agent = await serve(t, always({ tasks: [task('running')] }));
    let sleeps = 0;
    const advance = async (): Promise<void> => {
      sleeps += 1;
      if (sleeps === 1) renameSync(agent.socket, `${agent.socket}.away`);
      if (sleeps === 1 + polls) renameSync(`${agent.socket}.away`, agent.socket);
    };
    const clock = { epochMs: () => NOW_MS + sleeps * 10_000, advance };
    return await weft(agent, ['service', 'update', '--force', 'web'], { clock, interruptAt });
  };
  t.match(await updateWhileAway(5), { code: 0, stdout: 'Service converged' });
  t.match(await updateWhileAway(99), { code: 1, sleeps: 1 + 6, stderr: 'no such socket' });
  t.match(await updateWhileAway(99, 3), { stdout: 'continuing in background' });
});

test('each step of a wait outlasts connections that the agent closes', async (t) => {
  const routes = {
    'GET /tasks': [task('running')],
    'GET /weft/endpoints': { endpoints: [{ state: 'active' }] },
    'POST /weft/endpoints/confirm': {},
    'GET /weft/rules/unconfirmed': [],
  };
  for (const [route, answer] of Object.entries(routes)) {
    const agent = await startFakeAgent(t, {
      ...routes,
      'GET /services/web': service({}, { Endpoint: { Ports: [{ TargetPort: 80 }] } }),
      'POST /services/web/update': {},
      [route]: (times: number, response: ServerResponse) =>
        times > 3 ? answer : response.destroy(),
    });
    const result = await weft(agent, ['service', 'update', '--force', 'web']);
    t.match(result, { code: 0, stderr: /^$/, stdout: 'Service converged' }, route);
  }
});

test("a wait prints each change of a pull's progress once", async (t) => {
  const messages = ['preparing', 'pulling image: a', 'pulling image: b'];
  const { code, stdout } = await update(t, '--force', (poll) => {
    const Message = messages[Math.floor(poll / SECOND)];
    const Status = Message ? ({ State: 'preparing', Message } as const) : task('running').Status!;
    return { tasks: [{ ...task('running'), Status }] };
  });
  t.equal(code, 0);
  t.same(stdout.match(/^1: .*/gm), ['1: pulling image: a', '1: pulling image: b']);
});
