import { EventEmitter, once } from 'node:events';
import { createInterface } from 'node:readline';
import type { HttpClient } from '../../src/io/http/http-client.ts';
import { eventually, type LabAgent } from '../../test/support/lab/cluster.ts';
import type { Lab } from '../../test/support/lab/lab.ts';

const AGENTS_SCRIPT = new URL('./control-agents.ts', import.meta.url).pathname;
/** First two bytes of the simulated nodes' addresses. */
const PREFIX = '172.31';
const HOSTS_PER_BLOCK = 250;
const NETWORK = 'bench';
const WAIT_MS = 600_000;

/** Returns the advertised address of a simulated node. */
export function simulatedAddress(index: number): string {
  return `${PREFIX}.${Math.floor(index / HOSTS_PER_BLOCK)}.${1 + (index % HOSTS_PER_BLOCK)}`;
}

/** Process of `control-agents.ts` on a host of its own, whose kernel answers for all its nodes. */
export class SimulatedNodes {
  /** Number of open sessions. */
  sessions = 0;
  /** Number of sessions that have ever opened. */
  opened = 0;
  /** Number of tasks that have ever reached the state `running`. */
  started = 0;
  /** Arrival of the first task of each service at a node. BOUNDED by the benchmark's services. */
  readonly #assignedMs = new Map<string, number>();
  readonly #changes = new EventEmitter();

  /** Drains the managers so that they run no tasks, and waits until `count` nodes have sessions. */
  static async join(
    lab: Lab,
    managers: readonly LabAgent[],
    count: number,
  ): Promise<SimulatedNodes> {
    const [first] = managers;
    if (first === undefined) throw new RangeError('Cannot join a cluster of no managers');
    const host = lab.addHost('nodes');
    lab.ip([`route add local ${PREFIX}.0.0/16 dev lo`], host);
    for (const manager of managers) {
      lab.ip([`route add ${PREFIX}.0.0/16 via ${host.address}`], manager.host);
      await first.weft('node', 'update', '--availability', 'drain', manager.host.name);
    }
    const { stdout } = await first.weft('join-token', '-q', 'worker');
    const args = [`${first.host.address}:2377`, stdout.trim(), String(count)];
    const child = lab.spawn(host, [process.execPath, AGENTS_SCRIPT, ...args]);
    const nodes = new SimulatedNodes();
    child.stderr?.pipe(process.stderr);
    if (child.stdout !== null)
      createInterface(child.stdout).on('line', (line) => nodes.#read(line));
    child.once('exit', (code) => {
      if (code !== null) nodes.#changes.emit('error', new Error('The simulated nodes have failed'));
    });
    await nodes.until(() => nodes.sessions === count);
    return nodes;
  }

  /** Waits until `holds` is true, which must depend on the nodes alone. */
  async until(holds: () => boolean): Promise<void> {
    const signal = AbortSignal.timeout(WAIT_MS);
    while (!holds()) await once(this.#changes, 'change', { signal });
  }

  /** Waits for the first task of a service, and returns `performance.now()` of its arrival. */
  async assignedMs(serviceId: string): Promise<number> {
    await this.until(() => this.#assignedMs.has(serviceId));
    return this.#assignedMs.get(serviceId) ?? Number.NaN;
  }

  #read(line: string): void {
    const [word, value = ''] = line.split(' ');
    if (word === 'sessions' && Number(value) > this.sessions) this.opened += 1;
    if (word === 'sessions') this.sessions = Number(value);
    if (word === 'started') this.started = Number(value);
    if (word === 'assigned') this.#assignedMs.set(value, performance.now());
    this.#changes.emit('change');
  }
}

type Api = Pick<HttpClient, 'json'>;

/** Creates the network of {@link createService}, with room for 65,000 addresses. */
export async function createNetwork(api: Api): Promise<void> {
  const IPAM = { Config: [{ Subnet: '10.50.0.0/16' }] };
  await api.json('POST', '/networks/create', { body: { Name: NETWORK, Driver: 'overlay', IPAM } });
}

/** Creates a service for simulated nodes, and returns its ID. An update replaces all tasks at once. */
export async function createService(api: Api, name: string, replicas: number): Promise<string> {
  const body = {
    Name: name,
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: {
      ContainerSpec: { Image: 'weft/busybox', Command: ['sleep'], Args: ['1000000'] },
      Networks: [{ Target: NETWORK }],
    },
    Mode: { Replicated: { Replicas: replicas } },
    UpdateConfig: { Parallelism: 0 },
  };
  const { ID } = (await api.json('POST', '/services/create', { body })) as { readonly ID: string };
  return ID;
}

/** Creates services one after another, and waits until the manager lists all tasks as running. */
export async function startTasks(
  api: Api,
  nodes: SimulatedNodes,
  { services, replicas }: { readonly services: number; readonly replicas: number },
): Promise<void> {
  const tasks = services * replicas;
  await createNetwork(api);
  for (let index = 0; index < services; index += 1) await createService(api, `s${index}`, replicas);
  // Listings cost the manager CPU time, so they begin only now.
  await nodes.until(() => nodes.started >= tasks);
  const areRunning = async (): Promise<true | undefined> => {
    const listed = (await api.json('GET', '/services', { query: { status: 'true' } })) as {
      readonly ServiceStatus: { readonly RunningTasks: number };
    }[];
    return (
      listed.every(({ ServiceStatus }) => ServiceStatus.RunningTasks === replicas) || undefined
    );
  };
  await eventually(`${tasks} tasks run`, areRunning, WAIT_MS);
}
