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

/** Callbacks from {@link DockerIntegration} to its node. */
export interface DockerIntegrationEvents {
  /** Called each time the agent connects or reconnects to the engine. Must not reject. */
  readonly connected: () => Promise<void>;
  /** Called when the result of {@link DockerIntegration.describe} changes. */
  readonly described: () => void;
  /** Called when the list of discovered containers to report to the manager changes. */
  readonly labelled: () => void;
}

export interface DockerIntegrationDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly engine: HostEngine;
  readonly known: AssignmentCache;
  readonly transport: UnderlayTransport;
  readonly ports: EndpointPorts;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  readonly requests: ManagerRequests;
  /**
   * Returns this node's tasks. This is a function because the tasks are constructed after the
   * integration.
   */
  readonly tasks: () => Pick<NodeTasks, 'content' | 'expected' | 'isRunning'>;
  /** DNS server on the networks' gateways. Undefined if this node serves no DNS. */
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

/** Timeout for the engine to become reachable, so that a leaving node can stop its containers. */
const LEAVE_TIMEOUT_MS = 30_000;

/**
 * Integration of a node with its host's Docker Engine, which may be unreachable at any time. Covers
 * container tasks, cluster networks for other containers, discovered containers, and the engine's
 * description.
 */
export class DockerIntegration {
  /** Runtime for this node's container tasks. */
  readonly docker: DockerRuntime;
  readonly #deps: DockerIntegrationDeps;
  readonly #options: DockerIntegrationOptions;
  readonly #facts: EngineFacts;
  /**
   * Container networks. This field and `#discovery` are undefined until the saved state is loaded.
   */
  #networks: ContainerNetworks | undefined;
  #discovery: ContainerDiscovery | undefined;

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

  /**
   * Network driver that serves the engine's requests. Undefined until the saved state is loaded.
   */
  get driver(): NetworkDriver | undefined {
    return this.#networks?.driver;
  }

  /** Ids of this node's address leases. Undefined while the leases are unknown. */
  get leases(): readonly string[] | undefined {
    return this.#networks?.leases.ids;
  }

  /**
   * Discovered containers to report to the manager. Undefined until the engine has listed its
   * containers.
   */
  get labelReports(): readonly DiscoveredContainer[] | undefined {
    return this.#discovery?.reports;
  }

  /** Status of every discovered container, for operators. */
  get labelled(): readonly DiscoveredStatus[] {
    return this.#discovery?.status ?? [];
  }

  /**
   * Adds the engine's runtime, version, plugins and labels to a node description, while the engine
   * is reachable.
   */
  describe(node: NodeDescription): NodeDescription {
    return this.#facts.describe(node);
  }

  /**
   * Loads the state that the previous agent saved.
   *
   * @throws {Error} if a file is damaged
   */
  async loadSaved(): Promise<void> {
    const { known, transport, requests, tasks, names, ...deps } = this.#deps;
    const { log, clock, random, engine, ports, view, events, signal } = deps;
    const { stateDir, runDir } = this.#options;
    const mtuBytes = (network: NetworkAssignment) => transport.mtuBytesOn(network);
    const networks = await ContainerNetworks.loadSaved(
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
    this.#discovery = new ContainerDiscovery(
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

  /** Reopens those endpoints of the previous agent that are reachable without the engine. */
  async restore(): Promise<void> {
    await Promise.all([this.#networks?.restore(), this.#discovery?.restore()]);
  }

  /** Starts watching the engine's events. */
  start(): void {
    this.#networks?.start();
    this.#discovery?.start();
  }

  /** Updates container networks and discovered containers after the assignments change. */
  assignmentsChanged(): void {
    this.#networks?.networksChanged();
    this.#discovery?.changed();
  }

  /** Updates the address leases. Called when a manager becomes reachable. */
  managerAnswers(): void {
    this.#networks?.managerAnswers();
  }

  /** Records the manager's reasons for rejecting discovered containers. */
  labelsRefused(refusals: readonly LabelRefusal[]): void {
    this.#discovery?.refused(refusals);
  }

  /**
   * Resolves once the engine has been unreachable for so long that a leaving node stops waiting for
   * it.
   */
  async whenLost(): Promise<void> {
    await this.docker.isAwayFor(LEAVE_TIMEOUT_MS);
  }

  /**
   * Removes the overlay interfaces of all containers other than tasks. Called when this host leaves
   * its cluster.
   */
  async remove(): Promise<void> {
    await this.#discovery?.remove();
    await this.#networks?.remove();
  }

  /** Stops watching the engine. Containers keep running for the next agent. */
  async close(): Promise<void> {
    await this.#discovery?.close();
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
            invariant(this.#networks !== undefined, 'networks are loaded before tasks');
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

/** Version, plugins and labels of this node's engine, tracked while the engine is reachable. */
export class EngineFacts {
  readonly #onChanged: () => void;
  readonly #unfollow: () => Promise<void>;
  #info: EngineInfo | undefined;

  /**
   * @param deps.onChanged - Called when the result of {@link EngineFacts.describe} changes.
   * @param deps.onConnected - Called each time the agent connects or reconnects to the engine. Must
   *   not reject.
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
   * Adds the engine's runtime, version, plugins and labels to a node description, while the engine
   * is reachable. The node's own labels override the engine's.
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

  /** Stops watching the engine. */
  async close(): Promise<void> {
    await this.#unfollow();
  }

  #set(info: EngineInfo | undefined): void {
    if (JSON.stringify(info) === JSON.stringify(this.#info)) return;
    this.#info = info;
    this.#onChanged();
  }
}
