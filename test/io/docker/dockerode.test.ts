import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type RequestListener, type ServerResponse } from 'node:http';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Duplex, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { type Test, test } from 'tap';
import { createPlugin, pluginConfig } from '../../../src/features/containers/cli/managed-plugin.ts';
import { DockerExec } from '../../../src/io/docker/docker-exec.ts';
import { callEngine, EngineRefusal } from '../../../src/io/docker/dockerode.ts';
import { Engine } from '../../../src/io/docker/engine.ts';
import { EngineClient } from '../../../src/io/docker/engine-client.ts';
import { RunClient } from '../../../src/io/docker/run-client.ts';

function socketPath(t: Test): string {
  const folder = mkdtempSync(join(tmpdir(), 'weft-dockerode-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  return join(folder, 'docker.sock');
}

/** Starts a fake engine that responds to pings and passes all other requests to `listener`. */
async function startEngine(
  t: Test,
  listener: RequestListener,
  onUpgrade?: (socket: Duplex) => void,
): Promise<Engine> {
  const path = socketPath(t);
  const server = createServer((request, response) => {
    if (request.url === '/_ping') response.writeHead(200, { 'api-version': '1.44' }).end('OK');
    else listener(request, response);
  });
  server.on('upgrade', (_, socket) => onUpgrade?.(socket));
  await once(server.listen(path), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  return new Engine(path, `${path}.weft`);
}

// This test must run first, because the other tests load dockerode.
test('dockerode is loaded only after an engine has accepted a connection', async (t) => {
  const require = createRequire(import.meta.url);
  const isLoaded = (): boolean => require.resolve('dockerode') in require.cache;
  for (const path of [undefined, socketPath(t)]) {
    const client = new EngineClient(new Engine(path, ''));
    await t.rejects(client.info(), { name: 'EngineError', detail: { code: 'NO_ENGINE' } });
    await t.rejects(new RunClient(client).images(), {
      name: 'EngineError',
      detail: { code: 'NO_ENGINE' },
    });
  }
  t.notOk(isLoaded());
  t.equal(await new EngineClient(await startEngine(t, () => {})).apiVersion(), '1.44');
  t.ok(isLoaded());
});

test('a Docker API request carries the Via header and sends its body only as JSON', async (t) => {
  const engine = await startEngine(t, async (request, response) => {
    t.equal(request.url?.replace(/\?$/, ''), '/v1.44/networks/create');
    t.ok(engine.hasSent([String(request.headers.via)]));
    t.match(JSON.parse(await text(request)), { Name: 'a', IPAM: { Driver: 'weft' } });
    response.writeHead(201).end('{"Id":"n1"}');
  });
  const id = await new EngineClient(engine).createNetwork({
    name: 'a',
    driver: 'weft',
    internal: false,
    ipv6: false,
    attachable: true,
    ipam: { driver: 'weft', options: {}, config: [] },
    options: {},
    labels: {},
  });
  t.equal(id, 'n1');
});

test('a Docker API call fails when the engine does not respond in time', async (t) => {
  const engine = await startEngine(t, () => {});
  await t.rejects(
    callEngine(engine, { timeoutMs: 50 }, (docker) => docker.info()),
    { detail: { code: 'ENGINE_AWAY' }, message: /does not answer: silent for 50 ms$/ },
  );
});

const COMMAND = { argv: ['true'], env: [], hasInput: true, hasTerminal: true };
const { signal } = new AbortController();
const runClient = (engine: Engine): RunClient => new RunClient(new EngineClient(engine));

type Clients = Readonly<Record<string, (engine: Engine) => Promise<unknown>>>;

const BUFFERING_CLIENTS: Clients = {
  inspection: (engine) => new EngineClient(engine).info(),
  tasks: (engine) => runClient(engine).inspect('x'),
  exec: (engine) => DockerExec.start(runClient(engine).execServer(), 'x', COMMAND),
  forwarding: async (engine) => (await engine.fetch({ method: 'GET', target: '/info' })).json(),
};
const STREAMING_CLIENTS: Clients = {
  events: (engine) => new EngineClient(engine).events(0, () => {}, signal).next(),
  pull: (engine) =>
    runClient(engine).pull({ name: 'x', tag: '1' }, undefined, { signal, onProgress: () => {} }),
  logs: async (engine) => text(await runClient(engine).logs('x', { follow: true }, signal)),
};

/** The reason tells a prompt failure from a timeout. */
async function expectAway(
  t: Test,
  clients: Clients,
  respond: (response: ServerResponse) => void,
  reason: string,
): Promise<void> {
  const engine = await startEngine(t, (_, response) => respond(response));
  const message = `the engine at ${engine.socketPath} does not answer: ${reason}`;
  for (const [name, call] of Object.entries(clients)) {
    await t.rejects(call(engine), { detail: { code: 'ENGINE_AWAY' }, message }, name);
  }
}

test('every client reports an engine that dies within a response', async (t) => {
  const clients = { ...BUFFERING_CLIENTS, ...STREAMING_CLIENTS };
  for (const headers of [{}, { 'content-length': 100 }]) {
    const die = (response: ServerResponse) =>
      response.writeHead(200, headers).write('{"Id":', () => response.destroy());
    await expectAway(t, clients, die, 'it closed the connection');
  }
});

test('every client that buffers a response reports one without an end', async (t) => {
  const chunks = Array.from<Buffer>({ length: 200 }).fill(Buffer.alloc(1024 * 1024));
  const flood = (response: ServerResponse) => Readable.from(chunks).pipe(response);
  await expectAway(t, BUFFERING_CLIENTS, flood, 'its response has no end');
});

test('a Docker API call fails when the engine falls silent within a response', async (t) => {
  const stalled: Clients = {
    call: (engine) => callEngine(engine, { timeoutMs: 50 }, (docker) => docker.info()),
  };
  await expectAway(t, stalled, (response) => response.write('{'), 'silent for 50 ms');
});

test("a command keeps the output that arrives with the engine's upgrade, and after its input has ended", async (t) => {
  const engine = await startEngine(
    t,
    (_, response) => response.end('{"Id":"e1","ExitCode":3}'),
    (socket) => {
      socket.write('HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nfirst ');
      socket.once('end', () => socket.end('last')).resume();
    },
  );
  const exec = await DockerExec.start(runClient(engine).execServer(), 'x', COMMAND);
  exec.input.end();
  const output: Uint8Array[] = [];
  t.equal(await exec.finish(async (_, bytes) => void output.push(bytes)), 3);
  t.equal(String(Buffer.concat(output)), 'first last');
});

test('a Docker API error response without JSON is reported with its text or HTTP status', async (t) => {
  const bodies = ['bad gateway\n', ''];
  const engine = await startEngine(t, (_, response) => response.writeHead(502).end(bodies.shift()));
  const client = new EngineClient(engine);
  await t.rejects(client.info(), new EngineRefusal(502, 'bad gateway'));
  await t.rejects(
    client.info(),
    new EngineRefusal(502, 'the engine answered with HTTP status 502'),
  );
});

test('aborting the Docker event stream closes its connection', async (t) => {
  const closed = Promise.withResolvers<void>();
  const engine = await startEngine(t, (request, response) => {
    const query = new URLSearchParams(request.url?.split('?')[1]);
    t.same(Object.fromEntries(query), {
      since: '1700000000.05',
      filters: '{"type":["container","network","image","volume"]}',
    });
    response.once('close', closed.resolve).flushHeaders();
  });
  const stop = new AbortController();
  const events = new EngineClient(engine).events(
    1_700_000_000_050,
    () => stop.abort(),
    stop.signal,
  );
  await t.rejects(events.next());
  await closed.promise;
});

test('a Docker plugin is uploaded in chunks, and a refusal by the engine during the upload is reported', async (t) => {
  const engine = await startEngine(t, ({ url, headers, socket }) => {
    t.equal(url, '/v1.44/plugins/create?name=weft');
    t.match(headers, { 'transfer-encoding': 'chunked', 'content-type': 'application/x-tar' });
    socket.end('HTTP/1.1 409 Conflict\r\nContent-Length: 14\r\n\r\nalready exists');
  });
  await t.rejects(createPlugin(engine.socketPath ?? '', 'weft', pluginConfig('/run/weft.sock')), {
    name: 'HttpError',
    message: 'already exists',
  });
});

test('the Docker client reports "not found" without contacting the engine if a name would cause an HTTP redirect', async (t) => {
  const paths: unknown[] = [];
  const engine = await startEngine(t, (request, response) => {
    paths.push(request.url);
    response.writeHead(404).end('{"message":"no such object"}');
  });
  const client = new EngineClient(engine);
  for (const name of ['', '.', '..', 'a//b', 'a/../b']) {
    t.equal(await client.network(name), undefined, `network "${name}"`);
    t.equal(await client.container(name), undefined, `container "${name}"`);
  }
  t.same(paths, []);
  await client.network('a.b');
  t.match(paths, [/^\/v1\.44\/networks\/a\.b/], 'a name with a dot is requested');
});
