import { getRequestListener } from '@hono/node-server';
import { test } from 'tap';
import { type SwarmRole, withEngine } from '../../../../src/features/containers/node/engine-api.ts';
import { EngineError, type EngineRequest } from '../../../../src/io/docker/engine.ts';

// As in the agent, let the HTTP server replace the global Response class. The results of `clone`
// and `fetch` are not instances of the replacement.
getRequestListener(() => new Response());

const SOCKET = '/run/docker.sock';
const NO_ENGINE = new EngineError({ code: 'NO_ENGINE' }, `no engine serves ${SOCKET} on this host`);
const AWAY = new EngineError({ code: 'ENGINE_AWAY' }, `the engine at ${SOCKET} does not answer: x`);
const NOT_A_MANAGER = 'This node is not a manager.';

/**
 * Canned responses, keyed by `METHOD path` without the query. A function value receives the query.
 */
type Answers = Readonly<Record<string, Response | ((query: URLSearchParams) => Response)>>;

function answer(answers: Answers, method: string, target: string): Response {
  const { pathname, searchParams } = new URL(target, 'http://x');
  const found = answers[`${method} ${pathname}`];
  if (found === undefined) return Response.json({ message: 'page not found' }, { status: 404 });
  return typeof found === 'function' ? found(searchParams) : found.clone();
}

/** Creates the merged API over a fake weft and a fake engine, and records the engine's requests. */
function make(
  weft: Answers | 'worker',
  engine: Answers | EngineError = NO_ENGINE,
  role: SwarmRole = 'active/manager',
  settle = async (_id: string) => {},
) {
  const requests: EngineRequest[] = [];
  const api = withEngine(
    async ({ method, url }) =>
      weft === 'worker'
        ? Response.json({ message: NOT_A_MANAGER }, { status: 503 })
        : answer(weft, method, url),
    {
      socketPath: SOCKET,
      hasSent: (via) => via.includes('1.1 me'),
      fetch: async (request) => {
        requests.push(request);
        if (engine instanceof EngineError) throw engine;
        return answer(engine, request.method, request.target);
      },
    },
    () => role,
    settle,
  );
  const send = async (method: string, path: string, body?: unknown, headers = {}) => {
    const init = { method, headers, ...(body === undefined ? {} : { body: JSON.stringify(body) }) };
    return await api(new Request(`http://x${path}`, init));
  };
  /** Sends a request and returns the status and the parsed JSON body. */
  const json = async (method: string, path: string, body?: unknown) => {
    const response = await send(method, path, body);
    const content = await response.text();
    return { status: response.status, body: content === '' ? undefined : JSON.parse(content) };
  };
  return { send, json, requests };
}

test("/_ping reports the Docker engine's capabilities, and the lower API version of weft and the engine", async (t) => {
  const pong = (version: string, more = {}) =>
    new Response('OK', { headers: { 'api-version': version, ...more } });
  const engine = { 'GET /_ping': pong('1.41', { 'builder-version': '1', server: 'x' }) };
  const headersOf = async (made: ReturnType<typeof make>, method = 'GET') =>
    Object.fromEntries((await made.send(method, '/_ping')).headers);
  const ours = { 'GET /_ping': pong('1.54'), 'HEAD /_ping': pong('1.54') };
  const both = await headersOf(make(ours, engine));
  t.match(both, { 'api-version': '1.41', 'builder-version': '1', swarm: 'active/manager' });
  t.notOk('server' in both);
  t.match(await headersOf(make(ours, engine), 'HEAD'), both);
  t.match(await headersOf(make(ours, { 'GET /_ping': pong('1.60') })), { 'api-version': '1.54' });
  t.match(await headersOf(make(ours, { 'GET /_ping': pong('1.9') })), { 'api-version': '1.9' });
  for (const error of [NO_ENGINE, AWAY]) {
    const alone = await headersOf(make(ours, error, 'inactive'));
    t.match(alone, { 'api-version': '1.54', ostype: 'linux', swarm: 'inactive' });
  }
});

test('/version lists the components of both weft and the engine', async (t) => {
  const ours = {
    Platform: { Name: 'weft' },
    Version: '0.1.0',
    ApiVersion: '1.54',
    MinAPIVersion: '1.40',
    Components: [{ Name: 'weft', Version: '0.1.0' }],
  };
  const theirs = {
    Version: '20.10',
    ApiVersion: '1.41',
    MinAPIVersion: '1.12',
    Components: [{ Name: 'Engine', Version: '20.10', Details: { GitCommit: 'x' } }],
  };
  const weft = { 'GET /v1.54/version': Response.json(ours) };
  const get = async (engine: Answers | EngineError) =>
    (await make(weft, engine).json('GET', '/v1.54/version')).body;
  t.same(await get({ 'GET /version': Response.json(theirs) }), {
    ...ours,
    Version: '20.10',
    ApiVersion: '1.41',
    Components: [...ours.Components, ...theirs.Components],
  });
  const { Components: _, ...old } = theirs;
  t.match((await get({ 'GET /version': Response.json(old) })).Components[1], { Name: 'Engine' });
  for (const value of ['0.2.0', 'da68d879']) {
    const { send } = make(weft, { 'GET /version': Response.json(theirs) });
    const earlier = await send('GET', '/v1.54/version', undefined, { 'weft-compat': value });
    t.has(await earlier.json(), { Version: ours.Version }, `${value} gets weft's version`);
  }
  for (const engine of [NO_ENGINE, AWAY, {}, { 'GET /version': new Response('no') }]) {
    t.same(await get(engine), ours);
  }
});

test("/info returns the engine's information with weft's Swarm section", async (t) => {
  const ours = { ID: 'weft', Containers: 1, Swarm: { NodeID: 'n' }, Warnings: ['W'] };
  const theirs = { ID: 'engine', Containers: 5, Images: 2, Swarm: { LocalNodeState: 'inactive' } };
  const weft = { 'GET /v1.41/info': Response.json(ours) };
  const get = async (engine: Answers | EngineError) =>
    (await make(weft, engine).json('GET', '/v1.41/info')).body;
  const engine = { 'GET /v1.41/info': Response.json(theirs) };
  t.same(await get(engine), { ...theirs, Swarm: ours.Swarm });
  t.same(await get(NO_ENGINE), ours);
  const away = `WARNING: the engine at ${SOCKET} does not answer: x`;
  t.same(await get(AWAY), { ...ours, Warnings: ['W', away] });
  const refusal = Response.json({ message: 'too new' }, { status: 400 });
  const refused = `WARNING: the engine at ${SOCKET} returned no information: too new`;
  t.same((await get({ 'GET /v1.41/info': refusal })).Warnings, ['W', refused]);
});

test('/events merges the streams of weft and the engine and passes the query to both', async (t) => {
  const path = '/v1.41/events?since=1&until=2&filters=%7B%7D';
  const events = (line: string) => (query: URLSearchParams) => new Response(`${line} ${query}\n`);
  const weft = { 'GET /v1.41/events': events('ours') };
  const engine = { 'GET /v1.41/events': events('theirs') };
  const get = async (made: ReturnType<typeof make>) => {
    const response = await made.send('GET', path);
    return [response.status, (await response.text()).split('\n').slice(0, -1).sort()];
  };
  const query = 'since=1&until=2&filters=%7B%7D';
  const [ours, theirs] = [`ours ${query}`, `theirs ${query}`];
  t.same(await get(make(weft, engine)), [200, [ours, theirs]]);
  t.same(await get(make('worker', engine)), [200, [theirs]]);
  t.same(await get(make({}, engine)), [200, [theirs]]);
  t.same(await get(make(weft)), [200, [ours]]);
  t.same(await get(make(weft, AWAY)), [200, [ours]]);
  const refusal = { 'GET /v1.41/events': Response.json({ message: 'bad' }, { status: 400 }) };
  for (const made of [make(refusal, engine), make(weft, refusal)]) {
    t.same(await made.json('GET', path), { status: 400, body: { message: 'bad' } });
  }
  t.match(await make('worker').json('GET', path), {
    status: 503,
    body: { message: NOT_A_MANAGER },
  });
});

test("/events masks a task's labels, arguments and secret image, and no other container's", async (t) => {
  const eventOf = (command: string, image: string, labels: string) =>
    `{"status":"exec_start: ${command}","from":"${image}","Action":"exec_start: ${command}",` +
    `"Actor":{"Attributes":{${labels},"image":"${image}","name":"db.1"}},` +
    '"timeNano":1767225600123000001}\n';
  const task = '"weft.task":"t1"';
  const other = eventOf('ls /', 'db:1', '"auth":"shown"');
  const sent =
    eventOf('redis-cli -a hidden\\nping', 'db:1', `"auth":"hidden",${task}`) +
    eventOf('A=hidden ', 'db:hidden', `"x-weft.secret-image":"true",${task}`);
  const made = make('worker', { 'GET /events': () => new Response(sent + other) });
  t.equal(
    await (await made.send('GET', '/events')).text(),
    eventOf('redis-cli ***', 'db:1', `"auth":"***",${task}`) +
      eventOf('***', '***', `"x-weft.secret-image":"***",${task}`) +
      other,
  );
});

test("/events masks a volume's target, unless the container is known to be no task", async (t) => {
  const mount = (container: string, destination = '/data') =>
    `${JSON.stringify({ Type: 'volume', Action: 'mount', Actor: { Attributes: { container, destination } } })}\n`;
  const hidden = ['live-task', 'gone-task', 'unknown'];
  const others = mount('live-other') + mount('gone-other');
  const lookUp = (age: string, query: URLSearchParams) =>
    Response.json(
      [{ Id: `${age}-task`, Labels: { 'weft.task': 't1' } }, { Id: `${age}-other` }].filter(
        ({ Id }) => query.get('filters')?.includes(Id),
      ),
    );
  const made = make('worker', {
    'GET /containers/json': (query) => lookUp('live', query),
    'GET /events': (query) =>
      query.has('until')
        ? lookUp('gone', query)
        : new Response(hidden.map((id) => mount(id)).join('') + others),
  });
  t.equal(
    await (await made.send('GET', '/events')).text(),
    hidden.map((id) => mount(id, '***')).join('') + others,
  );
});

test('/events cancels the event streams of weft and the engine when the client disconnects', async () => {
  const gone = [Promise.withResolvers<void>(), Promise.withResolvers<void>()] as const;
  const endless = ({ resolve }: PromiseWithResolvers<void>) =>
    new Response(new ReadableStream({ cancel: () => resolve() }));
  // Use functions instead of cloned responses: the unread original would block the cancellation.
  const weft = { 'GET /events': () => endless(gone[0]) };
  const engine = { 'GET /events': () => endless(gone[1]) };
  const { body } = await make(weft, engine).send('GET', '/events');
  await body?.cancel();
  await Promise.all(gone.map(({ promise }) => promise));
});

test("/networks lists cluster and engine networks, except the engine's swarm-scoped networks", async (t) => {
  const list = (...networks: unknown[]) => Response.json(networks);
  const [ov, bridge] = [
    { Name: 'ov', Scope: 'swarm' },
    { Name: 'bridge', Scope: 'local' },
  ];
  const weft = { 'GET /v1.41/networks': list(ov) };
  const engine = { 'GET /v1.41/networks': list(bridge, { Name: 'ingress', Scope: 'swarm' }) };
  const path = '/v1.41/networks?filters=%7B%22name%22%3A%5B%22x%22%5D%7D';
  const get = async (made: ReturnType<typeof make>) => await made.json('GET', path);
  const made = make(weft, engine);
  t.same(await get(made), { status: 200, body: [ov, bridge] });
  t.equal(made.requests[0]?.target, path);
  t.same(await get(make('worker', engine)), { status: 200, body: [bridge] });
  t.same(await get(make(weft)), { status: 200, body: [ov] });
  t.same(await get(make(weft, AWAY)), { status: 200, body: [ov] });
  t.match(await get(make('worker')), { status: 503, body: { message: NOT_A_MANAGER } });
  const refusal = { 'GET /v1.41/networks': Response.json({ message: 'bad' }, { status: 400 }) };
  t.same(await get(make(refusal, engine)), { status: 400, body: { message: 'bad' } });
  t.same(await get(make(weft, refusal)), { status: 400, body: { message: 'bad' } });
});

test("a network name in an API request refers to the cluster's network first, and otherwise to the engine's", async (t) => {
  const deleted = () => new Response(null, { status: 204 });
  const weft = {
    'GET /networks/ov': Response.json({ of: 'weft' }),
    'DELETE /networks/ov': deleted,
  };
  const engine = {
    'GET /networks/ov': Response.json({ of: 'engine' }),
    'GET /networks/br': Response.json({ of: 'engine' }),
    'DELETE /networks/br': deleted,
  };
  const both = make(weft, engine);
  t.same(await both.json('GET', '/networks/ov'), { status: 200, body: { of: 'weft' } });
  t.same(await both.json('DELETE', '/networks/ov'), { status: 204, body: undefined });
  t.same(both.requests, []);
  t.same(await both.json('GET', '/networks/br'), { status: 200, body: { of: 'engine' } });
  t.same(await both.json('DELETE', '/networks/br'), { status: 204, body: undefined });
  t.same(await both.json('GET', '/networks/ov?scope=local'), {
    status: 200,
    body: { of: 'engine' },
  });
  t.match(await both.json('GET', '/networks/no'), { status: 404 });
  t.match(await make('worker', engine).json('GET', '/networks/br'), { status: 200 });
  t.match(await make(weft).json('GET', '/networks/br'), { status: 404 });
  t.match(await make('worker').json('GET', '/networks/br'), { status: 503 });
  t.same(await make(weft, AWAY).json('GET', '/networks/br'), {
    status: 503,
    body: { message: `The engine at ${SOCKET} does not answer: x` },
  });
});

test('unused networks are pruned in both the cluster and the engine', async (t) => {
  const path = '/v1.41/networks/prune';
  const deleted = (...names: string[]) => ({
    [`POST ${path}`]: Response.json({ NetworksDeleted: names }),
  });
  const prune = async (made: ReturnType<typeof make>) => await made.json('POST', path);
  const both = { status: 200, body: { NetworksDeleted: ['ov', 'br'] } };
  t.same(await prune(make(deleted('ov'), deleted('br'))), both);
  const none = { [`POST ${path}`]: Response.json({ NetworksDeleted: null }) };
  t.same((await prune(make(deleted('ov'), none))).body, { NetworksDeleted: ['ov'] });
  t.same((await prune(make('worker', deleted('br')))).body, { NetworksDeleted: ['br'] });
  t.same((await prune(make(deleted('ov')))).body, { NetworksDeleted: ['ov'] });
  t.match(await prune(make('worker')), { status: 503, body: { message: NOT_A_MANAGER } });
  const refusal = { [`POST ${path}`]: Response.json({ message: 'bad' }, { status: 400 }) };
  const refused = make(refusal, deleted('br'));
  t.match(await prune(refused), { status: 400 });
  t.same(refused.requests, [], 'the engine prunes nothing after weft rejects the request');
});

test("a network's driver decides whether weft or the engine creates it", async (t) => {
  const path = '/v1.41/networks/create';
  const weft = { [`POST ${path}`]: Response.json({ Id: 'weft' }, { status: 201 }) };
  const engine = { [`POST ${path}`]: Response.json({ Id: 'engine' }, { status: 201 }) };
  const idOf = async (body: unknown) => (await make(weft, engine).json('POST', path, body)).body.Id;
  t.equal(await idOf({ Name: 'n', Driver: 'overlay' }), 'weft');
  t.equal(await idOf({ Name: 'n', Driver: 'weft' }), 'weft');
  t.equal(await idOf({ Name: 'n', Scope: 'swarm' }), 'weft');
  t.equal(await idOf('no object'), 'weft');
  t.equal(await idOf({ Name: 'n', Driver: 'bridge' }), 'engine');
  t.equal(await idOf({ Name: 'n', Driver: 'macvlan' }), 'engine');
  t.equal(await idOf({ Name: 'n', Driver: '' }), 'engine');
  t.equal(await idOf({ Name: 'n', Driver: null, Scope: 'local' }), 'engine');
  const made = make(weft, engine);
  await made.send('POST', path, { Name: 'n', Extra: 'ü' });
  t.equal(made.requests[0]?.body, '{"Name":"n","Extra":"ü"}');

  const alone = await make(weft).json('POST', path, { Name: 'n' });
  t.equal(alone.status, 404);
  t.match(alone.body.message, /^plugin "bridge" not found: .*no engine serves \/run\/docker\.sock/);
  const away = await make(weft, AWAY).json('POST', path, { Name: 'n', Driver: 'macvlan' });
  t.equal(away.status, 503);
  t.match(away.body.message, /^plugin "macvlan" not found: .*does not answer/);
  t.match(await make('worker').json('POST', path, { Driver: 'overlay' }), { status: 503 });
});

test('weft serves cluster API paths without the Docker engine, and rejects a request that loops back to weft', async (t) => {
  const made = make({ 'GET /services': Response.json([]) }, {});
  t.same(await made.json('GET', '/services'), { status: 200, body: [] });
  t.same(made.requests, []);
  const circular = await made.send('GET', '/info', undefined, { via: '1.1 me' });
  t.equal(circular.status, 508);
  t.match(await circular.text(), '--engine-socket');
});

const OVERLAY = { Name: 'mon', Id: 'cluster', Scope: 'swarm', Driver: 'overlay', Labels: {} };
const FOR_TASKS = {
  Name: 'mon',
  Id: 'engine',
  Scope: 'local',
  Driver: 'weft',
  Labels: { 'weft.made-for-tasks': 'true' },
};

test('a network appears once, although the engine has a network that represents it', async (t) => {
  const listed = async (ours: readonly object[] | 'worker', theirs: readonly object[]) => {
    const weft = ours === 'worker' ? ours : { 'GET /networks': Response.json(ours) };
    const api = make(weft, { 'GET /networks': Response.json(theirs) });
    return (await api.json('GET', '/networks')).body;
  };
  const byUser = { ...FOR_TASKS, Driver: 'weft:latest', Labels: null };
  const bridge = { ...byUser, Driver: 'bridge' };
  t.same(await listed([OVERLAY], [FOR_TASKS]), [OVERLAY]);
  t.same(await listed([OVERLAY], [byUser, { ...FOR_TASKS, Name: 'mon.tasks' }]), [OVERLAY]);
  t.same(await listed([], [FOR_TASKS]), [], 'a filter that excludes the cluster network');
  t.same(await listed([], [byUser]), [byUser], "a filter that matches only the user's network");
  t.same(await listed([OVERLAY], [bridge]), [OVERLAY, bridge], 'another network of that name');
  t.same(await listed('worker', [FOR_TASKS]), [FOR_TASKS]);
});

test("a removed network's name is not found while its tasks stop", async (t) => {
  const found = Response.json(FOR_TASKS);
  const engine = { 'GET /networks/mon': found, 'GET /networks/engine': found };
  t.equal((await make({}, engine).json('GET', '/networks/mon')).status, 404);
  t.same((await make({}, engine).json('GET', '/networks/engine')).body, FOR_TASKS);
  t.same((await make('worker', engine).json('GET', '/networks/mon')).body, FOR_TASKS);
});

test('the name of a network that the engine has just created finds its cluster network', async (t) => {
  const settled = new Set<string>();
  const missing = () => Response.json({ message: 'not found' }, { status: 404 });
  const local = (Name: string) => Response.json({ Id: `${Name}-local`, Name, Driver: 'weft' });
  const { json } = make(
    {
      'GET /networks/shop': () =>
        settled.has('shop-local') ? Response.json({ Id: 'shop-cluster' }) : missing(),
    },
    { 'GET /networks/shop': local('shop'), 'GET /networks/refused': local('refused') },
    'active/manager',
    async (id) => void settled.add(id),
  );
  t.equal((await json('GET', '/networks/shop')).body.Id, 'shop-cluster');
  t.equal((await json('GET', '/networks/refused')).body.Id, 'refused-local');
});

test('an engine that refuses an old API version does not hide the networks', async (t) => {
  const message =
    'client version 1.24 is too old. Minimum supported API version is 1.44, please upgrade your client to a newer version';
  for (const path of ['/networks', '/networks/']) {
    const { json, requests } = make(
      { 'GET /v1.24/networks': Response.json([{ Name: 'app' }]) },
      {
        'GET /v1.24/networks': Response.json({ message }, { status: 400 }),
        'GET /v1.44/networks': Response.json([{ Name: 'bridge' }]),
      },
    );
    t.same((await json('GET', `/v1.24${path}?a=b`)).body, [{ Name: 'app' }, { Name: 'bridge' }]);
    t.equal(requests.at(-1)?.target, '/v1.44/networks?a=b');
  }
});
