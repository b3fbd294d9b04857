import type { Log } from '../core/capabilities.ts';
import type { EngineNetwork } from '../io/docker/engine-objects.ts';
import type { NetworkAssignment } from '../manager/protocol/session-protocol.ts';
import { NETWORK_OPTION } from './address-pools.ts';
import { type ClusterNetworks, DriverError } from './driver-deps.ts';
import type { EngineNetworkRecord } from './driver-records.ts';
import { conflictOf, networkRequest } from './requested-network.ts';

/** What {@link NetworkResolver} works with. */
export interface NetworkResolverDeps {
  readonly log: Log;
  readonly cluster: ClusterNetworks;
  /** Asks the engine about one of its networks; undefined if it has none of that id. */
  readonly engineNetwork: (id: string) => Promise<EngineNetwork | undefined>;
  readonly record: (id: string) => EngineNetworkRecord | undefined;
  /** Keeps what has been found out. */
  readonly save: (record: EngineNetworkRecord) => Promise<void>;
}

/** Finds the cluster's network behind a network of the engine, or has it made. */
export class NetworkResolver {
  readonly #deps: NetworkResolverDeps;
  /** Under way, by the engine's network. BOUNDED by the engine's networks. */
  readonly #pending = new Map<string, Promise<NetworkAssignment>>();
  /** The last refusal of each, which is logged once. BOUNDED by the engine's networks. */
  readonly #refused = new Map<string, string>();

  constructor(deps: NetworkResolverDeps) {
    this.#deps = deps;
  }

  /**
   * @throws {DriverError} with a sentence, if there is none, or it is not as the engine's network is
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

  /** The cluster's network of a name; undefined if there is none, or no manager answers who would know. */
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

  /** As {@link resolve}, where nobody waits for the answer: a refusal is logged. */
  async settle(id: string): Promise<void> {
    await this.resolve(id).catch(() => undefined);
  }

  /** Forgets what has been said of a network that is gone. */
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
      const network = await this.#ask(id);
      this.#refused.delete(id);
      return network;
    } catch (error) {
      const refusal = error instanceof Error ? error.message : String(error);
      if (this.#refused.get(id) !== refusal) {
        this.#refused.set(id, refusal);
        const network = this.#deps.record(id)?.name ?? id;
        this.#deps.log.warn({ network, refusal }, 'a network of the engine cannot be used');
      }
      throw new DriverError(refusal, { cause: error });
    }
  }

  async #ask(id: string): Promise<NetworkAssignment> {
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
      throw new DriverError(`the engine does not tell the name of the network ${id}: try again`);
    }
    return nameOf(network);
  }
}

/** The name of the cluster's network behind one of the engine: its own, unless an option says otherwise. */
export function nameOf({ name, options, ipam }: EngineNetwork): string {
  return options[NETWORK_OPTION] ?? ipam.options[NETWORK_OPTION] ?? name;
}
