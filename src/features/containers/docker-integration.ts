import type { Clock, Log, Random } from '../../core/capabilities.ts';
import { invariant } from '../../core/invariant.ts';
import type { NetworkDriver } from '../../docker/network-driver.ts';
import type { EngineInfo } from '../../io/docker/engine-objects.ts';
import type { HostEngine } from '../../node/common/shared-deps.ts';
import type { AssignmentCache } from '../../node/files/assignment-cache.ts';
import type { Identity } from '../../node/files/identity.ts';
import type { EndpointIndex } from '../../node/gossip/endpoint-index.ts';
import type { Names } from '../../node/names/names.ts';
import type { AddressLeases } from '../../node/session/address-leases.ts';
import type { NetworkLookups } from '../../node/session/network-lookups.ts';
import type { EndpointPorts } from '../../node/tasks/endpoint-ports.ts';
import type { NodeTasks } from '../../node/tasks/node-tasks.ts';
import type { UnderlayTransport } from '../../node/underlay/underlay.ts';
import type {
  DiscoveredContainer,
  LabelRefusal,
  NetworkAssignment,
  NodeDescription,
} from '../../protocol/session-protocol.ts';
import type { DockerRuntime } from '../../runtime/docker-runtime.ts';
import { ContainerDiscovery } from './container-discovery.ts';
import { ContainerNetworks } from './container-networks.ts';
import { dockerRuntime } from './container-tasks.ts';
import { DeviceWatch } from './device-watch.ts';
import type { DiscoveredStatus } from './discovered-endpoints.ts';

/** Callbacks from {@link DockerIntegration} to its node. */
export interface DockerIntegrationEvents {
  /** Called each time the agent connects or reconnects to the engine. Must not reject. */
  readonly connected: () => Promise<void>;
  /** Called when the Docker Engine's reachability, version, plugins or labels change. */
  readonly described: () => void;
  /** Called when the manager needs a new report of the containers that join services by label. */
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
  readonly leases: AddressLeases;
  readonly networkLookups: Pick<NetworkLookups, 'request'>;
  /**
   * Returns this node's tasks. This is a function because `NodeTasks` is constructed after
   * {@link DockerIntegration}.
   */
  readonly tasks: () => Pick<NodeTasks, 'content' | 'expected' | 'isRunning'>;
  /**
   * DNS server that listens on the networks' gateway addresses. Undefined if this node serves no
   * DNS.
   */
  readonly names: Pick<Names, 'setEngineResolver'> | undefined;
  readonly events: DockerIntegrationEvents;
  /** Signal that aborts when the node shuts down. */
  readonly signal: AbortSignal;
}

export interface DockerIntegrationOptions {
  readonly identity: Identity;
  /** Directory for state that survives a reboot. */
  readonly stateDir: string;
  /** Directory on a tmpfs for state that survives an agent restart but not a reboot. */
  readonly runDir: string;
}

/**
 * Timeout for the Docker Engine to become reachable, so that a node leaving the cluster can stop
 * its containers.
 */
const LEAVE_TIMEOUT_MS = 30_000;

/**
 * Integration of a node with its host's Docker Engine, which may be unreachable at any time. Runs
 * container tasks, serves the network driver, discovers containers by label, and reports the
 * engine's version and plugins.
 */
export class DockerIntegration {
  /** Runtime for this node's container tasks. */
  readonly docker: DockerRuntime;
  readonly #deps: DockerIntegrationDeps;
  readonly #options: DockerIntegrationOptions;
  readonly #facts: EngineFacts;
  readonly #devices: DeviceWatch;
  /**
   * Local Docker networks that represent cluster networks. Like `#discovery`, this field is
   * undefined until the agent has loaded the network driver's saved state.
   */
  #networks: ContainerNetworks | undefined;
  #discovery: ContainerDiscovery | undefined;

  constructor(deps: DockerIntegrationDeps, options: DockerIntegrationOptions) {
    const { engine, events } = deps;
    this.#deps = deps;
    this.#options = options;
    this.docker = this.#makeDocker();
    const services = () => deps.known.services;
    this.#devices = new DeviceWatch({
      log: deps.log,
      engine,
      services,
      onChanged: events.described,
    });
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

  /**
   * Containers that join services by label, as reported to the manager. Until Docker has listed
   * its containers, the previous agent's report applies. Undefined if that report is unknown.
   */
  get labelReports(): readonly DiscoveredContainer[] | undefined {
    return this.#discovery?.reports;
  }

  /** Status of every container that joins a service by label, for display to operators. */
  get labelled(): readonly DiscoveredStatus[] {
    return this.#discovery?.status ?? [];
  }

  /** Returns the procfs directory of a container that joins a service by label. */
  processDirectory(id: string): string | undefined {
    return this.#discovery?.processDirectory(id);
  }

  /**
   * Adds the engine's runtime, version, plugins and labels to a node description, while the engine
   * is reachable.
   */
  describe(node: NodeDescription): NodeDescription {
    return this.#devices.describe(this.#facts.describe(node));
  }

  /**
   * Loads the network driver's state that the agent saved before its restart.
   *
   * @throws {Error} if a file is damaged
   */
  async loadSaved(): Promise<void> {
    const { known, transport, leases, networkLookups, tasks, names, ...deps } = this.#deps;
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
        leases,
        network: (request) => networkLookups.request(request),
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

  /** Reopens container endpoints after an agent restart, without waiting for the Docker Engine. */
  async restore(): Promise<void> {
    await Promise.all([this.#networks?.restore(), this.#discovery?.restore()]);
  }

  /** Starts watching the engine's events. */
  start(): void {
    this.#devices.update();
    this.#networks?.start();
    this.#discovery?.start();
  }

  /**
   * Updates the containers' networks and service memberships after the leader sends new
   * assignments.
   */
  assignmentsChanged(): void {
    this.#devices.update();
    this.#discovery?.changed();
  }

  /** Records the manager's reasons for rejecting the `weft.*` labels of containers. */
  labelsRefused(refusals: readonly LabelRefusal[]): void {
    this.#discovery?.refused(refusals);
  }

  /**
   * Resolves once the Docker Engine has been unreachable for `LEAVE_TIMEOUT_MS`. A node that is
   * leaving the cluster then stops waiting for the engine.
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

  /** Stops watching the Docker Engine. Containers keep running across an agent restart. */
  async close(): Promise<void> {
    this.#devices.close();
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
