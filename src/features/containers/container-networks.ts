import type { Log, Random } from '../../core/capabilities.ts';
import { AddressPools } from '../../docker/address-pools.ts';
import type { ExpectedEndpoint } from '../../docker/driver-deps.ts';
import { type DriverRecords, driverRecordsSchema } from '../../docker/driver-records.ts';
import { DriverState } from '../../docker/driver-state.ts';
import { EngineFollower } from '../../docker/engine-follower.ts';
import { EngineNames } from '../../docker/engine-names.ts';
import { NetworkDriver } from '../../docker/network-driver.ts';
import { NetworkResolver } from '../../docker/network-resolver.ts';
import { enginePid, pathInEngine } from '../../io/docker/engine-process.ts';
import { canHaveIpv6 } from '../../io/linux/netns.ts';
import { SavedValue } from '../../io/versioned-file.ts';
import type { HostEngine } from '../../node/common/shared-deps.ts';
import type { EndpointState } from '../../node/gossip/announcements.ts';
import type { Names } from '../../node/names/names.ts';
import type { AddressLeases } from '../../node/session/address-leases.ts';
import type { EndpointPorts } from '../../node/tasks/endpoint-ports.ts';
import type { NetworkAssignment, NetworkRequest } from '../../protocol/session-protocol.ts';
import { ContainerEndpoints } from './container-endpoints.ts';
import { ContainerResolvers } from './container-resolvers.ts';
import { EngineTaskNetworks, type TaskNetworks } from './container-tasks.ts';

export interface ContainerNetworksDeps {
  readonly log: Log;
  readonly random: Random;
  readonly engine: HostEngine;
  readonly ports: EndpointPorts;
  readonly networks: () => readonly NetworkAssignment[];
  readonly leases: AddressLeases;
  /** Looks up or creates a network, and waits until this node can use the network. */
  readonly network: (request: NetworkRequest) => Promise<NetworkAssignment>;
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /** Returns the endpoint of the local task to which an address is assigned, if any. */
  readonly expected: (networkId: string, address: string) => ExpectedEndpoint | undefined;
  readonly taskState: (taskId: string) => EndpointState;
  /** Undefined if this node serves no DNS. */
  readonly names: Pick<Names, 'setEngineResolver'> | undefined;
}

/** Docker networks that represent cluster networks, with their driver and their containers. */
export class ContainerNetworks {
  /** Docker's embedded DNS servers in the containers attached to cluster networks. */
  readonly resolvers: ContainerResolvers;
  readonly #deps: ContainerNetworksDeps;
  readonly #file: SavedValue<DriverRecords>;
  readonly #leases: AddressLeases;
  readonly #endpoints: ContainerEndpoints;
  readonly #state: DriverState;
  readonly #resolver: NetworkResolver;
  readonly #driver: NetworkDriver;
  readonly #forTasks: EngineTaskNetworks;
  readonly #follower: EngineFollower;
  readonly #engineNames: EngineNames;
  #unfollow = async (): Promise<void> => {};

  private constructor(deps: ContainerNetworksDeps, stateDir: string, records: DriverRecords) {
    this.#deps = deps;
    const { log, random, engine, ports, expected } = deps;
    const find = (id: string) => deps.networks().find((network) => network.id === id);
    this.#leases = deps.leases;
    this.resolvers = this.#makeResolvers(records);
    this.#engineNames = new EngineNames({
      log,
      client: engine.client,
      wanted: () => this.resolvers.containers,
      changed: (names) => this.resolvers.setEngineNames(names),
    });
    this.#endpoints = new ContainerEndpoints({
      log,
      ports,
      mtuBytes: deps.mtuBytes,
      taskState: deps.taskState,
      enginePath: (path) => this.enginePath(path),
      resolvers: this.resolvers,
    });
    const driverState = new DriverState(records.networks, records.endpoints);
    const named = (name: string) =>
      deps.networks().find((network) => network.name === name && network.removed !== true);
    const pools = new AddressPools({ chance: () => random.next() }, records.pools);
    this.#file = new SavedValue(driverFileIn(stateDir), () => ({
      ...this.resolvers.records,
      pools: pools.records,
      networks: [...driverState.networks.values()],
      endpoints: [...driverState.endpoints.values()],
    }));
    const saved = this.#file;
    this.#resolver = new NetworkResolver({
      log,
      cluster: { find, named, request: deps.network },
      engineNetwork: (id) => engine.client.network(id),
      record: (id) => driverState.networks.get(id),
      save: async (record) => {
        driverState.networks.set(record.id, record);
        this.#leases.use(driverState.clusterIds());
        await saved.save();
      },
    });
    const parts = { log, driverState, pools, resolver: this.#resolver, saved };
    const both = { leases: this.#leases, ends: this.#endpoints };
    const canHave = (network: NetworkAssignment) => canHaveIpv6(deps.mtuBytes(network));
    this.#driver = new NetworkDriver({ ...parts, ...both, expected, canHaveIpv6: canHave });
    const { client } = engine;
    this.#follower = new EngineFollower({ ...parts, ...both, client, driver: this.#driver });
    this.#state = driverState;
    this.#forTasks = new EngineTaskNetworks({ log, client, driverState });
  }

  /** Loads the driver's saved state. Throws if a file is damaged. */
  static async loadSaved(
    deps: ContainerNetworksDeps,
    stateDir: string,
  ): Promise<ContainerNetworks> {
    const file = new SavedValue(driverFileIn(stateDir), () => undefined);
    const saved = await file.read();
    const records =
      saved === undefined
        ? { pools: [], networks: [], endpoints: [] }
        : driverRecordsSchema.parse(saved);
    return new ContainerNetworks(deps, stateDir, records);
  }

  get driver(): NetworkDriver {
    return this.#driver;
  }

  get leases(): AddressLeases {
    return this.#leases;
  }

  /** Local Docker networks to which this node's tasks attach. */
  get forTasks(): TaskNetworks {
    return this.#forTasks;
  }

  /** Returns the id of the cluster network that a Docker network represents, if any. */
  clusterNetworkOf(engineNetworkId: string): string | undefined {
    return this.#state.networks.get(engineNetworkId)?.clusterId;
  }

  /** Reopens the saved endpoints, except those whose TAPs cannot be reached yet. */
  async restore(): Promise<void> {
    const joined = [...this.#state.endpoints.values()].filter(
      (one) => one.sandboxKey !== undefined,
    );
    for (const endpoint of joined) {
      const network = this.#deps.networks().find(({ id }) => id === endpoint.clusterId);
      if (network === undefined) continue;
      try {
        await this.#endpoints.reopen(endpoint, network);
      } catch (error) {
        const fields = { endpoint: endpoint.id, error: String(error) };
        this.#deps.log.warn(fields, 'a container has no network');
      }
    }
  }

  start(): void {
    this.#leases.use(this.#state.clusterIds());
    const follower = this.#follower;
    const { watcher } = this.#deps.engine;
    const unfollow = watcher.follow({
      connected: () => follower.connected(),
      event: (event) => follower.event(event),
      disconnected: () => follower.disconnected(),
    });
    const names = this.#engineNames;
    const unfollowNames = watcher.follow({
      connected: async () => {
        this.resolvers.refresh();
        await names.connected();
      },
      event: (event) => names.event(event),
    });
    this.#unfollow = async () => {
      names.close();
      await Promise.all([unfollow(), unfollowNames()]);
    };
  }

  /** Stops watching Docker events. Containers keep their interfaces across an agent restart. */
  async close(): Promise<void> {
    await this.#unfollow();
    this.#endpoints.detach();
  }

  /** Removes all endpoints and the saved state. Containers lose their cluster networks. */
  async remove(): Promise<void> {
    await this.#unfollow();
    for (const endpoint of [...this.#state.endpoints.values()]) {
      await this.#driver.removeEndpoint(endpoint);
    }
    await this.#file.remove();
  }

  #makeResolvers({ apiVersion, engineNames }: DriverRecords): ContainerResolvers {
    const { names, engine, log } = this.#deps;
    return new ContainerResolvers(
      {
        names,
        apiVersion: () => engine.client.lastApiVersion,
        enginePath: (path) => this.enginePath(path),
        containersChanged: () => this.#engineNames.update(),
        save: () => {
          this.#file.save().catch((error: unknown) => {
            log.warn({ error: String(error) }, 'cannot save the names of containers');
          });
        },
      },
      { apiVersion, engineNames },
    );
  }

  /** Translates a path of the engine's mount namespace. Throws if the engine is unreachable. */
  enginePath(path: string): string {
    return pathInEngine(enginePid(this.#deps.engine.client.socketPath), path);
  }
}

function driverFileIn(stateDir: string): string {
  return `${stateDir}/docker-networks.json`;
}
