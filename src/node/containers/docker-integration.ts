import type { Clock, Log, Random } from '../../core/capabilities.ts';
import { invariant } from '../../core/invariant.ts';
import type { NetworkDriver } from '../../docker/network-driver.ts';
import type { EngineInfo } from '../../io/docker/engine-objects.ts';
import type {
  DiscoveredContainer,
  LabelRefusal,
  NetworkAssignment,
  NodeDescription,
} from '../../manager/protocol/session-protocol.ts';
import type { DockerRuntime } from '../../runtime/docker-runtime.ts';
import type { HostEngine } from '../common/shared-deps.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { Identity } from '../files/identity.ts';
import type { Names } from '../names/names.ts';
import type { ManagerRequests } from '../session/manager-requests.ts';
import type { EndpointIndex } from '../tables/endpoint-index.ts';
import type { UnderlayTransport } from '../tables/underlay.ts';
import type { EndpointPorts } from '../tasks/endpoint-ports.ts';
import type { NodeTasks } from '../tasks/node-tasks.ts';
import { ContainerDiscovery } from './container-discovery.ts';
import { ContainerNetworks } from './container-networks.ts';
import { dockerRuntime } from './container-tasks.ts';
import type { DiscoveredStatus } from './discovered-endpoints.ts';

/** What {@link DockerIntegration} tells its node. */
export interface DockerIntegrationEvents {
  /** The engine answers, for the first time or again. Must not fail. */
  readonly connected: () => Promise<void>;
  /** {@link DockerIntegration.describe} says something else than before. */
  readonly described: () => void;
  /** The manager is to hear of other labelled containers. */
  readonly labelled: () => void;
}

/** What {@link DockerIntegration} works with. */
export interface DockerIntegrationDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly engine: HostEngine;
  readonly known: AssignmentCache;
  readonly tunnels: UnderlayTransport;
  readonly ports: EndpointPorts;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  readonly requests: ManagerRequests;
  /** Those of this node, which are made after this. */
  readonly tasks: () => Pick<NodeTasks, 'content' | 'expected' | 'isRunning'>;
  /** The DNS server on the gateways of networks; undefined if there is none. */
  readonly names: Pick<Names, 'setEngineResolver'> | undefined;
  readonly events: DockerIntegrationEvents;
  /** Aborted when the node is closed. */
  readonly signal: AbortSignal;
}

export interface DockerIntegrationOptions {
  readonly identity: Identity;
  /** Directory for state that survives a reboot. */
  readonly stateDir: string;
  /** Directory on a tmpfs for state that survives an agent restart but not a reboot. */
  readonly runDir: string;
}

/** How long a node that leaves waits for its engine, to end its containers. */
const LEAVE_MS = 30_000;

/**
 * What a node has to do with its host's engine: tasks that run as containers, networks of the cluster for
 * other containers, containers that labels make parts of services, and what the engine is. It need not answer.
 */
export class DockerIntegration {
  /** Runs this node's tasks that are to be containers. */
  readonly docker: DockerRuntime;
  readonly #deps: DockerIntegrationDeps;
  readonly #options: DockerIntegrationOptions;
  readonly #facts: EngineFacts;
  /** Both undefined until they are recalled. */
  #networks: ContainerNetworks | undefined;
  #labels: ContainerDiscovery | undefined;

  constructor(deps: DockerIntegrationDeps, options: DockerIntegrationOptions) {
    const { engine, events } = deps;
    this.#deps = deps;
    this.#options = options;
    this.docker = this.#makeDocker();
    this.#facts = new EngineFacts(engine, {
      onChanged: events.described,
      onConnected: events.connected,
    });
  }

  /** What the engine's requests for networks are answered by; undefined until it is recalled. */
  get driver(): NetworkDriver | undefined {
    return this.#networks?.driver;
  }

  /** Ids of the addresses that this node has leased; undefined while that is not known. */
  get leases(): readonly string[] | undefined {
    return this.#networks?.leases.ids;
  }

  /** Containers with labels, for the manager; undefined while that is not known. */
  get labelReports(): readonly DiscoveredContainer[] | undefined {
    return this.#labels?.reports;
  }

  /** Containers with labels, for operators. */
  get labelled(): readonly DiscoveredStatus[] {
    return this.#labels?.status ?? [];
  }

  /** Adds to a node's description what its engine is good for, while it answers. */
  describe(node: NodeDescription): NodeDescription {
    return this.#facts.describe(node);
  }

  /** Reads what an earlier agent has left. @throws {Error} if a file is damaged */
  async recall(): Promise<void> {
    const { known, tunnels, requests, tasks, names, ...deps } = this.#deps;
    const { log, clock, random, engine, ports, view, events, signal } = deps;
    const { stateDir, runDir } = this.#options;
    const mtuBytes = (network: NetworkAssignment) => tunnels.mtuBytesOn(network);
    const networks = await ContainerNetworks.recall(
      {
        log,
        random,
        engine,
        ports,
        mtuBytes,
        names,
        networks: () => known.networks,
        recoveryId: () => known.current?.recovery?.id,
        addresses: (request) => requests.addresses(request),
        network: (request) => requests.network(request),
        expected: (networkId, address) => tasks().expected(networkId, address),
        taskState: (taskId) => (tasks().isRunning(taskId) ? 'active' : 'warm'),
      },
      stateDir,
    );
    this.#networks = networks;
    this.#labels = new ContainerDiscovery(
      {
        clock,
        log,
        engine,
        networks,
        ports,
        view,
        signal,
        mtuBytes,
        assigned: () => ({ networks: known.networks, services: known.services }),
        reported: events.labelled,
      },
      runDir,
    );
  }

  /** Serves the endpoints that an earlier agent served, as far as that goes without the engine. */
  async restore(): Promise<void> {
    await Promise.all([this.#networks?.restore(), this.#labels?.restore()]);
  }

  /** Follows the engine from now on. */
  start(): void {
    this.#networks?.start();
    this.#labels?.start();
  }

  /** The managers have said something else. */
  assignmentsChanged(): void {
    this.#networks?.networksChanged();
    this.#labels?.changed();
  }

  /** A manager answers. */
  managerAnswers(): void {
    this.#networks?.managerAnswers();
  }

  /** What the manager does not do of what labels ask for. */
  labelsRefused(refusals: readonly LabelRefusal[]): void {
    this.#labels?.refused(refusals);
  }

  /** Resolves when the engine has been away for longer than a node that leaves waits for it. */
  async whenLost(): Promise<void> {
    await this.docker.isAwayFor(LEAVE_MS);
  }

  /** Takes all interfaces away from containers that are no tasks: this host is in no cluster any more. */
  async remove(): Promise<void> {
    await this.#labels?.remove();
    await this.#networks?.remove();
  }

  /** Lets go of everything: containers go on, for the next agent. */
  async close(): Promise<void> {
    await this.#labels?.close();
    await this.#networks?.close();
    await this.docker.close();
    await this.#facts.close();
  }

  #makeDocker(): DockerRuntime {
    const { clock, log, engine, known, tasks } = this.#deps;
    const { identity, runDir } = this.#options;
    const { clusterId, nodeId } = identity;
    return dockerRuntime(
      {
        clock,
        log,
        engine,
        networks: {
          ensure: async (network) => {
            invariant(this.#networks !== undefined, 'networks are recalled before tasks');
            return await this.#networks.forTasks.ensure(network);
          },
          release: async (networkId) => await this.#networks?.forTasks.release(networkId),
        },
        network: (id) => known.network(id),
        content: (id) => tasks().content(id),
      },
      { clusterId, nodeId, filesDirectory: `${runDir}/task-files` },
    );
  }
}

/** What this node's engine is, for as long as it answers. */
export class EngineFacts {
  readonly #onChanged: () => void;
  readonly #unfollow: () => Promise<void>;
  #info: EngineInfo | undefined;

  /**
   * @param deps.onChanged - Called when {@link EngineFacts.describe} says something else than before.
   * @param deps.onConnected - Called when the engine answers, for the first time or again; must not fail.
   */
  constructor(
    { client, watcher }: HostEngine,
    deps: { readonly onChanged: () => void; readonly onConnected: () => Promise<void> },
  ) {
    this.#onChanged = deps.onChanged;
    this.#unfollow = watcher.follow({
      connected: async () => {
        this.#set(await client.info());
        await deps.onConnected();
      },
      disconnected: () => this.#set(undefined),
      event: () => {},
    });
  }

  /**
   * Adds to a node's description what its engine is good for, while it answers. Of labels the node's own
   * win.
   */
  describe(node: NodeDescription): NodeDescription {
    if (this.#info === undefined) return node;
    const { version, plugins, labels } = this.#info;
    return {
      ...node,
      runtimes: [...(node.runtimes ?? []), 'docker'],
      labels: { ...labels, ...node.labels },
      engine: { version, plugins },
    };
  }

  /** Says nothing of the engine any more. */
  async close(): Promise<void> {
    await this.#unfollow();
  }

  #set(info: EngineInfo | undefined): void {
    if (JSON.stringify(info) === JSON.stringify(this.#info)) return;
    this.#info = info;
    this.#onChanged();
  }
}
