// Tests changes of the cluster's encryption under open connections, between two nodes of one site
// and a node elsewhere. A capture on the first node's interface shows which of them are plaintext.
import { setTimeout } from 'node:timers/promises';
import { type Test, test } from 'tap';
import {
  allowLongRestarts,
  allReady,
  type Cluster,
  eventually,
  LabAgent,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';
import { addPublicHost, addressFlags, Site } from '../../support/lab/sites.ts';
import { fastPathIsOpen, fastPathStatusOf } from '../../support/traffic/established-flows.ts';

const STEP_MS = 120_000;
const PUBLISHED = { near: 8001, far: 8002 };
const NEAR = ['near-port', 'near-vip'];
const FAR = ['far-port', 'far-vip'];
/** Filler that makes each line need full segments, which no longer fit once they are encrypted. */
const PADDING = 'x'.repeat(3_000);
const ROUNDS = 10;

/** Open connections, which echo numbered lines without pause. A line names its connection. */
class Echoes {
  /** Number of the round in progress. */
  round = 0;
  #isOver = false;
  readonly #running: Promise<void>;
  #failure: string | undefined;

  constructor(connections: readonly (readonly [name: string, client: TestClient])[]) {
    this.#running = this.#run(connections).catch((error) => {
      this.#failure = String(error);
    });
  }

  async #run(connections: readonly (readonly [string, TestClient])[]): Promise<void> {
    for (; !this.#isOver; this.round += 1) {
      for (const [name, client] of connections) {
        const line = `<${name} ${this.round}>${PADDING}`;
        const echo = await client.say(name, line);
        if (!echo?.endsWith(line)) throw new Error(`${name} broke in round ${this.round}`);
      }
      await setTimeout(20);
    }
  }

  /** Waits for {@link ROUNDS} further rounds. Throws if a connection has broken. */
  async proceed(): Promise<void> {
    const last = this.round + ROUNDS;
    const isThere = async () => this.#failure ?? (this.round > last || undefined);
    await eventually('the connections echo', isThere, STEP_MS);
    if (this.#failure !== undefined) throw new Error(this.#failure);
  }

  async stop(): Promise<void> {
    this.#isOver = true;
    await this.#running;
  }
}

/** Capture of the UDP packets on a host's interface. */
class Capture {
  readonly #lab: Lab;
  readonly #host: LabHost;
  #text = '';
  #marks = 0;

  constructor(lab: Lab, host: LabHost) {
    this.#lab = lab;
    this.#host = host;
    const child = lab.spawn(host, ['dumpcap', '-q', '-i', 'eth0', '-f', 'udp', '-w', '-']);
    child.stdout?.on('data', (chunk: Buffer) => {
      this.#text += chunk.toString('latin1');
    });
  }

  /** Waits until the capture has all earlier packets, by sending one to the site's router. */
  async catchUp(): Promise<void> {
    const mark = `[mark ${this.#marks++}]`;
    const router = this.#host.localAddress!.replace(/\d+$/, '1');
    await eventually('the capture has the mark', async () => {
      await this.#lab.exec(this.#host, ['bash', '-c', `echo '${mark}' >/dev/udp/${router}/9`]);
      return this.#text.includes(mark) || undefined;
    });
  }

  /** Names the connections that had a line of a round after `round` in plaintext. */
  async plaintextAfter(round: number): Promise<string[]> {
    await this.catchUp();
    const lines = [...this.#text.matchAll(/<([a-z-]+) (\d+)>x/g)];
    return [...new Set(lines.filter((one) => Number(one[2]) > round).map((one) => one[1]!))].sort();
  }
}

async function runOn(cluster: Cluster, name: string, { host }: LabAgent, words: readonly string[]) {
  await cluster.manager.weft(
    ...['service', 'create', '--detach', '--name', name, '--runtime', 'process'],
    ...['--network', 'app', '--constraint', `node.hostname==${host.name}`, ...words],
  );
  return (await runningTasks(cluster, name, 1, STEP_MS))[0]!;
}

async function mtuOf(lab: Lab, { netns }: PlacedTask): Promise<number> {
  return JSON.parse((await lab.exec(netns, ['ip', '-j', 'link', 'show', 'eth0'])).stdout)[0].mtu;
}

/** Connects a task to both VIPs, and an outside host to both published ports on the manager. */
async function connect(cluster: Cluster, task: PlacedTask): Promise<Echoes> {
  const { lab, manager } = cluster;
  const inside = await TestClient.start(lab, task.netns);
  const outside = await TestClient.start(lab, addPublicHost(lab, 'outside', 200));
  const connections: [string, TestClient][] = [];
  for (const [service, port] of Object.entries(PUBLISHED)) {
    const { vip } = await vipOf(cluster, service, 'app');
    for (const [name, client, address, to] of [
      [`${service}-vip`, inside, vip, ECHO_PORT],
      [`${service}-port`, outside, manager.host.address, port],
    ] as const) {
      await eventually(name, () => client.open(name, address, to).catch(() => undefined), STEP_MS);
      connections.push([name, client]);
    }
  }
  return new Echoes(connections);
}

/** Forms a `per-network` cluster, and checks what init and join say on the way. */
async function formCluster(t: Test, lab: Lab): Promise<Cluster> {
  const [home, away] = [await Site.open(lab, 1), await Site.open(lab, 2)];
  const manager = new LabAgent(lab, await home.addHost('manager'));
  const near = new LabAgent(lab, await home.addHost('near'));
  const far = new LabAgent(lab, await away.addHost('far'));
  const agents = [manager, near, far];
  await Promise.all(agents.map((agent) => agent.start()));
  const { stdout } = await manager.weft('init', ...addressFlags(manager.host));
  t.match(stdout, 'The cluster encrypts all traffic between nodes', 'the default behind NAT');
  await manager.weft('update', '--encryption', 'per-network');
  await allowLongRestarts(manager);
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  for (const [agent, address] of [
    [near, manager.host.localAddress!],
    [far, manager.host.address],
  ] as const) {
    const joined = await agent.weft('join', '--token', token, ...addressFlags(agent.host), address);
    t.match(joined.stderr, /^Warning: .* is behind NAT, .* weft update --encryption all\n$/);
  }
  await allReady(manager, agents.length);
  t.match(far.log, /weft update --encryption all.*traffic between nodes is not encrypted/);
  return { lab, agents, manager };
}

test('modes of encryption', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await formCluster(t, lab);
  const [manager, near, far] = cluster.agents as [LabAgent, LabAgent, LabAgent];
  const serve = (port: number) => ['--publish', `${port}:${ECHO_PORT}`, ...SERVER_COMMAND];
  await manager.weft('network', 'create', 'app');
  const [task] = await Promise.all([
    runOn(cluster, 'client', manager, ['sleep', 'infinity']),
    runOn(cluster, 'near', near, serve(PUBLISHED.near)),
    runOn(cluster, 'far', far, serve(PUBLISHED.far)),
    fastPathIsOpen(cluster, STEP_MS),
  ]);
  const capture = new Capture(lab, manager.host);
  await capture.catchUp();
  const echoes = await connect(cluster, task);

  /** Waits until exactly `names` are plaintext, and the fast path carries their lines both ways. */
  const areFast = async (names: readonly string[]): Promise<void> => {
    const fastBytes = async () =>
      (await fastPathStatusOf(manager)).dataPlane.packets['fast-path-bytes'] ?? 0;
    const look = async () => {
      const [before, { round }] = [await fastBytes(), echoes];
      await echoes.proceed();
      const linesBytes = (echoes.round - round - 1) * names.length * 2 * PADDING.length;
      const isFast = (await fastBytes()) - before > linesBytes;
      return (isFast && `${await capture.plaintextAfter(round)}` === `${names}`) || undefined;
    };
    await eventually(`the fast path carries ${names} in plaintext`, look, STEP_MS);
  };
  const restart = async (): Promise<void> => {
    await manager.kill();
    await manager.start();
    await echoes.proceed();
  };
  await areFast([...FAR, ...NEAR]);
  await manager.weft('update', '--encryption', 'all');
  const switched = echoes.round;

  await t.test('all: nothing is plaintext once the command has returned', async (t) => {
    await echoes.proceed();
    t.same(await capture.plaintextAfter(switched), []);
    t.match((await far.weft('status')).stdout, /Encrypts: +all\n(?! Warning)/);
  });

  await t.test('all: nothing is plaintext across a restart', async (t) => {
    await restart();
    t.same(await capture.plaintextAfter(switched), []);
  });

  await t.test('all: a new task has a lower MTU, and a running one keeps its own', async (t) => {
    const added = await runOn(cluster, 'added', manager, ['sleep', 'infinity']);
    t.same([await mtuOf(lab, added), await mtuOf(lab, task)], [1418, 1450]);
  });

  await t.test('between-sites: only the site has plaintext, also across a restart', async (t) => {
    await manager.weft('update', '--encryption', 'between-sites');
    await areFast(NEAR);
    await restart();
    await areFast(NEAR);
    t.same(await capture.plaintextAfter(switched), NEAR);
  });

  await t.test('per-network: all connections return to the fast path', async () => {
    await manager.weft('update', '--encryption', 'per-network');
    await areFast([...FAR, ...NEAR]);
  });
  await echoes.stop();
});
