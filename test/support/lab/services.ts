import type { ChildProcess } from 'node:child_process';
import { type Cluster, eventually, type LabAgent, taskNetns } from './cluster.ts';
import type { Lab, LabHost } from './lab.ts';
import { Lines } from './lines.ts';

const SERVER = new URL('../traffic/test-server.mjs', import.meta.url).pathname;
const CLIENT = new URL('../traffic/test-client.ts', import.meta.url).pathname;

type Asked = { readonly api: Pick<LabAgent['api'], 'json'> };

/** Ports that every task of test-server.mjs listens on. */
export const HTTP_PORT = 80;
export const UDP_PORT = 5353;
export const ECHO_PORT = 7;

/** Command line for a service that runs test-server.mjs. */
export const SERVER_COMMAND: readonly string[] = [
  process.execPath,
  SERVER,
  String(HTTP_PORT),
  String(UDP_PORT),
  String(ECHO_PORT),
];

/** Result of one request: the responding task and the client address that it saw, or an error. */
export interface Reply {
  readonly ok: boolean;
  readonly task?: string;
  readonly client?: string;
  readonly error?: string;
}

/** SHA-256 digests of the data that one side sent and the other side received. */
export interface Transfer {
  readonly sent: string;
  readonly received: string;
}

/** Client process in a network namespace. Connections stay open between commands. */
export class TestClient {
  readonly #child: ChildProcess;
  readonly #lines: Lines;

  private constructor(child: ChildProcess) {
    this.#child = child;
    this.#lines = new Lines(child);
  }

  /** Starts a client on a host or in a task's network namespace. */
  static async start(lab: Lab, netns: string | LabHost): Promise<TestClient> {
    const client = new TestClient(lab.spawn(netns, [process.execPath, CLIENT]));
    await client.#lines.until(/^ready$/);
    return client;
  }

  /**
   * Sends `count` requests to the URLs in turn, ten at a time, each on a new connection.
   *
   * @param timeoutMs - Timeout of each request. Use a short timeout if no response is expected.
   */
  get(urls: readonly string[], count: number, timeoutMs?: number): Promise<readonly Reply[]> {
    return this.#ask({ do: 'get', urls, count, timeoutMs });
  }

  /**
   * Requests all URLs concurrently from the same local port. Runs `count` rounds on consecutive
   * ports, starting at `port`.
   */
  getByOnePort(urls: readonly string[], port: number, count: number): Promise<readonly Reply[]> {
    return this.#ask({ do: 'getByOnePort', urls, port, count });
  }

  /** Sends a request every 50 ms and returns the milliseconds until the first success. */
  firstAnswer(url: string): Promise<number> {
    return this.#ask({ do: 'firstAnswer', url });
  }

  upload(base: string, bytes: number): Promise<Transfer> {
    return this.#ask({ do: 'upload', url: `${base}/upload`, bytes });
  }

  download(base: string, bytes: number): Promise<Transfer & { readonly bytes: number }> {
    return this.#ask({ do: 'download', url: `${base}/download?bytes=${bytes}` });
  }

  /** Sends one UDP datagram of each size and returns the sizes that were echoed intact. */
  echo(host: string, port: number, sizes: readonly number[]): Promise<readonly number[]> {
    return this.#ask({ do: 'echo', host, port, sizes });
  }

  /**
   * Works like {@link echo}, but over IPv6 with a destination options header before each UDP
   * header.
   */
  echoWithOptions(
    host: string,
    port: number,
    sizes: readonly number[],
  ): Promise<readonly number[]> {
    return this.#ask({ do: 'echo', host, port, sizes, destinationOptions: true });
  }

  /**
   * Sends a burst of `count` datagrams of `bytes` bytes each to an echo port.
   *
   * @returns the datagram count and digest, for the sent and for the echoed datagrams
   */
  burst(host: string, port: number, count: number, bytes: number): Promise<Transfer> {
    return this.#ask({ do: 'burst', host, port, count, bytes });
  }

  /**
   * Sends a UDP request from each of `count` source ports and returns which task responded.
   *
   * @param attempts - Maximum datagrams per source port, one per second. Use a low number if no
   *   response is expected.
   */
  who(host: string, port: number, count: number, attempts?: number): Promise<readonly Reply[]> {
    return this.#ask({ do: 'who', host, port, count, attempts });
  }

  /** Opens a persistent TCP connection named `id`. @throws {Error} if the connection fails */
  open(id: string, host: string, port: number): Promise<boolean> {
    return this.#ask({ do: 'open', id, host, port });
  }

  /** Sends a line on connection `id`. @returns `TASK LINE`, or null if the connection is lost */
  say(id: string, text: string): Promise<string | null> {
    return this.#ask({ do: 'say', id, text });
  }

  /** Ends connection `id` with a FIN or a reset, and waits until its socket has closed. */
  close(id: string, how: 'fin' | 'reset'): Promise<boolean> {
    return this.#ask({ do: how === 'fin' ? 'end' : 'resetAndDestroy', id });
  }

  /** Sends a datagram on the UDP flow `id`. @returns its echo, or null if the datagram is lost */
  sayByUdp(id: string, host: string, port: number, text: string): Promise<string | null> {
    return this.#ask({ do: 'sayByUdp', id, host, port, text });
  }

  /**
   * Sends heartbeat datagrams to an echo port until {@link endBeat}.
   *
   * @param everyMs - Interval between datagrams. A TAP's 500-frame queue holds 25 s of heartbeats
   *   by default, or 5 s at 10 ms.
   */
  beat(id: string, host: string, port: number, everyMs = 50): Promise<boolean> {
    return this.#ask({ do: 'beat', id, host, port, everyMs });
  }

  /**
   * Stops heartbeat `id`. Returns the longest gap between responses and the counts of sent and
   * echoed datagrams.
   */
  endBeat(
    id: string,
  ): Promise<{ readonly longestMs: number; readonly sent: number; readonly answers: number }> {
    return this.#ask({ do: 'endBeat', id });
  }

  async #ask<Result>(command: Readonly<Record<string, unknown>>): Promise<Result> {
    this.#child.stdin?.write(`${JSON.stringify(command)}\n`);
    const answer = JSON.parse(await this.#lines.next()) as { result: Result; error?: string };
    if (answer.error !== undefined) throw new Error(`${String(command.do)}: ${answer.error}`);
    return answer.result;
  }
}

/** Task whose desired state is `running`, with the agent and namespace in which the task runs. */
export interface PlacedTask {
  readonly id: string;
  readonly slot: number;
  readonly nodeId: string;
  readonly agent: LabAgent;
  readonly netns: string;
  readonly pid: number;
  readonly state: string;
  /** True if the task's node is down or drained. The leader acts on that only in its next pass. */
  readonly mustLeave: boolean;
  /** IPv4 address on the task's first network. */
  readonly address: string;
  /** IPv6 address on the task's first network. Empty if that network has no IPv6. */
  readonly address6: string;
}

interface ApiTask {
  readonly ID: string;
  readonly Slot?: number;
  readonly NodeID: string;
  readonly Status: {
    readonly State: string;
    readonly Err?: string;
    readonly ContainerStatus?: { readonly PID?: number };
  };
  readonly NetworksAttachments?: readonly { readonly Addresses?: readonly string[] }[];
}

/** Returns a service's placed tasks whose desired state is `running`, sorted by slot. */
export async function tasksOf(cluster: Cluster, service: string): Promise<readonly PlacedTask[]> {
  const { manager, lab, agents } = cluster;
  const tasks = (await manager.api.json('GET', '/tasks', {
    query: { filters: JSON.stringify({ service: [service], 'desired-state': ['running'] }) },
  })) as readonly ApiTask[];
  const nodes = (await manager.api.json('GET', '/nodes')) as readonly {
    readonly ID: string;
    readonly Description: { readonly Hostname: string };
    readonly Spec: { readonly Availability: string };
    readonly Status: { readonly State: string };
  }[];
  return tasks
    .flatMap((task): PlacedTask[] => {
      const node = nodes.find(({ ID }) => ID === task.NodeID);
      const agent = agents.find(({ host }) => host.name === node?.Description.Hostname);
      if (node === undefined || agent === undefined) return [];
      return [
        {
          id: task.ID,
          slot: task.Slot ?? 0,
          nodeId: task.NodeID,
          agent,
          netns: taskNetns(lab, agent, task.ID),
          pid: task.Status.ContainerStatus?.PID ?? 0,
          state: task.Status.State,
          mustLeave: node.Status.State === 'down' || node.Spec.Availability === 'drain',
          address: withoutPrefix(task.NetworksAttachments?.[0]?.Addresses?.[0]),
          address6: withoutPrefix(task.NetworksAttachments?.[0]?.Addresses?.[1]),
        },
      ];
    })
    .sort((a, b) => a.slot - b.slot);
}

/**
 * Waits until a service has exactly `count` tasks with desired state `running`, and all of them
 * run on nodes where they may stay. The old tasks satisfy this right after a detached update.
 */
export async function runningTasks(
  cluster: Cluster,
  service: string,
  count: number,
  timeoutMs?: number,
): Promise<readonly PlacedTask[]> {
  return await eventually(
    `${count} tasks of ${service} run`,
    async () => {
      const tasks = await tasksOf(cluster, service);
      const running = tasks.filter(({ state, mustLeave }) => state === 'running' && !mustLeave);
      return running.length === count && tasks.length === count ? tasks : undefined;
    },
    timeoutMs,
  );
}

function withoutPrefix(address = ''): string {
  return address.replace(/\/.*$/, '');
}

/** VIPs of a service on one network, with that network's gateways. */
export interface Vips {
  readonly vip: string;
  readonly gateway: string;
  /** IPv6 VIP. On a network without IPv6, `vip6` and `gateway6` are empty. */
  readonly vip6: string;
  readonly gateway6: string;
}

/** Returns a service's VIPs on one of its networks, with that network's gateways. */
export async function vipOf(
  { manager }: { readonly manager: Asked },
  service: string,
  network: string,
): Promise<Vips> {
  const found = (await manager.api.json('GET', `/networks/${network}`)) as {
    readonly Id: string;
    readonly IPAM: { readonly Config: readonly { readonly Gateway: string }[] };
  };
  const { Endpoint } = (await manager.api.json('GET', `/services/${service}`)) as {
    readonly Endpoint: {
      readonly VirtualIPs: readonly { readonly NetworkID: string; readonly Addr: string }[];
    };
  };
  const own = Endpoint.VirtualIPs.filter(({ NetworkID }) => NetworkID === found.Id);
  return {
    vip: withoutPrefix(own[0]?.Addr),
    gateway: found.IPAM.Config[0]?.Gateway ?? '',
    vip6: withoutPrefix(own[1]?.Addr),
    gateway6: found.IPAM.Config[1]?.Gateway ?? '',
  };
}

/** Response of an agent's `GET /weft/status`, reduced to the fields that tests read. */
export interface AgentStatus {
  readonly problems?: readonly string[];
  readonly node: { readonly id?: string; readonly hostname: string };
  readonly cluster?: { readonly connected: boolean };
  readonly dataPlane?: {
    readonly threads: number;
    readonly ports: number;
    readonly vteps: number;
    readonly networks: number;
    readonly endpoints: number;
    readonly services: number;
    readonly flows: Readonly<Record<string, number>>;
    readonly packets: Readonly<Record<string, number>>;
    readonly drops: Readonly<Record<string, number>>;
    readonly aead: string;
    readonly offloads: readonly {
      readonly offload: string;
      readonly device: string;
      readonly enabled: boolean;
      readonly reason?: string;
    }[];
  };
  readonly sessions?: readonly {
    readonly address: string;
    readonly state: string;
    readonly ageSeconds?: number;
  }[];
  readonly paths?: readonly {
    readonly address: string;
    readonly state: string;
    readonly mtuBytes: number;
    readonly rttMs?: number;
    readonly lossRatio?: number;
  }[];
  readonly gossip?: {
    readonly members: readonly {
      readonly name: string;
      readonly address: string;
      readonly state: string;
    }[];
  };
  readonly tasks?: readonly {
    readonly id: string;
    readonly name: string;
    readonly state: string;
    readonly pid?: number;
    readonly error?: string;
  }[];
  readonly portConflicts?: readonly { readonly port: number; readonly holder: string }[];
}

export async function statusOf(agent: Asked): Promise<AgentStatus> {
  return (await agent.api.json('GET', '/weft/status')) as AgentStatus;
}

/** Drop reasons of the packets that each interface's network stack sends on its own. */
const EXPECTED_DROPS = ['multicast', 'nd-unknown', 'arp-unknown'];
// An emulated handshake can take more than a second. The client then repeats a SYN that has passed.
if (process.env.IS_EMULATED !== undefined) EXPECTED_DROPS.push('stale-syn');

/**
 * Counts the packets that the agents dropped, by process and reason. Ignores {@link EXPECTED_DROPS}.
 */
export async function dropsOf({ agents }: Cluster): Promise<ReadonlyMap<string, number>> {
  const drops = new Map<string, number>();
  for (const agent of agents) {
    const { dataPlane } = await statusOf(agent);
    for (const [reason, count] of Object.entries(dataPlane?.drops ?? {})) {
      if (EXPECTED_DROPS.includes(reason)) continue;
      drops.set(`${agent.host.name} (${agent.pid}) ${reason}`, count);
    }
  }
  return drops;
}

/** Returns the sorted names of the gossip members that an agent considers alive. */
export async function aliveMembers(agent: Asked): Promise<readonly string[]> {
  const { gossip } = await statusOf(agent);
  const alive = gossip?.members.filter(({ state }) => state === 'alive') ?? [];
  return alive.map(({ name }) => name).sort();
}

/** Counts how often each value occurs. */
export function tally(values: readonly (string | undefined)[]): Readonly<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const value of values) counts[String(value)] = (counts[String(value)] ?? 0) + 1;
  return counts;
}
