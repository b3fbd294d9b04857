import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { type Test, test } from 'tap';
import { createPlugin, pluginConfig } from '../../../src/features/containers/cli/managed-plugin.ts';
import { callEngine, EngineRefusal } from '../../../src/io/docker/dockerode.ts';
import { Engine } from '../../../src/io/docker/engine.ts';
import { EngineClient } from '../../../src/io/docker/engine-client.ts';

function socketPath(t: Test): string {
  const folder = mkdtempSync(join(tmpdir(), 'weft-dockerode-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  return join(folder, 'docker.sock');
}

/** Starts a fake engine that responds to pings and passes all other requests to `listener`. */
async function startEngine(t: Test, listener: RequestListener): Promise<Engine> {
  const path = socketPath(t);
  const server = createServer((request, response) => {
    if (request.url === '/_ping') response.writeHead(200, { 'api-version': '1.44' }).end('OK');
    else listener(request, response);
  });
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
    await t.rejects(client.docker(), { name: 'EngineError', detail: { code: 'NO_ENGINE' } });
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

test('a Docker API call fails when the response is truncated', async (t) => {
  const engine = await startEngine(t, (_, response) => {
    response.write('{"ID":', () => response.destroy());
  });
  await t.rejects(new EngineClient(engine).info(), {
    detail: { code: 'ENGINE_AWAY' },
    message: /it closed the connection$/,
  });
});

test('a Docker API call fails when the response exceeds the size limit', async (t) => {
  const chunks = Array.from<Buffer>({ length: 200 }).fill(Buffer.alloc(1024 * 1024));
  const engine = await startEngine(t, (_, response) => Readable.from(chunks).pipe(response));
  await t.rejects(new EngineClient(engine).info(), /The answer of the engine has no end/);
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
