// Flows of every kind that the fast path carries, between the tasks of test-server.mjs.
import { type Cluster, eventually, type LabAgent } from '../lab/cluster.ts';
import type { LabHost } from '../lab/lab.ts';
import { ECHO_PORT, type PlacedTask, TestClient, UDP_PORT, type Vips } from '../lab/services.ts';

/** Arguments of `weft service create` that publish the echo ports under their own numbers. */
export const PUBLISH_ECHOES: readonly string[] = [
  ...['--publish', `${ECHO_PORT}:${ECHO_PORT}`],
  ...['--publish', `${UDP_PORT}:${UDP_PORT}/udp`],
];

/** Number of exchanges in a row that exceeds the number of packets that earn an entry. */
const ROUNDS = 9;

interface FastPathStatus {
  readonly dataPlane: {
    readonly fastPath: { readonly entries: number };
    readonly packets: Readonly<Record<string, number>>;
  };
  readonly paths: readonly { readonly fastPath?: { readonly state: string } }[];
}

/** Returns the parts of an agent's status that describe the fast path. */
export async function fastPathStatusOf({ api }: Pick<LabAgent, 'api'>): Promise<FastPathStatus> {
  return (await api.json('GET', '/weft/status')) as FastPathStatus;
}

/** Waits until every agent has confirmed the fast path ports of all others. */
export async function fastPathIsOpen({ agents }: Cluster, timeoutMs?: number): Promise<void> {
  const isOpen = async (agent: LabAgent): Promise<boolean> => {
    const { paths } = await fastPathStatusOf(agent);
    return paths.filter(({ fastPath }) => fastPath?.state === 'open').length === agents.length - 1;
  };
  const areOpen = async () => (await Promise.all(agents.map(isOpen))).every(Boolean) || undefined;
  await eventually('all fast path ports are open', areOpen, timeoutMs);
}

/** Ends of the flows. */
export interface FlowEnds {
  /** Tasks of one dual-stack service with {@link PUBLISH_ECHOES}. The first task is a client too. */
  readonly tasks: readonly PlacedTask[];
  readonly vips: Vips;
  /** Host that is not a node. */
  readonly outside: LabHost;
}

interface Flow {
  readonly name: string;
  /** Sends a text and checks that the text returns. */
  readonly echoes: (text: string) => Promise<boolean>;
}

/**
 * TCP and UDP flows over IPv4 and IPv6: from a task and from its host to all other tasks and to the
 * VIP, and from outside to the published port of each node.
 */
export class EstablishedFlows {
  readonly #cluster: Cluster;
  /** Flows by client. A client handles one command at a time. */
  readonly #flows: readonly (readonly Flow[])[];
  #round = 0;

  private constructor(cluster: Cluster, flows: readonly (readonly Flow[])[]) {
    this.#cluster = cluster;
    this.#flows = flows;
  }

  static async open(
    cluster: Cluster,
    { tasks, vips, outside }: FlowEnds,
  ): Promise<EstablishedFlows> {
    const [first, ...others] = tasks as readonly [PlacedTask, ...PlacedTask[]];
    const addresses = (ends: readonly Pick<LabHost, 'address' | 'address6'>[]) => [
      ...new Set(ends.flatMap(({ address, address6 }) => [address, address6])),
    ];
    const flowsFrom = async (name: string, netns: string | LabHost, to: readonly string[]) => {
      const client = await TestClient.start(cluster.lab, netns);
      const flows: Flow[] = [];
      for (const address of to) flows.push(...(await flowsTo(client, name, address)));
      return flows;
    };
    const { vip, vip6 } = vips;
    const flows = await Promise.all([
      flowsFrom('task', first.netns, [...addresses(others), vip, vip6]),
      flowsFrom('host', first.agent.host, [...addresses(tasks), vip, vip6]),
      flowsFrom('outside', outside, addresses(cluster.agents.map(({ host }) => host))),
    ]);
    return new EstablishedFlows(cluster, flows);
  }

  /** Exchanges a line on every flow, and returns the names of the flows that failed. */
  async failing(): Promise<readonly string[]> {
    const text = `round ${this.#round++}`;
    const failed = this.#flows.map(async (flows) => {
      for (const { name, echoes } of flows) if (!(await echoes(text))) return [name];
      return [];
    });
    return (await Promise.all(failed)).flat();
  }

  /** Uses all flows until the agents add no more entries. */
  async reachFastPath(timeoutMs?: number): Promise<void> {
    let before = -1;
    const isSteady = async () => {
      for (let round = 0; round < ROUNDS; round += 1) {
        const [failed] = await this.failing();
        if (failed !== undefined) throw new Error(`The flow ${failed} lost a packet`);
      }
      const statuses = await Promise.all(this.#cluster.agents.map(fastPathStatusOf));
      const entries = statuses.reduce((sum, one) => sum + one.dataPlane.fastPath.entries, 0);
      const isSame = entries === before;
      before = entries;
      return isSame || undefined;
    };
    await eventually('the flows are on the fast path', isSteady, timeoutMs);
  }

  /** Works like {@link failing}, while all agents are suspended. */
  async failingWithoutAgents(): Promise<readonly string[]> {
    const { agents } = this.#cluster;
    for (const { pid } of agents) process.kill(pid, 'SIGSTOP');
    try {
      return await this.failing();
    } finally {
      for (const { pid } of agents) process.kill(pid, 'SIGCONT');
    }
  }
}

async function flowsTo(client: TestClient, from: string, address: string): Promise<Flow[]> {
  await client.open(address, address, ECHO_PORT);
  return [
    {
      name: `TCP from ${from} to ${address}`,
      echoes: async (text) => (await client.say(address, text))?.endsWith(` ${text}`) === true,
    },
    {
      name: `UDP from ${from} to ${address}`,
      echoes: async (text) => (await client.sayByUdp(address, address, UDP_PORT, text)) === text,
    },
  ];
}
