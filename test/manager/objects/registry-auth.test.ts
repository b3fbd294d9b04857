import { type Test, test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { type Answer, ManagerLab } from '../../support/manager/manager-lab.ts';

interface Registry {
  readonly lab: ManagerLab;
  readonly agent: FakeAgent;
  /** A node without an engine. */
  readonly other: FakeAgent;
}

async function start(t: Test): Promise<Registry> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const description = {
    hostname: 'alpha',
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 2e9, memoryBytes: 2 ** 32 },
    agentVersion: '0.1.0',
    runtimes: ['docker'],
  };
  const agent = await FakeAgent.join(lab, 'alpha', 'worker', { description });
  return { lab, agent, other: await FakeAgent.join(lab, 'beta') };
}

/** Builds an `X-Registry-Auth` header value, as the docker CLI does. */
function headerOf(password: string): string {
  const auth = { username: 'me', password, serveraddress: 'registry.example' };
  return Buffer.from(JSON.stringify(auth)).toString('base64url');
}

async function send(
  { lab }: Registry,
  path: string,
  body: unknown,
  auth?: string,
): Promise<Answer> {
  const response = await lab.manager.api.request(path, {
    method: 'POST',
    body: JSON.stringify(body),
    headers: {
      'content-type': 'application/json',
      ...(auth === undefined ? {} : { 'x-registry-auth': auth }),
    },
  });
  return { status: response.status, body: await response.json() };
}

function specOf(image: string, replicas = 1): object {
  return {
    Name: 'web',
    TaskTemplate: { ContainerSpec: { Image: image } },
    Mode: { Replicated: { Replicas: replicas } },
    UpdateConfig: { Parallelism: 0 },
  };
}

async function update(
  registry: Registry,
  spec: object,
  auth?: string,
  query = '',
): Promise<Answer> {
  const { Index } = (await registry.lab.get('/services/web')).body.Version;
  return await send(registry, `/services/web/update?version=${Index}${query}`, spec, auth);
}

/** Returns the registry credentials that the node has received for each running task. */
async function pulls({ lab, agent }: Registry): Promise<(string | undefined)[]> {
  await lab.time.advance(30_000);
  return agent.running.map(({ container }) => {
    const id = container?.registryAuthId;
    if (id === undefined) return undefined;
    const content = agent.assignments?.contents?.find((one) => one.id === id);
    return content && Buffer.from(content.data, 'base64').toString();
  });
}

test('a task pulls its image with the registry credentials of the request that created the task', async (t) => {
  const registry = await start(t);
  const { lab } = registry;
  t.equal((await send(registry, '/services/create', specOf('a'), headerOf('one'))).status, 201);
  t.same(await pulls(registry), [headerOf('one')]);

  t.equal((await update(registry, specOf('b'))).status, 200);
  t.same(
    await pulls(registry),
    [headerOf('one')],
    'an update without credentials keeps the old ones',
  );

  const [before] = registry.agent.running;
  t.equal((await update(registry, specOf('b', 2), headerOf('two'))).status, 200);
  const after = await pulls(registry);
  t.same(after.toSorted(), [headerOf('one'), headerOf('two')].toSorted());
  t.ok(
    registry.agent.running.some(({ id }) => id === before?.id),
    'new credentials replace no task',
  );

  t.equal((await update(registry, specOf('c'), headerOf('three'))).status, 200);
  t.same(await pulls(registry), [headerOf('three')]);
  t.equal(
    (await update(registry, specOf('d'), undefined, '&registryAuthFrom=previous-spec')).status,
    200,
  );
  t.same(await pulls(registry), [headerOf('two')]);
  t.equal((await update(registry, specOf('c'), undefined, '&rollback=previous')).status, 200);
  t.same(
    await pulls(registry),
    [headerOf('three')],
    'a rollback restores the previous credentials',
  );

  await lab.restartManager();
  await registry.agent.connect();
  t.same(await pulls(registry), [headerOf('three')]);
  const nothing = Buffer.from('{}').toString('base64url');
  t.equal((await update(registry, specOf('e'), nothing)).status, 200);
  t.same(await pulls(registry), [undefined], 'empty credentials clear the stored ones');
});

test('registry credentials are stored only while in use, and sent only to nodes that need them', async (t) => {
  const registry = await start(t);
  const { lab, other } = registry;
  const stored = async (): Promise<string> => JSON.stringify((await lab.store.list('')).entries);
  await send(registry, '/services/create', specOf('a'), headerOf('first-secret'));
  await pulls(registry);
  t.match(await stored(), headerOf('first-secret'));
  await update(registry, specOf('b'), headerOf('second-secret'));
  await update(registry, specOf('c'), headerOf('second-secret'));
  await pulls(registry);
  await update(registry, specOf('c', 1));
  const text = await stored();
  t.notMatch(text, headerOf('first-secret'));
  t.equal(text.split(headerOf('second-secret')).length, 2, 'stored once for all spec versions');
  t.same(other.assignments?.contents, []);

  for (const path of [
    '/services',
    '/services/web',
    '/services/web?insertDefaults=true',
    '/services?status=true',
    '/tasks',
    '/networks/ingress?verbose=true',
    '/info',
    '/swarm',
    `/events?since=0&until=${Math.floor(lab.time.epochMs() / 1_000)}`,
  ]) {
    const response = await lab.manager.api.request(path);
    t.equal(response.status, 200, path);
    const answer = response.text();
    await lab.time.advance(2_000); // The event stream stays open until `until`.
    t.notMatch(await answer, headerOf('second-secret').slice(0, 20), path);
  }
  await lab.delete('/services/web');
  await pulls(registry);
  t.notMatch(await stored(), headerOf('second-secret'));
});

test('a malformed X-Registry-Auth header is refused without being echoed', async (t) => {
  const registry = await start(t);
  for (const header of [
    'secret!',
    Buffer.from('secret').toString('base64url'),
    Buffer.from('["secret"]').toString('base64url'),
    `${headerOf('secret')}x`,
    headerOf('s'.repeat(40_000)),
  ]) {
    const { status, body } = await send(registry, '/services/create', specOf('a'), header);
    t.equal(status, 400, header.slice(0, 40));
    t.equal(
      body.message,
      'invalid X-Registry-Auth header: expected a JSON object in URL-safe base64',
    );
  }
  t.same((await registry.lab.get('/services')).body, []);
});

test('nodes receive no registry credentials for a service whose tasks run as host processes', async (t) => {
  const registry = await start(t);
  const { lab, other } = registry;
  const spec = {
    Name: 'web',
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: { ContainerSpec: { Command: ['/bin/server'] } },
  };
  t.equal((await send(registry, '/services/create', spec, headerOf('one'))).status, 201);
  await lab.time.advance(1_000);
  t.match(other.running, [{ serviceName: 'web' }]);
  t.same(other.assignments?.contents, []);
});
