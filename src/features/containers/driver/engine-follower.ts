import type { Log } from '../../../core/capabilities.ts';
import { shortId } from '../../../core/phrases.ts';
import type { EngineClient } from '../../../io/docker/engine-client.ts';
import type {
  EngineContainer,
  EngineEvent,
  NetworkEndpoint,
} from '../../../io/docker/engine-objects.ts';
import type { EngineListener } from '../../../io/docker/engine-watcher.ts';
import type { SavedValue } from '../../../io/versioned-file.ts';
import type { AddressPools } from './address-pools.ts';
import { readContainerLabels } from './container-labels.ts';
import type { EndpointDevices, Leases } from './driver-deps.ts';
import type { EngineEndpointRecord, OwnerRecord } from './driver-records.ts';
import type { DriverState } from './driver-state.ts';
import type { NetworkDriver } from './network-driver.ts';
import { type NetworkResolver, nameOf } from './network-resolver.ts';

export interface EngineFollowerDeps {
  readonly log: Log;
  readonly client: Pick<EngineClient, 'networks' | 'network' | 'container'>;
  readonly driverState: DriverState;
  readonly pools: AddressPools;
  readonly resolver: NetworkResolver;
  readonly driver: Pick<NetworkDriver, 'removeEndpoint' | 'isGiven' | 'engineGone'>;
  readonly leases: Leases & {
    /** Records the name of the container that uses a leased IP address. */
    name(networkId: string, address: string, container: string): void;
  };
  readonly ends: EndpointDevices;
  readonly saved: Pick<SavedValue<unknown>, 'save'>;
}

/** Name of weft's network driver in Docker. */
export const DRIVER_NAME = 'weft';

/** Checks whether a driver name is weft's. A managed plugin has a tag (`weft:TAG`). */
export function isOurDriver(name: string): boolean {
  return name === DRIVER_NAME || name.startsWith(`${DRIVER_NAME}:`);
}

/**
 * Listener that keeps the network driver's state consistent with the Docker Engine. Tracks the
 * container and the DNS names of each endpoint. After each reconnect, removes the leftovers of
 * deleted networks and containers.
 */
export class EngineFollower implements EngineListener {
  readonly #deps: EngineFollowerDeps;
  /** Running inspections by container: true if one must be repeated. BOUNDED by the containers. */
  readonly #inspecting = new Map<string, boolean>();

  constructor(deps: EngineFollowerDeps) {
    this.#deps = deps;
  }

  disconnected(): void {
    this.#deps.driverState.forgetFresh();
    this.#deps.driver.engineGone();
  }

  async connected(): Promise<void> {
    const { client, driverState, pools, leases, saved, driver } = this.#deps;
    const known = [...driverState.networks.keys()];
    const networks = await client.networks(isOurDriver);
    const ids = new Set(networks.map(({ id }) => id));
    for (const id of known) if (!ids.has(id)) await this.#forgetNetwork(id);
    for (const { id } of networks) await this.#reconcileNetwork(id);
    pools.keepOnly(new Set(driverState.networks.keys()));
    await this.#sweepDevices();
    leases.use(driverState.clusterIds());
    await leases.keepOnly(
      (networkId, address) =>
        driverState.isUsed(networkId, address) || driver.isGiven(networkId, address),
    );
    await saved.save();
  }

  async event({ type, action, id, attributes }: EngineEvent): Promise<void> {
    const { driverState, resolver } = this.#deps;
    if (type === 'network') {
      if (!isOurDriver(attributes.type ?? '')) return;
      if (action === 'create') await resolver.settle(id);
      if (action === 'connect') await this.#connected(id, attributes.container);
      return;
    }
    const isOurs = [...driverState.endpoints.values()].some(({ owner }) => owner?.id === id);
    if (isOurs && (action === 'rename' || action === 'start')) this.#inspect(id);
  }

  async #forgetNetwork(id: string): Promise<void> {
    const { driverState, driver, resolver } = this.#deps;
    for (const endpoint of driverState.endpointsOf(id)) await driver.removeEndpoint(endpoint);
    driverState.networks.delete(id);
    resolver.forget(id);
  }

  /**
   * Reconciles the driver's endpoints on one network with the Docker Engine. Removes stale
   * endpoints, and reopens the interfaces of endpoints that are not attached to the data plane.
   */
  async #reconcileNetwork(id: string): Promise<void> {
    const { client, driverState, driver, resolver, log } = this.#deps;
    const before = driverState.endpointsOf(id);
    const network = await client.network(id);
    if (network === undefined) return;
    if (!driverState.networks.has(id)) {
      const { internal, ipv6 } = network;
      const asked = { internal, ipv6, options: {} };
      driverState.networks.set(id, { id, name: nameOf(network), asked });
    }
    const found = new Map(network.endpoints.map((one) => [one.id, one]));
    for (const endpoint of before) {
      const reported = found.get(endpoint.id);
      if (reported === undefined && !driverState.isFresh(endpoint.id)) {
        log.info({ endpoint: endpoint.id, network: network.name }, 'removing a stale endpoint');
        await driver.removeEndpoint(endpoint);
      }
    }
    await resolver.settle(id);
    for (const endpoint of driverState.endpointsOf(id)) await this.#reopen(endpoint);
    for (const reported of network.endpoints) this.#setOwner(reported);
  }

  async #reopen(endpoint: EngineEndpointRecord): Promise<void> {
    const { ends, resolver, log } = this.#deps;
    if (endpoint.sandboxKey === undefined || ends.isOpen(endpoint.id)) return;
    try {
      const network = await resolver.resolve(endpoint.networkId);
      if (await ends.reopen(endpoint, network)) return;
      log.warn({ endpoint: endpoint.id }, 'the interface of a container was not found');
    } catch (error) {
      log.warn({ endpoint: endpoint.id, error: String(error) }, 'a container has no network');
    }
  }

  /** Removes interfaces in the host's namespace that belong to no endpoint. */
  async #sweepDevices(): Promise<void> {
    const { driverState, ends, log } = this.#deps;
    const devices = await ends.devices();
    const known = new Set([...driverState.endpoints.values()].map(({ device }) => device));
    for (const device of devices) {
      if (known.has(device)) continue;
      log.info({ device }, 'removing a stale interface');
      await ends.remove(device);
    }
  }

  /** Inspects a network after a `connect` event, which does not name the new endpoint. */
  async #connected(networkId: string, containerId: string | undefined): Promise<void> {
    const { client, driverState } = this.#deps;
    for (const one of (await client.network(networkId))?.endpoints ?? []) {
      const isOwned = driverState.endpoints.get(one.id)?.owner !== undefined;
      if (one.containerId === containerId || !isOwned) this.#setOwner(one);
    }
  }

  /** Records an endpoint's container, then inspects that for its host name and aliases. */
  #setOwner({ id, containerId, name }: NetworkEndpoint): void {
    const endpoint = this.#deps.driverState.endpoints.get(id);
    if (endpoint === undefined || containerId === undefined) return;
    if (!endpoint.isTask && endpoint.owner?.id !== containerId) {
      this.#describe(endpoint, { id: containerId, name, hostname: '', aliases: [] });
    }
    this.#inspect(containerId);
  }

  /** Inspects in the background, because the engine blocks until the container has started. */
  #inspect(containerId: string): void {
    const isPending = this.#inspecting.has(containerId);
    this.#inspecting.set(containerId, isPending);
    if (!isPending) void this.#inspectUntilCurrent(containerId);
  }

  async #inspectUntilCurrent(containerId: string): Promise<void> {
    try {
      do {
        this.#inspecting.set(containerId, false);
        const container = await this.#deps.client.container(containerId);
        if (container !== undefined) await this.#applyInspection(container);
      } while (this.#inspecting.get(containerId) === true);
    } catch (error) {
      const fields = { containerId, error: String(error) };
      this.#deps.log.debug(fields, 'cannot inspect a container');
    } finally {
      this.#inspecting.delete(containerId);
    }
  }

  async #applyInspection(container: EngineContainer): Promise<void> {
    const { driverState, ends, leases, saved } = this.#deps;
    for (const { endpointId, aliases } of container.endpoints) {
      const endpoint = driverState.endpoints.get(endpointId);
      if (endpoint === undefined) continue;
      if (!endpoint.isTask) {
        this.#describe({ ...endpoint, dnsServers: [...container.dns] }, { ...container, aliases });
        leases.name(endpoint.clusterId, endpoint.address, container.name);
      } else if (endpoint.containerId === undefined) {
        const completed = { ...endpoint, containerId: container.id };
        driverState.updateEndpoint(completed);
        ends.describe(completed);
      }
      if (container.isRunning) ends.settle(endpointId);
    }
    await saved.save();
  }

  #describe(
    endpoint: EngineEndpointRecord,
    container: ContainerFacts & { readonly aliases: readonly string[] },
  ): void {
    const { driverState, ends } = this.#deps;
    const described = { ...endpoint, owner: ownerOf(container), names: container.aliases };
    driverState.updateEndpoint(described);
    ends.describe(described);
  }
}

/** Container as far as it is known. Only an inspection gives the labels. */
type ContainerFacts = Pick<EngineContainer, 'id' | 'name' | 'hostname'> &
  Partial<Pick<EngineContainer, 'labels'>>;

function ownerOf({ id, name, hostname, labels }: ContainerFacts): OwnerRecord {
  // The engine adds the short ID to the container's aliases.
  const names = [name, shortId(id), hostname].filter((one) => one !== '');
  const mayJoin =
    labels === undefined || 'membership' in (readContainerLabels(labels, labels) ?? {});
  return {
    id,
    name: name || shortId(id),
    aliases: [],
    serviceId: '',
    ...(mayJoin && { mayJoin }),
    names: [...new Set(names)],
  };
}
