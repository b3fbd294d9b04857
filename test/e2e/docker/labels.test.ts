// Tests discovered containers on two hosts with real engines. These containers join services
// through their `weft.*` labels.
import type { ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { BUSYBOX_IMAGE, readWho } from '../../support/docker/docker-images.ts';
import type { EngineHost } from '../../support/docker/engine-hosts.ts';
import { borrowEngines, type EnginesWithClient } from '../../support/docker/shared-engines.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, type Lab, type LabHost } from '../../support/lab/lab.ts';
import { vipOf } from '../../support/lab/services.ts';

const skip = !canMakeLab() && 'needs root';
const DOCKER_MS = 120_000;
/** Number of flows used to measure a weighted backend's share. */
const FLOWS = 400;

class World {
  readonly lab: Lab;
  readonly one: EngineHost;
  readonly two: EngineHost;
  readonly client: LabHost;

  constructor({ lab, hosts, client }: EnginesWithClient) {
    const [one, two] = hosts;
    if (one === undefined || two === undefined) throw new Error('Expected two hosts');
    this.lab = lab;
    this.one = one;
    this.two = two;
    this.client = client;
  }

  get hosts(): readonly EngineHost[] {
    return [this.one, this.two];
  }

  async docker({ engine }: EngineHost, ...args: readonly string[]): Promise<string> {
    return (await engine.docker(args, { timeoutMs: DOCKER_MS })).stdout.trim();
  }

  /**
   * Starts a container that responds with its name on port 80. Uses the default bridge unless
   * `flags` select another network.
   */
  async run(host: EngineHost, name: string, ...flags: readonly string[]): Promise<void> {
    const words = ['run', '-d', '--name', name, '--hostname', name, ...flags];
    await this.docker(host, ...words, BUSYBOX_IMAGE, 'serve', '80');
  }

  /**
   * Fetches a URL. Returns the responding container's host name and the client address that the
   * container saw.
   */
  async ask(from: LabHost, url: string): Promise<ReturnType<typeof readWho>> {
    const { stdout } = await this.lab.exec(from, ['curl', '-sS', '--fail', '-m', '5', url]);
    return readWho(stdout);
  }

  /**
   * Sends `count` requests to a host's published port and returns the names of the responding
   * containers.
   */
  async answers({ host }: EngineHost, port: number, count = 20): Promise<readonly string[]> {
    const url = `http://${host.address}:${port}/`;
    // Each request gets its own connection.
    const flags = ['-sS', '--fail', '--fail-early', '-m', '5', '-H', 'Connection: close'];
    const command = ['curl', ...flags, ...Array<string>(count).fill(url)];
    const { stdout } = await this.lab.exec(this.client, command, DOCKER_MS);
    const lines = stdout.split('\n').filter(Boolean);
    return lines.map((line) => readWho(line).hostname);
  }

  /** Waits until exactly the containers in `names` serve the port on both hosts. */
  async served(port: number, names: readonly string[]): Promise<void> {
    const wanted = [...names].sort().join(' ');
    for (const host of this.hosts) {
      let seen = '';
      const what = `${wanted || 'nobody'} answers at ${host.host.name}:${port}`;
      await eventually(what, async () => {
        try {
          seen = [...new Set(await this.answers(host, port))].sort().join(' ');
        } catch {
          seen = '';
        }
        return seen === wanted ? true : undefined;
      }).catch((error: unknown) => {
        throw new Error(`${what}: ${seen || 'nobody'} did`, { cause: error });
      });
    }
  }

  /**
   * Waits until both hosts list an endpoint of a service. Gossip may have marked a host as dead
   * while its agent was down.
   */
  async known(service: string): Promise<void> {
    for (const { agent, host } of this.hosts) {
      await eventually(`${host.name} knows an endpoint of ${service}`, async () => {
        return (await agent.list('endpoints', '--service', service)).length > 0 || undefined;
      });
    }
  }

  /** Returns the discovered containers in a host's `weft status`. */
  async status({ agent }: EngineHost): Promise<readonly Record<string, unknown>[]> {
    const { stdout } = await agent.weft('status', '--format', 'json');
    return (JSON.parse(stdout) as { readonly labelled: readonly Record<string, unknown>[] })
      .labelled;
  }

  /** Waits for a count in `weft service ls`. The leader may learn of a container after gossip. */
  async hasReplicas(service: string, replicas: string): Promise<void> {
    const line = new RegExp(`^${service} ${replicas}$`, 'm');
    await this.one.agent.shows(line, 'service', 'ls', '--format', '{{.Name}} {{.Replicas}}');
  }
}

const WEB = ['--label', 'weft.service=web', '--label', 'weft.network=backend'];
const PUBLISHED = ['--label', 'weft.port=8080:80'];

test('containers on two hosts join services through their labels', { skip }, async (t) => {
  const cluster = await borrowEngines(t);
  const world = new World(cluster);
  const { lab, one, two, client } = world;
  const { agent } = one;

  await t.test('containers on the default bridge serve a VIP and a published port', async (t) => {
    await agent.weft('network', 'create', '--ipv6', 'backend');
    await world.run(one, 'w1', ...WEB, ...PUBLISHED);
    await world.run(two, 'w2', ...WEB);
    await world.run(two, 'plain');
    await world.served(8080, ['w1', 'w2']);
    for (const { host } of world.hosts) {
      const url = `http://${host.address}:8080/`;
      t.equal(
        (await world.ask(client, url)).client,
        client.address,
        'the client keeps its address',
      );
    }
    await t.resolves(world.hasReplicas('web', '2/2'));
    const { vip } = await vipOf(cluster, 'web', 'backend');
    const pages = await two.engine.runScripts('w2', Array(20).fill(`wget -qO- http://${vip}/`));
    const asked = new Set(pages.map((page) => readWho(page).hostname));
    t.same([...asked].sort(), ['w1', 'w2'], 'a container reaches both backends through the VIP');
    const named = await world.docker(two, 'exec', 'w2', 'wget', '-qO-', 'http://web/');
    t.match(readWho(named).hostname, /^w[12]$/, 'a container reaches the service by name');
    const links = await world.docker(two, 'exec', 'plain', 'ip', 'link');
    t.notMatch(links, /weft/, 'a container without labels gets no interface');
    const out = await world.docker(one, 'exec', 'w1', 'ip', 'route');
    t.match(out, /default via 172\.17\./, 'the default route is unchanged');
  });

  await t.test(
    'new flows are distributed by weight among the containers of a service',
    async (t) => {
      await world.run(two, 'w3', ...WEB, '--label', 'weft.weight=2');
      await world.run(two, 'w0', ...WEB, '--label', 'weft.weight=0');
      await world.served(8080, ['w1', 'w2', 'w3']);
      const answers = await world.answers(one, 8080, FLOWS);
      const share = answers.filter((name) => name === 'w3').length / FLOWS;
      t.ok(share > 0.4 && share < 0.6, `w3 gets about half of the flows: ${share}`);
      await world.docker(two, 'rm', '-f', 'w3', 'w0');
      await world.served(8080, ['w1', 'w2']);
    },
  );

  await t.test(
    'unhealthy, paused and killed containers get no flows until they recover',
    async (t) => {
      const check = ['--health-cmd', 'test -e /tmp/ok', '--health-interval', '1s'];
      await world.run(one, 'sick', ...WEB, ...check, '--health-retries', '1');
      await eventually('the container is unhealthy', async () =>
        (await world.docker(one, 'inspect', '-f', '{{.State.Health.Status}}', 'sick')) ===
        'unhealthy'
          ? true
          : undefined,
      );
      await world.served(8080, ['w1', 'w2']);
      await t.resolves(
        world.hasReplicas('web', '2/3'),
        'the unhealthy container counts as a replica, but not as running',
      );
      await world.docker(one, 'exec', 'sick', 'touch', '/tmp/ok');
      await world.served(8080, ['sick', 'w1', 'w2']);
      await world.docker(one, 'pause', 'w1');
      await world.served(8080, ['sick', 'w2']);
      await world.docker(one, 'unpause', 'w1');
      await world.served(8080, ['sick', 'w1', 'w2']);
      await world.docker(one, 'kill', 'sick');
      await world.served(8080, ['w1', 'w2']);
      await world.docker(one, 'start', 'sick');
      await world.docker(one, 'restart', '-t', '1', 'w1');
      await world.docker(one, 'rename', 'sick', 'well');
      await eventually('the new name is shown', async () =>
        (await world.status(one)).some(({ name, state }) => name === 'well' && state === 'active')
          ? true
          : undefined,
      );
      await world.docker(one, 'rm', '-f', 'well');
      await world.served(8080, ['w1', 'w2']);
      await t.resolves(world.hasReplicas('web', '2/2'));
    },
  );

  await t.test('a connection survives restarts of the agents and the engine', async (t) => {
    const labels = ['--label', 'weft.service=echo', '--label', 'weft.network=backend'];
    const port = ['--label', 'weft.port=9000:9000'];
    const command = ['nc', '-ll', '-p', '9000', '-e', 'cat'];
    const run = ['run', '-d', '--name', 'echo', ...labels, ...port];
    await world.docker(two, ...run, BUSYBOX_IMAGE, ...command);
    await one.engine.setLiveRestore(true);
    await two.engine.setLiveRestore(true);
    const talk = await Talk.begin(lab, client, one.host.address, 9000);
    for (const { agent: killed } of world.hosts) {
      await killed.kill();
      await killed.start();
      await world.known('echo');
      t.equal(await talk.say('still there'), 'still there');
    }
    await two.engine.stopDaemon();
    t.equal(await talk.say('no engine'), 'no engine');
    await two.agent.kill();
    await two.agent.start();
    await world.known('echo');
    t.equal(await talk.say('no engine, new agent'), 'no engine, new agent');
    await two.engine.startDaemon();
    await eventually('the container is active again', async () =>
      (await world.status(two)).some(({ name, state }) => name === 'echo' && state === 'active')
        ? true
        : undefined,
    );
    t.equal(await talk.say('again'), 'again');
    talk.end();
    await world.served(8080, ['w1', 'w2']);
    await world.docker(two, 'rm', '-f', 'echo');
    await two.engine.restart({ live: false });
    await world.served(8080, ['w1']);
    await world.docker(two, 'start', 'w2');
    await world.served(8080, ['w1', 'w2']);
  });

  await t.test(
    'a container can join a service that has tasks, but cannot add ports to the service',
    async (t) => {
      const server = `require('http').createServer((_, r) => r.end('task 0.0.0.0\\n')).listen(80)`;
      await agent.weft(
        ...['service', 'create', '--runtime', 'process', '--name', 'api', '--network', 'backend'],
        ...['--publish', '8081:80', process.execPath, '-e', server],
      );
      await world.run(two, 'a1', '--label', 'weft.service=api', '--label', 'weft.port=8082:80');
      await world.served(8081, ['a1', 'task']);
      await t.resolves(world.hasReplicas('api', '2/2'));
      await eventually('the status reports the ignored port label', async () => {
        const [status] = (await world.status(two)).filter(({ name }) => name === 'a1');
        return String(status?.problems).includes('port 8082:80/tcp is not published') || undefined;
      });
      await world.docker(two, 'rm', '-f', 'a1');
      await world.served(8081, ['task']);
      await agent.weft('service', 'rm', 'api');
    },
  );

  await t.test(
    'a container that the engine attached to the network gets no extra interface',
    async (t) => {
      await agent.weft('network', 'create', '--attachable', 'front');
      await world.docker(one, 'network', 'create', '-d', 'weft', '--ipam-driver', 'weft', 'front');
      const labels = ['--label', 'weft.service=shop', '--label', 'weft.port=8083:80'];
      const rule = ['--label', 'weft.allow-from=outside:80,till'];
      await world.run(one, 's1', '--network', 'front', ...labels, ...rule);
      await world.served(8083, ['s1']);
      t.notMatch(await world.docker(one, 'exec', 's1', 'ip', 'link'), /weft/);
      const kept = await world.ask(client, `http://${two.host.address}:8083/`);
      t.equal(kept.client, client.address);
    },
  );

  await t.test("traffic rules apply to a container's first connection", async (t) => {
    const fetchAs = (name: string, ...flags: readonly string[]): Promise<string> => {
      const run = ['run', '--rm', '--name', name, '--network', 'front', ...flags];
      return world.docker(one, ...run, BUSYBOX_IMAGE, 'wget', '-qO-', 'http://shop/');
    };
    t.equal(readWho(await fetchAs('t1', '--label', 'weft.service=till')).hostname, 's1');
    await t.rejects(fetchAs('stranger'), /Connection refused/);
    const flows = await eventually('the refusal is recorded', async () => {
      const { stdout } = await two.agent.weft('flows', '--to', 'shop', '--since', '10m');
      return stdout.includes('refused') ? stdout : undefined;
    });
    t.match(flows, /till\/t1@\S+ +shop\/s1@.* accepted .* shop\/allow-from=till/);
    t.match(flows, /stranger@\S+ +shop\/s1@.* refused .* shop\/not-in-allow-from/);
    await world.docker(one, 'rm', '-f', 's1');
    await world.docker(one, 'network', 'rm', 'front');
  });

  await t.test(
    'containers with an invalid label or host networking are refused with a reason',
    async (t) => {
      await world.run(one, 'odd', '--label', 'weft.service=web', '--label', 'weft.weight=heavy');
      await world.run(one, 'hosted', '--network', 'host', ...WEB);
      const reasons = await eventually('both containers are refused', async () => {
        const refused = (await world.status(one)).filter(({ state }) => state === 'refused');
        return refused.length === 2
          ? refused.map(({ problems }) => String(problems)).sort()
          : undefined;
      });
      t.match(reasons, [
        /container hosted an interface: it shares the host's/,
        /"heavy" as the label/,
      ]);
      await world.docker(one, 'rm', '-f', 'odd', 'hosted');
    },
  );

  await t.test("an image's label joins no service, and a mistyped rule opens none", async (t) => {
    const base = await world.docker(one, 'create', BUSYBOX_IMAGE, 'serve', '80');
    await world.docker(one, 'commit', '-c', 'LABEL weft.service=web', base, 'weft/labelled');
    await world.docker(one, 'run', '-d', '--name', 'heir', 'weft/labelled');
    await world.run(one, 'typo', ...WEB, '--label', 'weft.allow_from=db');
    const reasons = await eventually('both containers are refused', async () => {
      const refused = (await world.status(one)).filter(({ state }) => state === 'refused');
      const problems = refused.map((each) => String(each.problems)).sort();
      return problems.length === 2 && !/heavy|hosted/.test(`${problems}`) ? problems : undefined;
    });
    t.match(reasons, ['weft.service: it comes from the image', 'did you mean weft.allow-from?']);
    await world.docker(one, 'rm', '-f', 'heir', 'typo', base);
  });

  await t.test('removed containers leave no endpoints or leases behind', async (t) => {
    await world.docker(one, 'rm', '-f', 'w1');
    await world.docker(two, 'rm', '-f', 'w2', 'plain');
    for (const host of world.hosts) {
      await eventually(`${host.host.name} has no endpoint of a container`, async () => {
        const endpoints = await host.agent.list('endpoints');
        return endpoints.length === 0 && (await world.status(host)).length === 0 ? true : undefined;
      });
      await eventually(`${host.host.name} has released its addresses`, async () => {
        const text = readFileSync(`${host.agent.stateDirectory}/address-leases.json`, 'utf8');
        const { leases } = JSON.parse(text) as { readonly leases: readonly { holder?: string }[] };
        return leases.some(({ holder }) => holder !== undefined) ? undefined : true;
      });
    }
    await t.resolves(world.hasReplicas('web', '0/0'), 'the service stays for some minutes');
    for (const name of ['web', 'echo', 'shop', 'till']) await agent.weft('service', 'rm', name);
    // A node saves the release of an address before it tells the manager.
    await eventually('the network is removed', () =>
      agent.weft('network', 'rm', 'backend').catch(() => undefined),
    );
  });
});

/** TCP connection to an echo server. */
class Talk {
  readonly #child: ChildProcess;
  #received = '';

  private constructor(child: ChildProcess) {
    this.#child = child;
    child.stdin?.on('error', () => {}); // Writes fail if nc could not connect.
    child.stdout?.on('data', (chunk) => {
      this.#received += String(chunk);
    });
  }

  /** Connects to the echo server, retrying until a line is echoed. */
  static async begin(lab: Lab, from: LabHost, address: string, port: number): Promise<Talk> {
    return await eventually('the echo server accepts a connection', async () => {
      const talk = new Talk(lab.spawn(from, ['busybox', 'nc', address, String(port)]));
      const answered = await talk.say('hello', 1_000).catch(() => undefined);
      if (answered === 'hello') return talk;
      talk.end();
      return undefined;
    });
  }

  async say(line: string, timeoutMs?: number): Promise<string> {
    this.#received = '';
    this.#child.stdin?.write(`${line}\n`);
    return await eventually(
      `"${line}" is echoed`,
      async () => (this.#received.endsWith('\n') ? this.#received.trim() : undefined),
      timeoutMs,
    );
  }

  end(): void {
    this.#child.kill();
  }
}
