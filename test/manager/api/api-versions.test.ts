import { test } from 'tap';
import { FrameSplitter, frameText } from '../../../src/protocol/docker/docker-frames.ts';
import type { LogRecord } from '../../../src/protocol/session-protocol.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

test('every API version from 1.24 on has its own fields, and can update a service', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  await FakeAgent.join(lab, 'alpha');
  const { Id } = (await lab.post('/networks/create', { Name: 'app' })).body;
  await lab.post('/v1.24/services/create', {
    ...serviceSpec('web', 1),
    Networks: [{ Target: 'app' }],
  });
  await lab.time.advance(1_000);
  const [task] = await lab.liveTasks('web');
  const networks = [{ Target: Id }];
  for (let minor = 24; minor <= 54; minor += 1) {
    const get = async (path: string) => (await lab.get(`/v1.${minor}${path}`)).body;
    const { Spec, Version } = await get('/services/web');
    const update = `/v1.${minor}/services/web/update?version=${Version.Index}`;
    const Labels = { ...Spec.Labels, minor: String(minor) };
    t.equal((await lab.post(update, { ...Spec, Labels })).status, 200);
    const [service] = await get('/services');
    for (const spec of [Spec, service.Spec, service.PreviousSpec]) {
      t.strictSame(spec.TaskTemplate.Networks, networks);
      t.strictSame(spec.Networks, minor < 25 ? networks : undefined, `1.${minor}`);
    }
    const [{ Containers }] = await get('/networks?filters={"name":["app"]}');
    t.strictSame(Containers && Object.keys(Containers), minor < 28 ? [task?.ID] : undefined);
  }
});

test('a task shows its container from `starting` on, and a network lists it by that ID', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha');
  agent.behaviour = () => [];
  await lab.post('/networks/create', { Name: 'app' });
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  const [{ ID }] = (await lab.get('/tasks')).body;
  const containerId = 'c'.repeat(64);
  for (const state of ['accepted', 'preparing', 'ready', 'starting', 'running'] as const) {
    const hasContainer = state !== 'accepted' && state !== 'preparing';
    await agent.report([
      {
        taskId: ID,
        state,
        message: '',
        timestampMs: lab.time.epochMs(),
        ...(hasContainer && { containerId }),
      },
    ]);
    const { Status } = (await lab.get(`/tasks/${ID}`)).body;
    const isStarted = hasContainer && state !== 'ready';
    t.same(
      [Status.State, Status.ContainerStatus?.ContainerID],
      [state, isStarted ? containerId : undefined],
    );
  }
  const { Containers } = (await lab.get('/networks/app')).body;
  t.same(Object.keys(Containers), [containerId]);
  t.equal(Containers[containerId].EndpointID, ID);
});

test("a service's log has Docker's forms", async (t) => {
  const piece = 'é'.repeat(8_192);
  async function* taskLogs(): AsyncGenerator<LogRecord> {
    const attributes = 'ZONE=a+b,com.docker.swarm.task.id=other,tag=x';
    yield { timestampMs: 1_250, stream: 'stdout', line: piece, partial: true };
    yield { timestampMs: 1_250, stream: 'stdout', line: 'ng' };
    yield { timestampMs: 1_500, stream: 'stdout', line: 'last', attributes, partial: true };
  }
  const lab = await ManagerLab.start({ deps: { taskLogs } });
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha');
  const runtimes = ['process', 'docker'] as const;
  await agent.report([], { description: { ...describeHost('alpha'), runtimes } });
  const TaskTemplate = { ContainerSpec: { Image: 'shell', TTY: true } };
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.post('/services/create', { Name: 'shell', TaskTemplate });
  await lab.time.advance(1_000);
  const read = async (path: string, query = '') => {
    const response = await lab.manager.api.request(`${path}/logs?stdout=1&${query}`);
    const bytes = new Uint8Array(await response.arrayBuffer());
    return { type: response.headers.get('content-type'), bytes };
  };
  const frames = async (path: string, query = '') => {
    const { bytes } = await read(path, query);
    return Array.from(new FrameSplitter().take(bytes), frameText);
  };
  const web = '/v1.42/services/web';
  t.same(await frames(web), [piece, 'ng\n', 'last\n']);
  t.same(await frames(web, 'since=1.25'), [piece, 'ng\n', 'last\n']);
  t.same(await frames(web, 'since=1.500000001&timestamps=1'), [
    '1970-01-01T00:00:01.500000000Z last\n',
  ]);
  t.match(await lab.get(`${web}/logs?stdout=1&since=1.x`), {
    status: 400,
    body: { message: /since/ },
  });
  const [{ ID, ServiceID }] = (await lab.get('/tasks?filters={"service":["web"]}')).body;
  const ids = [`node.id=${agent.id}`, `service.id=${ServiceID}`, `task.id=${ID}`];
  t.same(await frames(web, 'since=1.3&details=1'), [
    `ZONE=a+b,${ids.map((id) => `com.docker.swarm.${id}`).join(',')},tag=x last\n`,
  ]);
  t.equal((await read(web)).type, 'application/vnd.docker.multiplexed-stream');
  t.equal((await read('/v1.41/services/web')).type, 'application/vnd.docker.raw-stream');

  const [shell] = await lab.liveTasks('shell');
  for (const path of ['/services/shell', `/tasks/${shell?.ID}`]) {
    const { type, bytes } = await read(`/v1.54${path}`);
    t.equal(type, 'application/vnd.docker.raw-stream');
    t.equal(new TextDecoder().decode(bytes), `${piece}ng\r\nlast\r\n`);
    t.same(await frames(path), [piece, 'ng\n', 'last\n'], "weft's clients get frames");
  }
});
