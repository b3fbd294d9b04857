import { type Test, test } from 'tap';
import { readLines } from '../../../../src/core/json-lines.ts';
import { logUnavailable } from '../../../../src/protocol/http/manager-error.ts';
import type { RunMessage } from '../../../../src/protocol/messages/run-messages.ts';
import { NODE_FEATURES } from '../../../../src/protocol/options/version-gates.ts';
import type { LogRecord } from '../../../../src/protocol/session-protocol.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import { change } from '../../../support/manager/manager-cluster.ts';
import { jsonBody, ManagerLab, serviceSpec } from '../../../support/manager/manager-lab.ts';

/** Log of every task. Reading fails at its end while `isBroken`. */
interface Log {
  records: LogRecord[];
  isBroken: boolean;
}

/** Starts a manager with one worker and the service `api`. */
async function setUp(t: Test, spec: object = serviceSpec('api', 1)) {
  const log: Log = { records: [], isBroken: false };
  async function* taskLogs(): AsyncGenerator<LogRecord> {
    yield* log.records;
    if (log.isBroken) throw logUnavailable('node host-1 has lost its connection');
  }
  const lab = await ManagerLab.start({ deps: { taskLogs } });
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'host-1');
  const runtimes = ['process', 'docker'] as const;
  await agent.report([], { description: { ...describeHost('host-1'), runtimes } });
  const { status, body } = await lab.post('/services/create', spec);
  t.equal(status, 201, body.message);
  await lab.time.advance(1_000);
  return { lab, agent, log };
}

async function startRun(lab: ManagerLab, request: object = { Command: ['migrate', 'a b'] }) {
  const init = { method: 'POST', ...jsonBody(request, { 'content-type': 'application/json' }) };
  const reader = (await lab.manager.api.request('/weft/services/api/run', init)).body?.getReader();
  if (reader === undefined) throw new Error('The response has no body');
  const messages: RunMessage[] = [];
  void (async () => {
    for await (const line of readLines(reader, 1e6)) messages.push(JSON.parse(line));
  })();
  await lab.time.advance(1_000);
  return { id: messages[0]?.TaskID ?? '', messages, hangUp: () => reader.cancel() };
}

const oneOffs = (lab: ManagerLab) => [...lab.manager.state.all('tasks')].filter((x) => x.isOneOff);

test('a run has the settings of its service, but nothing that draws traffic', async (t) => {
  const settings = {
    'weft.socket': 'engine',
    'weft.shm-size': '1g',
    'x-weft.secret-image': 'true',
  };
  const ContainerSpec = {
    Image: 'shop',
    Command: ['/entry'],
    Args: ['serve'],
    Env: ['A=1'],
    User: 'app',
    TTY: true,
    Labels: { 'traefik.enable': 'true', ...settings },
    Healthcheck: { Test: ['CMD', 'true'] },
    Mounts: [{ Type: 'volume', Source: 'data-{{.Task.Slot}}', Target: '/data' }],
  };
  const task = { ContainerSpec, LogDriver: { Name: 'none' }, Placement: { MaxReplicas: 1 } };
  const ports = [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' }];
  const { lab, agent } = await setUp(t, serviceSpec('api', 1, { task, ports, Labels: {} }));
  const [replica] = agent.running;
  const { id } = await startRun(lab);
  const assigned = (taskId: string) => agent.running.find((one) => one.id === taskId);
  t.has(assigned(id), {
    name: `api.run.${id}`,
    serviceId: replica?.serviceId,
    isOneOff: true,
    env: ['A=1'],
    user: 'app',
    container: {
      image: 'shop',
      command: ['/entry'],
      args: ['migrate', 'a b'],
      tty: false,
      healthCheck: { Test: ['NONE'] },
      mounts: [{ Source: 'data-1' }],
      logDriver: { name: 'json-file' },
    },
  });
  t.same([assigned(id)?.hostPorts, assigned(id)?.container?.labels], [undefined, settings]);
  t.equal((await lab.get('/tasks')).body.length, 1, 'the list of tasks omits it');
  t.has(lab.manager.events.at(-1), {
    Type: 'service',
    Action: 'run',
    Actor: { Attributes: { name: 'api', task: id, command: '/entry ***' } },
  });
  for (const [Entrypoint, argv] of [
    ['', ['ls']],
    ['env', ['env', 'ls']],
  ] as const) {
    t.same(assigned((await startRun(lab, { Command: ['ls'], Entrypoint })).id)?.argv, argv);
  }
});

test("a run's variables override the service's, and a broken template rejects it", async (t) => {
  const task = { ContainerSpec: { Command: ['api'], Env: ['A=1', 'B=2', 'C=3'] } };
  const { lab, agent } = await setUp(t, serviceSpec('api', 1, { task }));
  const { id } = await startRun(lab, {
    Command: ['env'],
    Env: ['A={{.Service.Name}}', 'B', 'D=4'],
  });
  t.same(agent.running.find((one) => one.id === id)?.env, ['A=api', 'C=3', 'D=4']);
  const { messages } = await startRun(lab, { Command: ['env'], Env: ['A={{'] });
  t.match(messages.at(-1), { Error: /expanding env/ });
  const refusal = await lab.post('/weft/services/api/run', { Command: ['env'], Env: ['=1'] });
  t.match(refusal, { status: 400, body: { message: /Env\[0\]: expected NAME=value/ } });
});

for (const mode of ['Replicated', 'Global', 'ReplicatedJob', 'GlobalJob']) {
  test(`a run of a ${mode} service outlasts an update, and is never restarted`, async (t) => {
    const task = { Placement: { MaxReplicas: 1 } };
    const { lab, agent } = await setUp(t, serviceSpec('api', 1, { task, Mode: { [mode]: {} } }));
    const { id, messages } = await startRun(lab);
    await change(lab, 'api', { TaskTemplate: { ...task, ContainerSpec: { Command: ['new'] } } });
    await lab.time.advance(30_000);
    t.same(agent.running.map(({ argv }) => argv[0]).sort(), ['migrate', 'new']);
    const error = 'task: non-zero exit (3)';
    const status = { taskId: id, message: '', timestampMs: 1, exitCode: 3, error };
    await agent.report([{ ...status, state: 'failed' }]);
    await lab.time.advance(30_000);
    t.same(messages.slice(1), [{}, {}, {}, { ExitCode: 3 }], 'heartbeats, then the result');
    t.same([oneOffs(lab), agent.running.length], [[], 1]);
  });
}

test('a log that breaks off continues without a lost or repeated line, also after a rotation', async (t) => {
  const { lab, agent, log } = await setUp(t);
  const line = (timestampMs: number, text: string, stream: LogRecord['stream'] = 'stdout') => ({
    timestampMs,
    stream,
    line: text,
  });
  log.records = [line(1, 'a'), line(5, 'x', 'stderr'), line(2, 'b'), line(2, 'b')];
  log.isBroken = true;
  const { id, messages } = await startRun(lab);
  await agent.report([{ taskId: id, state: 'complete', message: '', timestampMs: 1, exitCode: 0 }]);
  await lab.time.advance(2_000);
  log.records = [...log.records.slice(1), line(2, 'b'), { ...line(3, 'c'), partial: true }];
  log.isBroken = false;
  await lab.time.advance(1_000);
  t.equal(messages.map(({ Stdout = '' }) => Stdout).join(''), 'a\nb\nb\nb\nc');
  t.equal(messages.map(({ Stderr = '' }) => Stderr).join(''), 'x\n');
  t.same(messages.at(-1), { ExitCode: 0 });
});

type World = Awaited<ReturnType<typeof setUp>> & Awaited<ReturnType<typeof startRun>>;
const ENDS: readonly [string, (world: World) => unknown, string | undefined][] = [
  ['its client hangs up', ({ hangUp }) => hangUp(), undefined],
  ['it is stopped', ({ lab, id }) => lab.post(`/weft/runs/${id}/stop`, {}), 'the task was stopped'],
  [
    'its service is removed',
    ({ lab }) => lab.call('DELETE', '/services/api'),
    'the service was removed',
  ],
  [
    'the leader changes',
    ({ lab, agent }) => lab.restartManager().then(() => agent.connect()),
    'the leader has stopped',
  ],
  [
    'its node is drained',
    async ({ lab, agent }) => {
      const { Version, Spec } = (await lab.get(`/nodes/${agent.id}`)).body;
      const path = `/nodes/${agent.id}/update?version=${Version.Index}`;
      await lab.post(path, { ...Spec, Availability: 'drain' });
    },
    'node host-1 is being drained',
  ],
  [
    'its node is down',
    async ({ lab, agent }) => {
      agent.kill();
      await lab.time.advance(120_000);
      await agent.connect();
    },
    'node host-1 is down, so the result is unknown',
  ],
  [
    'its log stays unreadable',
    ({ agent, log, id }) => {
      log.isBroken = true;
      return agent.reportState(id, 'complete');
    },
    'its output is lost: node host-1 has lost its connection',
  ],
];
for (const [name, end, reason] of ENDS) {
  test(`the task of a run is removed when ${name}`, async (t) => {
    const world = await setUp(t);
    const run = await startRun(world.lab);
    t.equal(oneOffs(world.lab)[0]?.status.state, 'running');
    await end({ ...world, ...run });
    await world.lab.time.advance(40_000);
    t.equal(run.messages.at(-1)?.Error, reason);
    t.same(oneOffs(world.lab), []);
  });
}

test('a run refuses a node that would send it traffic, and only a run can be stopped', async (t) => {
  const { lab, agent } = await setUp(t);
  const features = NODE_FEATURES.filter((feature) => feature !== 'one-off-tasks');
  await agent.report([], { description: { ...describeHost('host-1'), features } });
  t.same((await startRun(lab)).messages.at(-1), {
    Error: 'no suitable node (weft is too old for service run on 1 node)',
  });
  t.equal((await lab.post(`/weft/runs/${agent.running[0]?.id}/stop`, {})).status, 404);
});
