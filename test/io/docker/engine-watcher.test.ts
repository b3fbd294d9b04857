import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { TESTED_API_VERSION } from '../../../src/io/docker/api-version.ts';
import { Engine } from '../../../src/io/docker/engine.ts';
import { EngineClient, EngineRefusal } from '../../../src/io/docker/engine-client.ts';
import { listenerPid, pathInEngine } from '../../../src/io/docker/engine-process.ts';
import { type EngineListener, EngineWatcher } from '../../../src/io/docker/engine-watcher.ts';
import { RunClient } from '../../../src/io/docker/run-client.ts';
import { SYSTEM_CLOCK } from '../../../src/io/system.ts';
import { FakeEngine } from '../../support/docker/fake-engine.ts';

interface World {
  readonly engine: FakeEngine;
  readonly client: EngineClient;
  readonly watcher: EngineWatcher;
}

function connectionTo({ socketPath }: FakeEngine): Engine {
  return new Engine(socketPath, `${socketPath}.weft`);
}

function world(t: Test): World {
  const folder = mkdtempSync(join(tmpdir(), 'weft-engine-'));
  const engine = new FakeEngine(join(folder, 'docker.sock'));
  const client = new EngineClient(connectionTo(engine));
  const watcher = new EngineWatcher({ client, clock: SYSTEM_CLOCK, log: SILENT_LOG });
  t.teardown(async () => {
    await watcher.close();
    await engine.stop();
    rmSync(folder, { recursive: true });
  });
  return { engine, client, watcher };
}

/** Listener that records its callbacks and lets a test wait for them. */
class Recorder implements EngineListener {
  readonly calls: string[] = [];
  #wake = (): void => {};
  onConnected: () => Promise<void> = async () => {};

  connected = async (): Promise<void> => {
    await this.onConnected();
    this.#record('connected');
  };

  disconnected = (): void => this.#record('disconnected');

  event: EngineListener['event'] = ({ type, action, id }) =>
    this.#record(`${type} ${action} ${id}`);

  #record(line: string): void {
    this.calls.push(line);
    this.#wake();
  }

  async until(lines: number): Promise<readonly string[]> {
    while (this.calls.length < lines) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    return this.calls;
  }
}

test('a Docker event subscriber is notified of the engine connection, each event in order, and each reconnect', async (t) => {
  const { engine, watcher } = world(t);
  const recorder = new Recorder();
  watcher.follow(recorder);
  watcher.start();
  await engine.start();
  await recorder.until(1);
  engine.tell('container', 'start', 'c1');
  engine.tell('image', 'pull', 'i1');
  engine.tell('container', 'exec_start: sh', 'c1');
  engine.tell('network', 'connect', 'n1', { container: 'c1' });
  await recorder.until(3);
  await engine.stop();
  await recorder.until(4);
  await engine.start();
  await recorder.until(5);
  t.same(recorder.calls, [
    'connected',
    'container start c1',
    'network connect n1',
    'disconnected',
    'connected',
  ]);
});

test('Docker events are queued for a subscriber that is still initializing, without delaying other subscribers', async (t) => {
  const { engine, watcher } = world(t);
  await engine.start();
  const first = new Recorder();
  const held = Promise.withResolvers<void>();
  first.onConnected = () => held.promise;
  watcher.follow(first);
  watcher.start();
  const other = new Recorder();
  while (!watcher.isConnected) await new Promise((resolve) => setImmediate(resolve));
  const end = watcher.follow(other);
  await other.until(1);
  engine.tell('container', 'start', 'c1');
  await other.until(2);
  t.same(first.calls, [], 'the first listener is still reloading');
  held.resolve();
  t.same(await first.until(2), ['connected', 'container start c1']);
  await end();
  engine.tell('container', 'die', 'c1');
  await first.until(3);
  t.equal(other.calls.length, 2, 'a removed listener gets no more events');
});

test("a Docker event subscriber's failed on-connect callback is retried, but a failed event callback is not", async (t) => {
  const { engine, watcher } = world(t);
  await engine.start();
  let reloads = 0;
  const events: string[] = [];
  const done = Promise.withResolvers<void>();
  watcher.follow({
    connected: async () => {
      reloads += 1;
      if (reloads < 3) throw new Error('not yet');
      engine.tell('container', 'start', 'bad');
      engine.tell('container', 'start', 'good');
    },
    event: ({ id }) => {
      events.push(id);
      if (id === 'bad') throw new Error('bad');
      done.resolve();
    },
  });
  watcher.start();
  await done.promise;
  t.equal(reloads, 3);
  t.same(events, ['bad', 'good']);
});

test('the Docker API client parses engine responses with null or missing fields', async (t) => {
  const { engine, client } = world(t);
  await engine.start();
  engine.route = ({ path, method }) => {
    if (path === '/containers/json') {
      return [
        200,
        [
          {
            Id: 'c1',
            Names: ['/other/link', '/web'],
            Labels: null,
            State: 'running',
            NetworkSettings: { Networks: { bridge: { NetworkID: 'n0', EndpointID: 'e0' } } },
          },
        ],
      ];
    }
    if (path === '/containers/c1/json') {
      return [
        200,
        {
          Id: 'c1',
          Name: '/web',
          State: {
            Status: 'running',
            Running: true,
            Paused: false,
            Pid: 7,
            Health: { Status: 'starting' },
          },
          Config: { Hostname: 'web', Labels: { a: 'b' } },
          HostConfig: { NetworkMode: 'bridge' },
          NetworkSettings: { SandboxKey: '/var/run/docker/netns/x', Networks: { bridge: null } },
        },
      ];
    }
    if (path === '/networks') {
      return [
        200,
        [
          { Id: 'n1', Name: 'a', Driver: 'weft' },
          { Id: 'n2', Driver: 'bridge' },
        ],
      ];
    }
    if (method === 'DELETE' && path === '/networks/gone') return [404, { message: 'no such' }];
    if (method === 'DELETE') return [403, { message: 'network has active endpoints' }];
    return [404, { message: 'not found' }];
  };
  const [listed] = await client.containers();
  t.match(listed, { id: 'c1', name: 'web', labels: {} });
  t.match(listed?.endpoints, [{ networkName: 'bridge', networkId: 'n0', address: '' }]);
  const found = await client.container('c1');
  t.match(found, { hostname: 'web', pid: 7, health: 'starting', endpoints: [] });
  t.equal(await client.container('c2'), undefined);
  t.match(await client.networks((driver) => driver === 'weft'), [
    { id: 'n1', ipam: { driver: '', subnets: [] } },
  ]);
  await client.removeNetwork('gone');
  await t.rejects(
    client.removeNetwork('n1'),
    new EngineRefusal(403, 'network has active endpoints'),
  );
});

test('every Docker API request uses an API version that both the engine and weft support', async (t) => {
  const { engine, client, watcher } = world(t);
  const run = new RunClient(client);
  const ask = async (): Promise<void> => {
    await client.containers().catch(() => undefined);
    await run.hasImage('busybox');
  };
  engine.apiVersion = '1.41';
  await engine.start();
  const recorder = new Recorder();
  watcher.follow(recorder);
  watcher.start();
  await recorder.until(1);
  await ask();
  t.same([...engine.versions], ['1.41']);

  await engine.stop();
  engine.versions.clear();
  engine.apiVersion = '1.99';
  await engine.start();
  await recorder.until(3);
  await ask();
  t.same([...engine.versions], [TESTED_API_VERSION], 'after an upgrade of the engine, too');
});

test('the Docker API client rejects an engine that reports no valid API version', async (t) => {
  const { engine, client } = world(t);
  engine.apiVersion = 'newest';
  await engine.start();
  await t.rejects(client.containers(), /expected an Api-Version such as 1\.51 .* got "newest"/);
  engine.apiVersion = '1.44';
  await t.rejects(
    client.containers(),
    { name: 'EngineRefusal' },
    'the next request negotiates again',
  );
});

test('DOCKER_* environment variables do not redirect requests to another engine', async (t) => {
  const { engine, client } = world(t);
  const other = new FakeEngine(`${engine.socketPath}.other`);
  t.teardown(() => other.stop());
  await Promise.all([engine.start(), other.start()]);
  engine.route = () => [200, { Id: 'found' }];
  let connections = 0;
  const remote = createServer((socket) => {
    connections += 1;
    socket.destroy();
  });
  t.teardown(() => remote.close());
  await once(remote.listen(0, '127.0.0.1'), 'listening');
  const { port } = remote.address() as AddressInfo;
  const variables = {
    DOCKER_TLS_VERIFY: '1',
    DOCKER_CERT_PATH: '/nowhere',
    DOCKER_CLIENT_TIMEOUT: '1',
    DOCKER_PATH_PREFIX: '/elsewhere',
  };
  for (const DOCKER_HOST of [
    `unix://${other.socketPath}`,
    `tcp://127.0.0.1:${port}`,
    'no address',
  ]) {
    const before = { ...process.env };
    Object.assign(process.env, variables, { DOCKER_HOST });
    try {
      t.ok(await new RunClient(new EngineClient(connectionTo(engine))).hasImage('busybox'));
      t.match(process.env, { ...variables, DOCKER_HOST }, 'the variables are restored');
    } finally {
      for (const name of Object.keys({ ...variables, DOCKER_HOST })) delete process.env[name];
      Object.assign(process.env, before);
    }
  }
  t.same([...other.asked, connections], [0], 'no other server gets a request');
  t.equal(await client.apiVersion(), TESTED_API_VERSION);
});

test("the agent finds the PID of a Unix socket's listener and translates paths into that process's mount namespace", async (t) => {
  const { engine } = world(t);
  await engine.start();
  t.equal(listenerPid(engine.socketPath), process.pid);
  t.equal(pathInEngine(7, '/var/run/docker/netns/x'), '/proc/7/root/run/docker/netns/x');
  await engine.stop();
  t.throws(() => listenerPid(engine.socketPath), { code: 'ENOENT' });
});

test('an agent that exits abandons the callbacks that the engine keeps waiting', async (t) => {
  const { engine, watcher } = world(t);
  const stuck = { connected: () => new Promise<void>(() => {}), event() {} };
  const recorder = new Recorder();
  const [unfollow] = [stuck, stuck, recorder].map((listener) => watcher.follow(listener));
  await engine.start();
  watcher.start();
  await recorder.until(1);
  watcher.prepareExit();
  await t.resolves(unfollow!());
  await t.resolves(watcher.close());
});
