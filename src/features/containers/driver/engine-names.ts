import type { Log } from '../../../core/capabilities.ts';
import { shortId } from '../../../core/phrases.ts';
import type { EngineClient } from '../../../io/docker/engine-client.ts';
import type { EngineContainer, EngineEvent } from '../../../io/docker/engine-objects.ts';
import type { EngineListener } from '../../../io/docker/engine-watcher.ts';
import { isOurDriver } from './engine-follower.ts';

/** Built-in networks of every engine, on which Docker's embedded DNS resolves no names. */
const UNNAMED_NETWORKS: ReadonlySet<string> = new Set([
  'bridge',
  'host',
  'none',
  'docker_gwbridge',
]);

export interface EngineNamesDeps {
  readonly log: Log;
  readonly client: Pick<EngineClient, 'networks' | 'containers' | 'container'>;
  /** Returns the IDs of the containers for which to track the resolvable DNS names. */
  readonly wanted: () => ReadonlySet<string>;
  /** Receives the names that each container can resolve, by ID. Omits containers without any. */
  readonly changed: (names: ReadonlyMap<string, readonly string[]>) => void;
}

/**
 * Tracker of the DNS names on Docker networks of other drivers, such as a Compose project's bridge
 * network. Only containers that are also attached to a cluster network need these names.
 */
export class EngineNames implements EngineListener {
  readonly #deps: EngineNamesDeps;
  /** IDs of the running containers by network ID. BOUNDED by the number of Docker endpoints. */
  readonly #members = new Map<string, Set<string>>();
  /** Inspected containers on other drivers' networks, by ID. BOUNDED by the containers. */
  readonly #seen = new Map<string, EngineContainer>();
  /** True once the engine has listed its networks. */
  #isKnown = false;
  #isOutdated = false;
  #isWorking = false;

  constructor(deps: EngineNamesDeps) {
    this.#deps = deps;
  }

  async connected(): Promise<void> {
    const { client } = this.#deps;
    const networks = await client.networks((driver) => !isOurDriver(driver));
    const named = networks.filter(({ name }) => !UNNAMED_NETWORKS.has(name));
    const containers = await client.containers();
    this.#members.clear();
    this.#seen.clear();
    for (const { id } of named) {
      const members = containers.filter((one) =>
        one.endpoints.some((endpoint) => endpoint.networkId === id),
      );
      if (members.length > 0) this.#members.set(id, new Set(members.map((one) => one.id)));
    }
    this.#isKnown = true;
    this.update();
  }

  event({ type, action, id, attributes }: EngineEvent): void {
    if (type === 'container') {
      if (action !== 'rename' || !this.#seen.delete(id)) return;
    } else {
      const { container = '', name = '', type: driver = '' } = attributes;
      if (isOurDriver(driver) || UNNAMED_NETWORKS.has(name)) return;
      const members = this.#members.get(id) ?? new Set();
      this.#seen.delete(container);
      if (action === 'connect') this.#members.set(id, members.add(container));
      else if (action !== 'disconnect' || !members.delete(container)) return;
      if (members.size === 0) this.#members.delete(id);
    }
    this.update();
  }

  /** Recomputes each container's names, for example after the tracked containers have changed. */
  update(): void {
    this.#isOutdated = true;
    if (this.#isKnown && !this.#isWorking) void this.#work();
  }

  /** Stops reporting changes of the containers' DNS names. */
  close(): void {
    this.#isKnown = false;
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    while (this.#isOutdated && this.#isKnown) {
      this.#isOutdated = false;
      const names = await this.#find();
      if (!this.#isOutdated && this.#isKnown) this.#deps.changed(names);
    }
    this.#isWorking = false;
  }

  async #find(): Promise<ReadonlyMap<string, readonly string[]>> {
    const found = new Map<string, string[]>();
    for (const id of this.#deps.wanted()) {
      const networks = [...this.#members].filter(([, members]) => members.has(id));
      const names = await Promise.all(networks.map(([network]) => this.#namesOn(network)));
      if (networks.length > 0) found.set(id, [...new Set(names.flat())].sort());
    }
    return found;
  }

  async #namesOn(networkId: string): Promise<readonly string[]> {
    const members = [...(this.#members.get(networkId) ?? [])];
    const containers = await Promise.all(members.map((id) => this.#inspect(id)));
    return containers.flatMap((container) => {
      if (container === undefined) return [];
      const { id, name, hostname, endpoints } = container;
      const endpoint = endpoints.find((one) => one.networkId === networkId);
      return [name, shortId(id), hostname, ...(endpoint?.aliases ?? [])];
    });
  }

  async #inspect(id: string): Promise<EngineContainer | undefined> {
    const seen = this.#seen.get(id);
    if (seen !== undefined) return seen;
    try {
      const container = await this.#deps.client.container(id);
      if (container !== undefined) this.#seen.set(id, container);
      return container;
    } catch (error) {
      const fields = { container: id, error: String(error) };
      this.#deps.log.debug(fields, 'cannot find the names of a container');
      return undefined;
    }
  }
}
