import type { Log } from '../core/capabilities.ts';
import type { EngineClient } from '../io/docker/engine-client.ts';
import type { EngineContainer, EngineEvent, NetworkEndpoint } from '../io/docker/engine-objects.ts';
import type { EngineListener } from '../io/docker/engine-watcher.ts';
import type { SavedValue } from '../io/versioned-file.ts';
import type { AddressPools } from './address-pools.ts';
import type { EndpointDevices, Leases } from './driver-deps.ts';
import type { EngineEndpointRecord, OwnerRecord } from './driver-records.ts';
import type { DriverState } from './driver-state.ts';
import type { NetworkDriver } from './network-driver.ts';
import { type NetworkResolver, nameOf } from './network-resolver.ts';

/** What {@link EngineFollower} works with. */
export interface EngineFollowerDeps {
  readonly log: Log;
  readonly client: Pick<EngineClient, 'networks' | 'network' | 'container'>;
  readonly book: DriverState;
  readonly pools: AddressPools;
  readonly resolver: NetworkResolver;
  readonly driver: Pick<NetworkDriver, 'removeEndpoint' | 'isGiven' | 'engineGone'>;
  readonly leases: Leases & {
    /** Says which container has an address. */
    name(networkId: string, address: string, container: string): void;
  };
  readonly ends: EndpointDevices;
  readonly saved: Pick<SavedValue<unknown>, 'save'>;
}

/** The engine's name for networks of this driver. */
export const DRIVER_NAME = 'weft';

/** Whether a driver is this one: as a managed plugin it has a tag. */
export function isOurDriver(name: string): boolean {
  return name === DRIVER_NAME || name.startsWith(`${DRIVER_NAME}:`);
}

/** The engine's short form of a container's id, which it adds to the container's aliases. */
const SHORT_ID_CHARS = 12;

/**
 * Keeps what the driver knows in step with what the engine says: which container an endpoint is of and what that
 * is called, and, whenever the engine answers anew, what is left of networks and containers that are gone.
 */
export class EngineFollower implements EngineListener {
  readonly #deps: EngineFollowerDeps;
  /** Containers that are being asked about; true if to be asked again. BOUNDED by the engine's containers. */
  readonly #asking = new Map<string, boolean>();

  constructor(deps: EngineFollowerDeps) {
    this.#deps = deps;
  }

  disconnected(): void {
    this.#deps.book.forgetFresh();
    this.#deps.driver.engineGone();
  }

  async connected(): Promise<void> {
    const { client, book, pools, leases, saved, driver } = this.#deps;
    const known = [...book.networks.keys()];
    const networks = await client.networks(isOurDriver);
    const ids = new Set(networks.map(({ id }) => id));
    for (const id of known) if (!ids.has(id)) await this.#forgetNetwork(id);
    for (const { id } of networks) await this.#lookAtNetwork(id);
    pools.keepOnly(new Set(book.networks.keys()));
    await this.#sweepDevices();
    leases.use(book.clusterIds());
    await leases.keepOnly(
      (networkId, address) => book.isUsed(networkId, address) || driver.isGiven(networkId, address),
    );
    await saved.save();
  }

  async event({ type, action, id, attributes }: EngineEvent): Promise<void> {
    const { book, resolver } = this.#deps;
    if (type === 'network') {
      if (!isOurDriver(attributes.type ?? '')) return;
      if (action === 'create') await resolver.settle(id);
      if (action === 'connect') await this.#connected(id);
      return;
    }
    const isOurs = [...book.endpoints.values()].some(({ owner }) => owner?.id === id);
    if (isOurs && (action === 'rename' || action === 'start')) this.#ask(id);
  }

  async #forgetNetwork(id: string): Promise<void> {
    const { book, driver, resolver } = this.#deps;
    for (const endpoint of book.endpointsOf(id)) await driver.removeEndpoint(endpoint);
    book.networks.delete(id);
    resolver.forget(id);
  }

  /** Compares the endpoints of a network, and opens those that are not. */
  async #lookAtNetwork(id: string): Promise<void> {
    const { client, book, driver, resolver, log } = this.#deps;
    const before = book.endpointsOf(id);
    const network = await client.network(id);
    if (network === undefined) return;
    if (!book.networks.has(id)) {
      const { internal, ipv6 } = network;
      const asked = { internal, ipv6, options: {} };
      book.networks.set(id, { id, name: nameOf(network), asked });
    }
    const found = new Map(network.endpoints.map((one) => [one.id, one]));
    for (const endpoint of before) {
      const told = found.get(endpoint.id);
      if (told === undefined && !book.isFresh(endpoint.id)) {
        log.info({ endpoint: endpoint.id, network: network.name }, 'an endpoint is left, and goes');
        await driver.removeEndpoint(endpoint);
      }
    }
    await resolver.settle(id);
    for (const endpoint of book.endpointsOf(id)) await this.#reopen(endpoint);
    for (const told of network.endpoints) this.#own(told);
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

  /** TAPs in the host's namespace that no endpoint has. */
  async #sweepDevices(): Promise<void> {
    const { book, ends, log } = this.#deps;
    const devices = await ends.devices();
    const known = new Set([...book.endpoints.values()].map(({ device }) => device));
    for (const device of devices) {
      if (known.has(device)) continue;
      log.info({ device }, 'a TAP is left, and goes');
      await ends.remove(device);
    }
  }

  /** The engine does not say which endpoint a container has got, so its network is looked at. */
  async #connected(networkId: string): Promise<void> {
    const network = await this.#deps.client.network(networkId);
    for (const endpoint of network?.endpoints ?? []) this.#own(endpoint);
  }

  /** Notes whose endpoint it is, and asks what else that is called. */
  #own({ id, containerId, name }: NetworkEndpoint): void {
    const endpoint = this.#deps.book.endpoints.get(id);
    if (endpoint === undefined || containerId === undefined) return;
    if (!endpoint.isTask && endpoint.owner?.id !== containerId) {
      this.#describe(endpoint, { id: containerId, name, hostname: '', aliases: [] });
    }
    this.#ask(containerId);
  }

  /** Not awaited: the engine tells nothing of a container before it has started it. */
  #ask(containerId: string): void {
    const isAsked = this.#asking.has(containerId);
    this.#asking.set(containerId, isAsked);
    if (!isAsked) void this.#askUntilSame(containerId);
  }

  async #askUntilSame(containerId: string): Promise<void> {
    try {
      do {
        this.#asking.set(containerId, false);
        const container = await this.#deps.client.container(containerId);
        if (container !== undefined) await this.#learn(container);
      } while (this.#asking.get(containerId) === true);
    } catch (error) {
      const fields = { containerId, error: String(error) };
      this.#deps.log.debug(fields, 'the engine does not tell of a container');
    } finally {
      this.#asking.delete(containerId);
    }
  }

  async #learn(container: EngineContainer): Promise<void> {
    const { book, ends, saved } = this.#deps;
    for (const { endpointId, aliases } of container.endpoints) {
      const endpoint = book.endpoints.get(endpointId);
      if (endpoint === undefined) continue;
      if (!endpoint.isTask) this.#describe(endpoint, { ...container, aliases });
      if (container.isRunning) ends.settle(endpointId, container.dns);
    }
    await saved.save();
  }

  #describe(
    endpoint: EngineEndpointRecord,
    container: Pick<EngineContainer, 'id' | 'name' | 'hostname'> & {
      readonly aliases: readonly string[];
    },
  ): void {
    const { book, ends, leases } = this.#deps;
    const described = { ...endpoint, owner: ownerOf(container), names: container.aliases };
    book.updateEndpoint(described);
    ends.describe(described);
    leases.name(endpoint.clusterId, endpoint.address, container.name);
  }
}

function ownerOf({
  id,
  name,
  hostname,
}: Pick<EngineContainer, 'id' | 'name' | 'hostname'>): OwnerRecord {
  const shortId = id.slice(0, SHORT_ID_CHARS);
  const names = [name, shortId, hostname].filter((one) => one !== '');
  return { id, name: name || shortId, aliases: [], serviceId: '', names: [...new Set(names)] };
}
