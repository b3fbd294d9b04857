// Defines what a fault run needs of its hosts. Real hosts and simulated ones both provide it.
import { formatHostPort } from '../../src/core/net/ip.ts';
import type { HttpClient, HttpRequestOptions } from '../../src/io/http/http-client.ts';
import type { Node } from '../../src/protocol/docker/docker-api.ts';
import type { Journal } from './journal.ts';
import type { Fault, NodePlan, Plan } from './plan.ts';
import type { Orders } from './traffic.ts';

/** Timeout of each wait for the cluster. */
export const SETTLE_TIMEOUT_MS = 120_000;

export interface Addresses {
  readonly address: string;
  readonly address6: string;
}

/** Host of a node, with its agent and engine. */
export interface BedNode {
  readonly name: string;
  readonly plan: NodePlan;
  readonly host: Addresses;
  readonly agent: {
    readonly api: Pick<HttpClient, 'json'>;
    /** Runs a command, and throws if it fails. */
    weft(...args: string[]): Promise<{ readonly stdout: string; readonly stderr: string }>;
  };
  /** Starts the agent, and waits until it is ready. */
  start(): Promise<void>;
  stop(signal: 'SIGTERM' | 'SIGKILL', killAfterMs?: number): Promise<void>;
  /** Makes the next start run the program under test. */
  install(): void;
  /** Stops the agent's process for a time. */
  pause(durationMs: number): Promise<void>;
  pauseEngine(durationMs: number): Promise<void>;
  /** Steps the agent's wall clock. */
  setClock(offsetSeconds: number): void;
  /** Kills the host's member of the cluster store, if it has one. */
  killStore(): void;
  /** Cuts the host off from all others, or mends its link. */
  setCut(isCut: boolean): void;
  /** Drops the answers of all managers to this host, or lets them pass again. */
  setDeafToManagers(isDeaf: boolean): Promise<void>;
  /** Ends all processes without a last packet, and discards all state of the kernel. */
  cutPower(): Promise<void>;
  powerOn(): Promise<void>;
  /** Deletes a file of the state directory, or all of it. */
  loseState(name?: string): void;
  /** Lists the objects in the host's kernel and the agent's process that a workload can add. */
  objects(): Promise<string[]>;
}

/** Servers and clients of a run. */
export interface Programs {
  /** Commands of a task. The server's further arguments are those of server.c after the journal. */
  readonly server: readonly string[];
  readonly client: readonly string[];
  /** Files that a container needs for the server. */
  readonly files: readonly string[];
  /** Floating addresses by IP version. */
  readonly floating: Readonly<Partial<Record<4 | 6, string>>>;
  /** Builds the server, and returns the addresses of the outside client. */
  prepare(): Promise<Orders['sources']>;
  order(orders: Orders): void;
  startOutside(): void;
  stopOutside(): void;
  /** Returns the service that answers the outside client's request to the HTTP proxy at `address`. */
  serviceAt(address: string, url: string): Promise<unknown>;
  /** Returns the means to kill each running server, by its task. */
  servers(): ReadonlyMap<string, () => void>;
}

/** Hosts and agents of one run. All timing settings of the cluster keep their defaults. */
export abstract class Bed<Host extends BedNode = BedNode> {
  abstract readonly plan: Plan;
  abstract readonly journal: Pick<Journal, 'record' | 'read'>;
  abstract readonly nodes: readonly Host[];
  abstract readonly programs: Programs;
  /** File with the latest backup of the cluster state. */
  abstract readonly backupPath: string;

  abstract removeBackup(): void;

  abstract formCluster(): Promise<void>;

  /** Injects a fault that depends on the kind of host, and repairs it after its duration. */
  abstract disturb(fault: Fault): Promise<void>;

  /** Repeats `probe` until it returns a value, and throws after `timeoutMs`. */
  protected abstract poll(
    goal: string,
    probe: () => Promise<true | undefined>,
    timeoutMs: number,
  ): Promise<unknown>;

  /** Manager that takes all commands. */
  get manager(): Host {
    return this.nodes[0]!;
  }

  node(name: string): Host {
    return this.nodes.find((node) => node.name === name)!;
  }

  protected async joinOnLink(): Promise<void> {
    const { manager, nodes } = this;
    const State = { HighlyAvailable: nodes[1]!.plan.isManager };
    await this.call('POST', '/swarm/init', {
      body: { AdvertiseAddr: manager.host.address, State },
    });
    for (const node of nodes.slice(1)) await this.join(node);
  }

  /** Adds a host to a cluster on one link. */
  async join({ agent, host, plan }: BedNode): Promise<void> {
    const { JoinTokens } = await this.call<{ JoinTokens: Record<string, string> }>('GET', '/swarm');
    const body = {
      RemoteAddrs: [formatHostPort(this.manager.host.address, 2377)],
      JoinToken: JoinTokens[plan.isManager ? 'Manager' : 'Worker'],
      AdvertiseAddr: host.address,
      ListenAddr: '',
    };
    await agent.api.json('POST', '/swarm/join', { body });
  }

  /** Sends a request to the API of {@link manager}. */
  async call<Body>(method: string, path: string, options?: HttpRequestOptions): Promise<Body> {
    return (await this.manager.agent.api.json(method, path, options)) as Body;
  }

  /** Changes the spec of a service. Starts again if the object has changed meanwhile. */
  async edit<Spec>(path: string, change: (spec: Spec) => Spec, query = {}): Promise<void> {
    await this.until(`${path} is updated`, async () => {
      const { Version, Spec } = await this.call<{ Version: { Index: number }; Spec: Spec }>(
        'GET',
        path,
      );
      const options = { query: { version: Version.Index, ...query }, body: change(Spec) };
      await this.call('POST', `${path}/update`, options);
      return [];
    });
  }

  async leader(): Promise<Host> {
    const nodes = await this.call<readonly Node[]>('GET', '/nodes');
    const leader = nodes.find(({ ManagerStatus }) => ManagerStatus?.Leader);
    return this.node(leader?.Description?.Hostname ?? this.manager.name);
  }

  /**
   * Waits until `findObstacles` neither returns nor throws an obstacle.
   *
   * @throws {Error} with the last obstacles after {@link SETTLE_TIMEOUT_MS}
   */
  async until(goal: string, findObstacles: () => Promise<readonly string[]>): Promise<void> {
    let obstacles: readonly string[] = [];
    const probe = async () => {
      obstacles = await findObstacles().catch((error: Error) => [error.message]);
      return obstacles.length === 0 || undefined;
    };
    await this.poll(goal, probe, SETTLE_TIMEOUT_MS).catch((cause: Error) => {
      throw new Error(`${cause.message}: ${obstacles.join('; ')}`, { cause });
    });
  }
}
