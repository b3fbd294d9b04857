// Tests each load-balancing policy on two hosts, on the fast path and on the userspace path.
// Connections stay open across all changes.
import { type Test, test } from 'tap';
import { AssignmentFile } from '../../../src/node/files/assignment-cache.ts';
import type { AssignmentSet } from '../../../src/protocol/session-protocol.ts';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { inForce } from '../../support/lab/in-force.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
} from '../../support/lab/services.ts';
import { fastPathIsOpen, fastPathStatusOf } from '../../support/traffic/established-flows.ts';

const DEADLINE_MS = 90_000;

interface ApiObject {
  readonly Version: { readonly Index: number };
  readonly Spec: object;
}

/** Replaces fields in the spec of a service or node. */
async function change({ manager: { api } }: Cluster, path: string, fields: object): Promise<void> {
  await eventually(`${path} changes`, async () => {
    const { Version, Spec } = (await api.json('GET', path)) as ApiObject;
    const request = { query: { version: Version.Index }, body: { ...Spec, ...fields } };
    // The leader may change the version meanwhile.
    return await api.json('POST', `${path}/update`, request).then(
      () => true,
      () => undefined,
    );
  });
}

/** Waits until every node has saved and applied assignments that pass `check`. */
async function assigned(
  { manager, agents }: Cluster,
  check: (set: AssignmentSet) => boolean,
): Promise<void> {
  for (const { stateDirectory } of agents) {
    const file = new AssignmentFile(`${stateDirectory}/assignments.json`);
    const passes = async () => check((await file.read())!) || undefined;
    await eventually('the nodes save a change', passes, DEADLINE_MS);
  }
  await inForce(manager);
}

function slotOf(taskName: string | null | undefined): number {
  return Number(taskName?.split('.')[1]);
}

/** Service on a network of its own, with a client on a host outside the cluster. */
class Site {
  readonly name: string;
  readonly #cluster: Cluster;
  readonly #host: LabHost;
  readonly #port: number;
  readonly #client: TestClient;
  /** Slot of each open connection, by the connection's name. */
  readonly #open = new Map<string, number>();
  tasks: readonly PlacedTask[] = [];

  private constructor(cluster: Cluster, host: LabHost, port: number, client: TestClient) {
    this.name = host.name;
    this.#cluster = cluster;
    this.#host = host;
    this.#port = port;
    this.#client = client;
  }

  static async start(cluster: Cluster, name: string, port: number, Options: object): Promise<Site> {
    const { lab, manager } = cluster;
    await manager.api.json('POST', '/networks/create', {
      body: { Name: name, Driver: 'overlay', Options },
    });
    const Ports = [HTTP_PORT, ECHO_PORT].map((TargetPort) => ({
      TargetPort,
      PublishedPort: port + TargetPort,
    }));
    const TaskTemplate = {
      ContainerSpec: { Command: SERVER_COMMAND },
      Networks: [{ Target: name }],
    };
    // A node avoids a task that stalls, which would change the shares.
    const Labels = { 'weft.runtime': 'process', 'weft.outlier-detection': 'off' };
    await manager.api.json('POST', '/services/create', {
      body: { Name: name, Labels, TaskTemplate, EndpointSpec: { Ports } },
    });
    const host = lab.addHost(name);
    const site = new Site(cluster, host, port, await TestClient.start(lab, host));
    await site.scale(3);
    return site;
  }

  /** Size of a sample. Short connections never reach the fast path, so one site takes large samples. */
  get #requests(): number {
    return this.name === 'fast' ? 150 : 30;
  }

  /** Node through which the client enters by default. */
  get entry(): LabAgent {
    return this.#cluster.manager;
  }

  async scale(Replicas: number): Promise<void> {
    await change(this.#cluster, `/services/${this.name}`, { Mode: { Replicated: { Replicas } } });
    this.tasks = await runningTasks(this.#cluster, this.name, Replicas, DEADLINE_MS);
  }

  /** Replaces the policies, and waits until the settings on every node contain the text `settings`. */
  async use(policies: Readonly<Record<string, string>>, settings: string): Promise<void> {
    const labels = Object.entries({ runtime: 'process', 'outlier-detection': 'off', ...policies });
    const Labels = Object.fromEntries(labels.map(([name, value]) => [`weft.${name}`, value]));
    await change(this.#cluster, `/services/${this.name}`, { Labels });
    await assigned(this.#cluster, ({ services }) => {
      const { balancing = {} } = services.find(({ name }) => name === this.name)!;
      return JSON.stringify(balancing).includes(settings);
    });
  }

  /** Returns the slots that answer `count` requests, each on a new connection. */
  async get(count: number, entry = this.entry): Promise<number[]> {
    const url = `http://${entry.host.address}:${this.#port + HTTP_PORT}/`;
    return (await this.#client.get([url], count)).map(({ task }) => slotOf(task));
  }

  /** Waits until requests through each given node reach every task. */
  async serves(entries = [this.entry]): Promise<void> {
    for (const entry of entries) {
      const seen = new Set<number>();
      const hasAll = async () => {
        for (const slot of await this.get(10, entry)) seen.add(slot);
        return this.tasks.every(({ slot }) => seen.has(slot)) || undefined;
      };
      await eventually(`all tasks of ${this.name} answer`, hasAll, DEADLINE_MS);
    }
  }

  /** Asserts that all requests succeed, in shares that fit the weights. */
  async hasShares(t: Test, weightOf: (task: PlacedTask) => number): Promise<void> {
    const slots = await this.get(this.#requests);
    const total = this.tasks.reduce((sum, task) => sum + weightOf(task), 0);
    const counts = this.count(slots);
    const fits = this.tasks.every((task, at) => {
      const share = weightOf(task) / total;
      const deviation = Math.sqrt(slots.length * share * (1 - share));
      // The constant allows for the long tail of a small share.
      return Math.abs(counts[at]! - slots.length * share) <= (deviation && 5 * deviation + 2);
    });
    t.ok(
      fits && !slots.includes(Number.NaN),
      `${this.name}: ${counts} for ${this.tasks.map(weightOf)}`,
    );
  }

  count(slots: readonly number[] = [...this.#open.values()]): number[] {
    return this.tasks.map(({ slot }) => slots.filter((one) => one === slot).length);
  }

  /** Opens connections one by one, and uses each often enough for the fast path. Returns the slots. */
  async connect(count: number, client = this.#client): Promise<number[]> {
    const slots: number[] = [];
    for (let made = 0; made < count; made++) {
      const id = `${this.#open.size}-${made}`;
      await client.open(id, this.entry.host.address, this.#port + ECHO_PORT);
      for (let round = 0; round < 9; round++) await client.say(id, 'hello');
      slots.push(slotOf(await client.say(id, 'hello')));
      if (client === this.#client) this.#open.set(id, slots[made]!);
    }
    return slots;
  }

  /** Lists the open connections that no longer reach their task. */
  async broken(): Promise<string[]> {
    const broken: string[] = [];
    for (const [id, slot] of this.#open) {
      if (slotOf(await this.#client.say(id, 'still there')) !== slot) broken.push(id);
    }
    return broken;
  }

  /** Returns the slot that each of 16 client addresses reaches through a node. */
  async slotsOfClients(entry: LabAgent): Promise<number[]> {
    const { lab } = this.#cluster;
    const url = `http://${entry.host.address}:${this.#port + HTTP_PORT}/`;
    const sources = Array.from({ length: 16 }, (_, client) =>
      this.#host.address.replace(/\d+$/, `${this.#port / 100 + client}`),
    );
    lab.ip(
      sources.map((source) => `addr replace ${source}/24 dev eth0`),
      this.#host,
    );
    const requests = sources.map((source) => `-f --http1.0 -w \\n --interface ${source} ${url}`);
    const curl = `curl --fail-early ${requests.join(' --next ')}`;
    const { stdout } = await lab.exec(this.#host, curl.split(' '));
    return stdout
      .trim()
      .split('\n')
      .map((line) => slotOf(JSON.parse(line).task));
  }
}

test('load-balancing policies', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 2, [], undefined, { 'packet-threads': '2' });
  const [entry, far] = cluster.agents as [LabAgent, LabAgent];
  const sites = await Promise.all([
    Site.start(cluster, 'fast', 8_000, {}),
    Site.start(cluster, 'slow', 10_000, { 'fast-path': 'off' }),
  ]);
  await fastPathIsOpen(cluster, DEADLINE_MS);
  const label = (agent: LabAgent, Labels: object) =>
    change(cluster, `/nodes/${agent.host.name}`, { Labels });
  const step = (name: string, body: (t: Test, site: Site) => Promise<void>) =>
    t.test(name, async (t) => {
      await Promise.all(sites.map((site) => body(t, site)));
      for (const site of sites)
        t.same(await site.broken(), [], `${site.name}: no connection breaks`);
    });

  await step('maglev divides connections evenly', async (t, site) => {
    await site.serves([entry, far]);
    await site.hasShares(t, () => 1);
    await site.connect(4);
  });

  await step('least-connections counts the connections from before the change', async (t, site) => {
    await site.use({ balance: 'least-connections' }, 'least-connections');
    await site.connect(8);
    t.same(site.count(), [4, 4, 4]);
  });
  t.ok((await fastPathStatusOf(entry)).dataPlane.fastPath.entries > 0, 'the fast path is in use');

  await Promise.all([label(far, { zone: 'a', size: 'large' }), label(entry, { zone: 'b' })]);
  await step('weights select slots, labels and hosts', async (t, site) => {
    await site.use(
      { weight: `slot=1:0,node.labels.size=large:5,node=${entry.host.name}:2` },
      'large',
    );
    await site.hasShares(t, ({ slot, agent }) => (slot === 1 ? 0 : agent === far ? 5 : 2));
  });

  await step('a node prefers its own tasks, or those of its zone', async (t, site) => {
    await site.use({ prefer: 'same-node' }, 'sameNode');
    await site.hasShares(t, ({ agent }) => Number(agent === entry));
    await site.use({ prefer: 'zone', weight: `node=${entry.host.name}:0` }, 'zone');
    await site.hasShares(t, ({ agent }) => Number(agent === far));
    await site.use({ prefer: 'zone', 'slow-start': '1h' }, 'slowStartMs');
    await site.hasShares(t, ({ agent }) => Number(agent === entry));
  });

  await label(far, { zone: 'b' });
  await assigned(cluster, ({ nodes }) => nodes.every(({ labels }) => labels?.zone === 'b'));
  await step('a changed node label changes the preferred tasks', (t, site) =>
    site.hasShares(t, () => 1),
  );

  const clients = new Map<Site, number[]>();
  await change(cluster, `/nodes/${entry.host.name}`, { Availability: 'pause' });
  await step('a client reaches one task through all nodes', async (t, site) => {
    await site.use({ balance: 'client' }, 'client');
    clients.set(site, await site.slotsOfClients(entry));
    t.same(await site.slotsOfClients(far), clients.get(site));
    t.ok(new Set(clients.get(site)).size > 1);
    await site.use({ 'slow-start': '1h' }, 'slowStartMs');
    await site.scale(4);
    await site.serves();
  });

  await entry.kill();
  await entry.start();
  await step(
    'a restarted agent keeps its clients, and only the new task starts slowly',
    async (t, site) => {
      await site.serves();
      await site.hasShares(t, ({ slot }) => (slot === 4 ? 1 : 10));
      await site.use({ balance: 'client' }, 'client');
      t.same(await site.slotsOfClients(entry), clients.get(site), 'despite the new task');
    },
  );

  await step('a restarted agent counts old connections, and no closed ones', async (t, site) => {
    await site.use({ balance: 'least-connections' }, 'least-connections');
    const host = lab.addHost(`${site.name}-guest`);
    t.same(await site.connect(4, await TestClient.start(lab, host)), [4, 4, 4, 4]);
    for (const pid of lab.pids(host)) process.kill(pid, 'SIGKILL');
    const isIdle = async () => {
      for (let round = 0; round < 20; round++) if ((await site.get(1))[0] !== 4) return undefined;
      return true;
    };
    await t.resolves(eventually('the new task is idle again', isIdle, DEADLINE_MS));
  });
});
