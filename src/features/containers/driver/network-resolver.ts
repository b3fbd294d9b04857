import type { Log } from '../../../core/capabilities.ts';
import { errorText } from '../../../core/coded-error.ts';
import type { EngineNetwork } from '../../../io/docker/engine-objects.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { NETWORK_OPTION } from './address-pools.ts';
import { type ClusterNetworks, DriverError } from './driver-deps.ts';
import type { EngineNetworkRecord } from './driver-records.ts';
import { conflictOf, networkRequest } from './requested-network.ts';

export interface NetworkResolverDeps {
  readonly log: Log;
  readonly cluster: ClusterNetworks;
  /** Inspects a Docker network. Returns undefined if Docker has no network with that ID. */
  readonly engineNetwork: (id: string) => Promise<EngineNetwork | undefined>;
  readonly record: (id: string) => EngineNetworkRecord | undefined;
  /** Saves the driver's state of a Docker network, once the cluster network behind it is known. */
  readonly save: (record: EngineNetworkRecord) => Promise<void>;
}

/** Finds the cluster network behind a Docker network, and has a manager create a missing one. */
export class NetworkResolver {
  readonly #deps: NetworkResolverDeps;
  /** Pending lookups by Docker network ID. BOUNDED by the number of Docker networks. */
  readonly #pending = new Map<string, Promise<NetworkAssignment>>();
  /** Last error of each Docker network, so that it is logged once. BOUNDED by their number. */
  readonly #refused = new Map<string, string>();

  constructor(deps: NetworkResolverDeps) {
    this.#deps = deps;
  }

  /**
   * Returns the cluster network behind a local Docker network.
   *
   * @throws {DriverError} if the cluster network is unavailable or conflicts with the Docker
   *   network's settings
   */
  resolve(id: string): Promise<NetworkAssignment> {
    const known = this.#known(id);
    if (known !== undefined) return Promise.resolve(known);
    const pending = this.#pending.get(id);
    if (pending !== undefined) return pending;
    const found = this.#find(id).finally(() => this.#pending.delete(id));
    this.#pending.set(id, found);
    return found;
  }

  /** Returns a cluster network by name, or undefined if it is missing or no manager responds. */
  async named(name: string): Promise<NetworkAssignment | undefined> {
    const { cluster, log } = this.#deps;
    const known = cluster.named(name);
    if (known !== undefined) return known;
    try {
      return await cluster.request({ name });
    } catch (error) {
      log.debug({ network: name, error: String(error) }, 'a network is not known yet');
      return undefined;
    }
  }

  /** Finds or creates a Docker network's cluster network. Logs a failure instead of throwing. */
  async settle(id: string): Promise<void> {
    await this.resolve(id).catch(() => undefined);
  }

  /** Discards the last error message of a deleted network. */
  forget(id: string): void {
    this.#refused.delete(id);
  }

  #known(id: string): NetworkAssignment | undefined {
    const clusterId = this.#deps.record(id)?.clusterId;
    const network = clusterId === undefined ? undefined : this.#deps.cluster.find(clusterId);
    return network?.removed === true ? undefined : network;
  }

  async #find(id: string): Promise<NetworkAssignment> {
    try {
      const network = await this.#findOrCreate(id);
      this.#refused.delete(id);
      return network;
    } catch (error) {
      const refusal = errorText(error);
      if (this.#refused.get(id) !== refusal) {
        this.#refused.set(id, refusal);
        const network = this.#deps.record(id)?.name ?? id;
        this.#deps.log.warn({ network, refusal }, 'a network of the engine cannot be used');
      }
      throw new DriverError(refusal, { cause: error });
    }
  }

  async #findOrCreate(id: string): Promise<NetworkAssignment> {
    const { cluster, save } = this.#deps;
    const record = this.#deps.record(id);
    if (record === undefined) {
      throw new DriverError(`this agent does not know the network ${id}: create it again`);
    }
    const name = record.name ?? (await this.#nameOf(id));
    if (record.clusterId !== undefined) {
      throw new DriverError(
        `network ${name} has been removed from the cluster: remove it on this host, too, with docker network rm, and create it again`,
      );
    }
    const network =
      cluster.named(name) ?? (await cluster.request(networkRequest(name, record.asked)));
    const refusal = conflictOf(record.asked, network);
    if (refusal !== undefined) throw new DriverError(refusal);
    const current = this.#deps.record(id);
    if (current !== undefined) await save({ ...current, name, clusterId: network.id });
    return network;
  }

  async #nameOf(id: string): Promise<string> {
    const network = await this.#deps.engineNetwork(id);
    if (network === undefined) {
      throw new DriverError(`the engine does not report the name of the network ${id}: try again`);
    }
    return nameOf(network);
  }
}

/** Returns the cluster network's name: the Docker network's, unless `weft.network` is set. */
export function nameOf({ name, options, ipam }: EngineNetwork): string {
  return options[NETWORK_OPTION] ?? ipam.options[NETWORK_OPTION] ?? name;
}
