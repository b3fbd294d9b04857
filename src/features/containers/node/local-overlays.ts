import type { Log } from '../../../core/capabilities.ts';
import { shortId } from '../../../core/phrases.ts';
import type { EngineClient } from '../../../io/docker/engine-client.ts';
import type { EngineNetwork } from '../../../io/docker/engine-objects.ts';
import { HttpError } from '../../../io/http/http-client.ts';
import { TASK_NETWORK_LABEL } from '../../../protocol/options/network-options.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import type { DriverState } from '../driver/driver-state.ts';
import { isOurDriver } from '../driver/engine-follower.ts';
import type { TaskNetworks } from './container-tasks.ts';

/** Network modes that every engine has. */
const MODES = /^(?:|default|bridge|host|none|container:.*)$/;

/** Engine network that stands for a cluster network on this host. */
export interface LocalOverlay {
  readonly engine: EngineNetwork;
  readonly cluster: NetworkAssignment;
  /** True if a user created the engine network under a name of its own. */
  readonly isAlias: boolean;
}

export interface LocalOverlaysDeps {
  readonly log: Log;
  readonly client: Pick<EngineClient, 'networks' | 'container'>;
  readonly driverState: Pick<DriverState, 'networks' | 'clusterIds'>;
  readonly forTasks: TaskNetworks;
  /** Returns the cluster's networks, or undefined before the first assignments. */
  readonly known: () => readonly NetworkAssignment[] | undefined;
  /** Asks a manager for an attachable network by name or ID. */
  readonly request: (reference: string) => Promise<NetworkAssignment>;
}

/** Cluster networks as this host's containers use them. */
export class LocalOverlays {
  readonly #deps: LocalOverlaysDeps;
  /** IDs of the removed networks at the last sweep. BOUNDED by the engine's networks. */
  #swept: ReadonlySet<string> = new Set();

  constructor(deps: LocalOverlaysDeps) {
    this.#deps = deps;
  }

  /** @throws {EngineError} if the engine is unreachable */
  async list(): Promise<readonly LocalOverlay[]> {
    const { client, driverState } = this.#deps;
    if (driverState.networks.size === 0) return [];
    return this.#overlaysAmong(await client.networks(isOurDriver));
  }

  /**
   * Returns the name of the engine network by which a container joins the cluster network with a
   * name or ID, and creates it if needed. Returns undefined if the reference is the engine's affair.
   *
   * @throws {HttpError} with status 403 if the network is not attachable
   */
  async attach(reference: string): Promise<string | undefined> {
    if (MODES.test(reference)) return undefined;
    const { client, forTasks } = this.#deps;
    // weft replaces the engine's own swarm, and so hides its networks.
    const networks = (await client.networks(() => true)).filter(({ scope }) => scope !== 'swarm');
    const own = networks.find((one) => isNamed(one, reference));
    const overlays = this.#overlaysAmong(networks);
    const overlay = overlays.find(({ engine }) => engine === own);
    if (own !== undefined && !isMadeByAgent(own)) return overlay?.engine.name;
    const known = overlay?.cluster ?? this.#live().find((one) => isNamed(one, reference));
    const network = known?.attachable === true ? known : await this.#request(reference, known);
    if (network === undefined) return undefined;
    return namesake(overlays, network)?.name ?? (await forTasks.ensure(network));
  }

  /** Returns the name of the engine network by which a container is on a cluster network, if any. */
  async joined(reference: string, container: string): Promise<string | undefined> {
    const overlays = (await this.list()).filter(({ cluster }) => isNamed(cluster, reference));
    if (overlays.length === 0) return undefined;
    const { endpoints = [] } = (await this.#deps.client.container(container)) ?? {};
    const names = endpoints.map(({ networkName }) => networkName);
    if (names.includes(reference)) return reference;
    const joined = overlays.find(({ engine }) => names.includes(engine.name)) ?? overlays[0];
    return joined?.engine.name;
  }

  /**
   * Releases a network after its last task. An attachable one stays until {@link sweep}, because a
   * stopped container could not start without it, unless containers use a network of the user.
   */
  async release(networkId: string): Promise<void> {
    const network = this.#live().find(({ id }) => id === networkId);
    if (network?.attachable === true && namesake(await this.list(), network) === undefined) return;
    await this.#deps.forTasks.release(networkId);
  }

  /** Removes the agent's engine networks whose cluster networks are gone. Never rejects. */
  async sweep(live = this.#deps.known()): Promise<void> {
    if (live === undefined) return;
    const { driverState, forTasks, log } = this.#deps;
    const gone = new Set(driverState.clusterIds());
    for (const { id, removed } of live) if (removed !== true) gone.delete(id);
    const news = [...gone].filter((id) => !this.#swept.has(id));
    this.#swept = gone;
    try {
      for (const id of news) await forTasks.release(id);
    } catch (error) {
      this.#swept = new Set();
      log.info({ error: String(error) }, 'cannot remove the engine networks of removed networks');
    }
  }

  /** Asks a manager, because a client may have created or changed the network a moment ago. */
  async #request(
    reference: string,
    known: NetworkAssignment | undefined,
  ): Promise<NetworkAssignment | undefined> {
    try {
      return await this.#deps.request(known?.name ?? reference);
    } catch (error) {
      // The engine reports a network that is missing, or that no manager can confirm.
      if (!(error instanceof HttpError) || statusOf(error) === 403) throw error;
      return undefined;
    }
  }

  #live(): readonly NetworkAssignment[] {
    return this.#deps.known()?.filter(({ removed }) => removed !== true) ?? [];
  }

  #overlaysAmong(networks: readonly EngineNetwork[]): LocalOverlay[] {
    const live = new Map(this.#live().map((one) => [one.id, one]));
    return networks.flatMap((engine) => {
      const cluster = live.get(this.#deps.driverState.networks.get(engine.id)?.clusterId ?? '');
      if (cluster === undefined) return [];
      return { engine, cluster, isAlias: engine.name !== cluster.name && !isMadeByAgent(engine) };
    });
  }
}

/** Checks whether `reference` is a network's name, or its ID in at least the short form. */
export function isNamed(
  { id, name }: { readonly id: string; readonly name: string },
  reference: string,
): boolean {
  return name === reference || (id.startsWith(reference) && reference.startsWith(shortId(id)));
}

/** Returns the HTTP status for a failure of {@link LocalOverlays}. */
export function statusOf(error: unknown): number {
  return error instanceof HttpError && error.detail.code === 'STATUS' ? error.detail.status : 500;
}

/** Finds the engine network that a user has created with the name of `network`. */
function namesake(
  overlays: readonly LocalOverlay[],
  network: NetworkAssignment,
): EngineNetwork | undefined {
  return overlays.find(
    ({ engine, cluster, isAlias }) =>
      cluster.id === network.id && !isAlias && !isMadeByAgent(engine),
  )?.engine;
}

function isMadeByAgent({ labels }: EngineNetwork): boolean {
  return labels[TASK_NETWORK_LABEL] !== undefined;
}
