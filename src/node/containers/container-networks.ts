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
import type {
  AddressRequest,
  AddressResponse,
  NetworkAssignment,
  NetworkRequest,
} from '../../manager/protocol/session-protocol.ts';
import type { HostEngine } from '../common/shared-deps.ts';
import type { Names } from '../names/names.ts';
import { AddressLeases } from '../session/address-leases.ts';
import type { EndpointState } from '../tables/announcements.ts';
import type { EndpointPorts } from '../tasks/endpoint-ports.ts';
import { ContainerEndpoints } from './container-endpoints.ts';
import { ContainerResolvers } from './container-resolvers.ts';
import { EngineTaskNetworks, type TaskNetworks } from './container-tasks.ts';

/** What {@link ContainerNetworks} works with. */
export interface ContainerNetworksDeps {
  readonly log: Log;
  readonly random: Random;
  readonly engine: HostEngine;
  readonly ports: EndpointPorts;
  /** Networks as the managers said last. */
  readonly networks: () => readonly NetworkAssignment[];
  /** Returns the id of the cluster's last recovery; undefined if there was none. */
  readonly recoveryId: () => string | undefined;
  /** Asks managers. */
  readonly addresses: (request: AddressRequest) => Promise<AddressResponse>;
  readonly network: (request: NetworkRequest) => Promise<NetworkAssignment>;
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /** The task of this node that is to have an address. */
  readonly expected: (networkId: string, address: string) => ExpectedEndpoint | undefined;
  readonly taskState: (taskId: string) => EndpointState;
  /** The DNS server on the gateways of networks; undefined if there is none. */
  readonly names: Pick<Names, 'setEngineResolver'> | undefined;
}

/** How long this node may take to hear of a network that a manager has made for it. */
const HEAR_MS_MAX = 10_000;

/**
 * Networks of this host's engine that stand for networks of the cluster, with the containers on them: what the
 * engine asks of its driver, what it tells, and what an earlier agent has left.
 */
export class ContainerNetworks {
  /** Docker's embedded DNS servers in containers on networks of the cluster. */
  readonly resolvers: ContainerResolvers;
  readonly #deps: ContainerNetworksDeps;
  readonly #file: SavedValue<DriverRecords>;
  readonly #leases: AddressLeases;
  readonly #ends: ContainerEndpoints;
  readonly #book: DriverState;
  readonly #resolver: NetworkResolver;
  readonly #driver: NetworkDriver;
  readonly #forTasks: EngineTaskNetworks;
  readonly #follower: EngineFollower;
  readonly #engineNames: EngineNames;
  #unfollow = async (): Promise<void> => {};
  /** Who waits to hear of a network. BOUNDED by requests of the engine. */
  readonly #hearing = new Set<() => void>();

  private constructor(deps: ContainerNetworksDeps, stateDir: string, records: DriverRecords) {
    this.#deps = deps;
    const { log, random, engine, ports, expected } = deps;
    const find = (id: string) => deps.networks().find((network) => network.id === id);
    this.#leases = new AddressLeases({
      log,
      random,
      file: leasesFileIn(stateDir),
      request: deps.addresses,
      network: find,
      recoveryId: deps.recoveryId,
    });
    this.resolvers = this.#makeResolvers(records);
    this.#engineNames = new EngineNames({
      log,
      client: engine.client,
      wanted: () => this.resolvers.containers,
      changed: (names) => this.resolvers.setEngineNames(names),
    });
    this.#ends = new ContainerEndpoints({
      log,
      ports,
      mtuBytes: deps.mtuBytes,
      taskState: deps.taskState,
      enginePath: (path) => this.enginePath(path),
      resolvers: this.resolvers,
    });
    const book = new DriverState(records.networks, records.endpoints);
    const named = (name: string) =>
      deps.networks().find((network) => network.name === name && network.removed !== true);
    const pools = new AddressPools({ chance: () => random.next() }, records.pools);
    this.#file = new SavedValue(driverFileIn(stateDir), () => ({
      ...this.resolvers.records,
      pools: pools.records,
      networks: [...book.networks.values()],
      endpoints: [...book.endpoints.values()],
    }));
    const saved = this.#file;
    this.#resolver = new NetworkResolver({
      log,
      cluster: { find, named, request: (request) => this.#request(request) },
      engineNetwork: (id) => engine.client.network(id),
      record: (id) => book.networks.get(id),
      save: async (record) => {
        book.networks.set(record.id, record);
        this.#leases.use(book.clusterIds());
        await saved.save();
      },
    });
    const parts = { log, book, pools, resolver: this.#resolver, saved };
    const both = { leases: this.#leases, ends: this.#ends };
    const canHave = (network: NetworkAssignment) => canHaveIpv6(deps.mtuBytes(network));
    this.#driver = new NetworkDriver({ ...parts, ...both, expected, canHaveIpv6: canHave });
    const { client } = engine;
    this.#follower = new EngineFollower({ ...parts, ...both, client, driver: this.#driver });
    this.#book = book;
    this.#forTasks = new EngineTaskNetworks({ log, client, book });
  }

  /** Reads what an earlier agent has left. @throws {Error} if a file is damaged */
  static async recall(deps: ContainerNetworksDeps, stateDir: string): Promise<ContainerNetworks> {
    const file = new SavedValue(driverFileIn(stateDir), () => undefined);
    const saved = await file.read();
    const records =
      saved === undefined
        ? { pools: [], networks: [], endpoints: [] }
        : driverRecordsSchema.parse(saved);
    const networks = new ContainerNetworks(deps, stateDir, records);
    await networks.#leases.recall();
    return networks;
  }

  /** What the engine's requests are answered by. */
  get driver(): NetworkDriver {
    return this.#driver;
  }

  /** Ids of the addresses that this node has leased. */
  get leases(): AddressLeases {
    return this.#leases;
  }

  /** Those of the engine that tasks of this node are on. */
  get forTasks(): TaskNetworks {
    return this.#forTasks;
  }

  /** Id of the cluster's network that one of the engine stands for; undefined if it stands for none. */
  clusterNetworkOf(engineNetworkId: string): string | undefined {
    return this.#book.networks.get(engineNetworkId)?.clusterId;
  }

  /** Serves the endpoints that an earlier agent served, as far as their TAPs can be reached without the engine. */
  async restore(): Promise<void> {
    const joined = [...this.#book.endpoints.values()].filter((one) => one.sandboxKey !== undefined);
    for (const endpoint of joined) {
      const network = this.#deps.networks().find(({ id }) => id === endpoint.clusterId);
      if (network === undefined) continue;
      try {
        await this.#ends.reopen(endpoint, network);
      } catch (error) {
        const fields = { endpoint: endpoint.id, error: String(error) };
        this.#deps.log.warn(fields, 'a container has no network');
      }
    }
  }

  /** Follows the engine from now on. */
  start(): void {
    this.#leases.use(this.#book.clusterIds());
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

  /** The managers have said something else of networks. */
  networksChanged(): void {
    for (const hear of this.#hearing) hear();
    void this.#leases.tend();
  }

  /** A manager answers. */
  managerAnswers(): void {
    void this.#leases.tend();
  }

  /** Lets go of everything: containers go on, for the next agent. */
  async close(): Promise<void> {
    await this.#unfollow();
    await this.#leases.close();
    this.#ends.letGo();
  }

  /** Forgets everything: this host is in no cluster any more. Containers lose these networks. */
  async remove(): Promise<void> {
    await this.#unfollow();
    for (const endpoint of [...this.#book.endpoints.values()]) {
      await this.#driver.removeEndpoint(endpoint);
    }
    await this.#leases.remove();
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

  async #request(request: NetworkRequest): Promise<NetworkAssignment> {
    const { id } = await this.#deps.network(request);
    return await this.#heardOf(id);
  }

  /** A network is of no use before the packet threads know it. */
  #heardOf(id: string): Promise<NetworkAssignment> {
    return new Promise((resolve, reject) => {
      const hear = (): void => {
        const network = this.#deps.networks().find((one) => one.id === id);
        if (network === undefined) return;
        end();
        resolve(network);
      };
      const timer = setTimeout(() => {
        end();
        reject(new Error('the manager has made the network, and does not tell of it: try again'));
      }, HEAR_MS_MAX);
      const end = (): void => {
        clearTimeout(timer);
        this.#hearing.delete(hear);
      };
      this.#hearing.add(hear);
      hear();
    });
  }

  /** A path of the engine as one of this process. @throws {EngineError} if the engine is away */
  enginePath(path: string): string {
    return pathInEngine(enginePid(this.#deps.engine.client.socketPath), path);
  }
}

function driverFileIn(stateDir: string): string {
  return `${stateDir}/docker-networks.json`;
}

function leasesFileIn(stateDir: string): string {
  return `${stateDir}/address-leases.json`;
}
