import { enginePid, pathInEngine } from '../../../io/docker/engine-process.ts';
import { canHaveIpv6 } from '../../../io/linux/netns.ts';
import { SavedValue } from '../../../io/versioned-file.ts';
import type { HostEngine } from '../../../node/common/shared-deps.ts';
import type { Node } from '../../../node/node.ts';
import { firstStateOf } from '../../../node/tasks/attachments.ts';
import { AddressPools } from '../driver/address-pools.ts';
import { type DriverRecords, driverRecordsSchema } from '../driver/driver-records.ts';
import { DriverState } from '../driver/driver-state.ts';
import { EngineFollower } from '../driver/engine-follower.ts';
import { EngineNames } from '../driver/engine-names.ts';
import { NetworkDriver } from '../driver/network-driver.ts';
import { NetworkResolver } from '../driver/network-resolver.ts';
import { ContainerEndpoints } from './container-endpoints.ts';
import { ContainerResolvers } from './container-resolvers.ts';
import { EngineTaskNetworks, type TaskNetworks } from './container-tasks.ts';
import { LocalOverlays } from './local-overlays.ts';

/** Docker networks that represent cluster networks, with their driver and their containers. */
export class ContainerNetworks {
  /** Docker's embedded DNS servers in the containers attached to cluster networks. */
  readonly resolvers: ContainerResolvers;
  readonly driver: NetworkDriver;
  readonly resolver: NetworkResolver;
  readonly forTasks: TaskNetworks;
  readonly overlays: LocalOverlays;
  readonly #node: Node;
  readonly #engine: HostEngine;
  readonly #file: SavedValue<DriverRecords>;
  readonly #endpoints: ContainerEndpoints;
  readonly #state: DriverState;
  readonly #follower: EngineFollower;
  readonly #engineNames: EngineNames;
  #unfollow = async (): Promise<void> => {};

  private constructor(node: Node, engine: HostEngine, records: DriverRecords) {
    const { known, ports, tasks, transport } = node;
    const { leases, networkLookups } = node.leader;
    const { log } = node.scope;
    this.#node = node;
    this.#engine = engine;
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
      mtuBytes: (network) => transport.mtuBytesOn(network),
      task: (taskId) => known.task(taskId),
      taskState: (taskId) => firstStateOf(known.task(taskId), tasks.isRunning(taskId)),
      enginePath: (path) => this.enginePath(path),
      resolvers: this.resolvers,
    });
    const driverState = new DriverState(records.networks, records.endpoints);
    const named = (name: string) =>
      known.networks.find((network) => network.name === name && network.removed !== true);
    const pools = new AddressPools({ chance: () => node.deps.random.next() }, records.pools);
    this.#file = new SavedValue(driverFileOf(node), () => ({
      ...this.resolvers.records,
      pools: pools.records,
      networks: [...driverState.networks.values()],
      endpoints: [...driverState.endpoints.values()],
    }));
    const saved = this.#file;
    const resolver = new NetworkResolver({
      log,
      cluster: {
        find: (id) => known.network(id),
        named,
        request: (one) => networkLookups.request(one),
      },
      engineNetwork: (id) => engine.client.network(id),
      record: (id) => driverState.networks.get(id),
      save: async (record) => {
        driverState.networks.set(record.id, record);
        leases.use(driverState.clusterIds());
        await saved.save();
      },
    });
    this.resolver = resolver;
    const parts = { log, driverState, pools, resolver, saved, leases, ends: this.#endpoints };
    this.driver = new NetworkDriver({
      ...parts,
      expected: (networkId, address) => tasks.expected(networkId, address),
      canHaveIpv6: (network) => canHaveIpv6(transport.mtuBytesOn(network)),
    });
    const { client } = engine;
    this.#follower = new EngineFollower({ ...parts, client, driver: this.driver });
    this.#state = driverState;
    this.forTasks = new EngineTaskNetworks({ log, client, driverState });
    this.overlays = this.#makeOverlays();
  }

  /** Loads the driver's saved state. Throws if a file is damaged. */
  static async loadSaved(node: Node, engine: HostEngine): Promise<ContainerNetworks> {
    const file = new SavedValue(driverFileOf(node), () => undefined);
    const advice =
      'drain this node, delete the file and start the agent. Then create the Docker networks with the driver weft again, and reconnect their containers';
    const saved = await file.readAs({ schema: driverRecordsSchema, advice });
    const records = saved ?? { pools: [], networks: [], endpoints: [] };
    return new ContainerNetworks(node, engine, records);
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
      const network = this.#node.known.networks.find(({ id }) => id === endpoint.clusterId);
      if (network === undefined) continue;
      try {
        await this.#endpoints.reopen(endpoint, network);
      } catch (error) {
        const fields = { endpoint: endpoint.id, error: String(error) };
        this.#node.scope.log.warn(fields, 'a container has no network');
      }
    }
  }

  start(): void {
    this.#node.leader.leases.use(this.#state.clusterIds());
    const follower = this.#follower;
    const { watcher } = this.#engine;
    const unfollow = watcher.follow({
      connected: async () => {
        await follower.connected();
        await this.overlays.sweep();
      },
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
      await this.driver.removeEndpoint(endpoint);
    }
    await this.#file.remove();
  }

  #makeOverlays(): LocalOverlays {
    const { known, leader, scope } = this.#node;
    return new LocalOverlays({
      log: scope.log,
      client: this.#engine.client,
      driverState: this.#state,
      forTasks: this.forTasks,
      known: () => known.current && known.networks,
      request: (name) => leader.networkLookups.request({ name }),
    });
  }

  #makeResolvers({ apiVersion, engineNames }: DriverRecords): ContainerResolvers {
    const { names, scope, known } = this.#node;
    return new ContainerResolvers(
      {
        names,
        isGateway: (address) =>
          known.networks.some(({ gateway, gateway6 }) => [gateway, gateway6].includes(address)),
        apiVersion: () => this.#engine.client.lastApiVersion,
        enginePath: (path) => this.enginePath(path),
        containersChanged: () => this.#engineNames.update(),
        save: () => {
          this.#file.save().catch((error: unknown) => {
            scope.log.warn({ error: String(error) }, 'cannot save the names of containers');
          });
        },
      },
      { apiVersion, engineNames },
    );
  }

  /** Translates a path of the engine's mount namespace. Throws if the engine is unreachable. */
  enginePath(path: string): string {
    return pathInEngine(enginePid(this.#engine.client.socketPath), path);
  }
}

function driverFileOf({ options }: Node): string {
  return `${options.stateDir}/docker-networks.json`;
}
