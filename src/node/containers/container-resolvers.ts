import { readFileSync } from 'node:fs';
import { formatIp, type Ip } from '../../core/ip.ts';
import type { ResolverRecords } from '../../docker/driver-records.ts';
import { type EngineUpstreams, engineUpstreams } from '../../io/docker/name-servers.ts';
import type { Names } from '../names/names.ts';

/** Docker's embedded DNS server in a container. */
export interface ContainerResolver {
  readonly containerId: string;
  /** The container's network namespace, as a path of the engine. */
  readonly sandboxKey: string;
}

/** Dependencies of {@link ContainerResolvers}. */
export interface ContainerResolversDeps {
  /** The DNS server on the gateways of networks; undefined if there is none. */
  readonly names: Pick<Names, 'setEngineResolver'> | undefined;
  /** Returns the engine's version of the Docker API; undefined if it has not answered yet. */
  readonly apiVersion: () => string | undefined;
  /** Returns a path of the engine as one of this process. @throws {Error} if the engine is away */
  readonly enginePath: (path: string) => string;
  /** Told that {@link ContainerResolvers.containers} has changed. */
  readonly containersChanged: () => void;
  /** Saves {@link ContainerResolvers.records}, soon. */
  readonly save: () => void;
}

/** Docker's embedded DNS servers in containers of this host, for the DNS server on the gateways. */
export class ContainerResolvers {
  readonly #deps: ContainerResolversDeps;
  readonly #lastApiVersion: string | undefined;
  /** Resolvers, keyed by the text of the container's address on a network. BOUNDED by the containers. */
  readonly #resolvers = new Map<string, ContainerResolver & { readonly address: Ip }>();
  /** Names on the engine's own networks, by the container's id. BOUNDED by the containers. */
  #engineNames: ReadonlyMap<string, readonly string[]>;

  /** @param records - Of the last agent. */
  constructor(deps: ContainerResolversDeps, { apiVersion, engineNames = {} }: ResolverRecords) {
    this.#deps = deps;
    this.#lastApiVersion = apiVersion;
    this.#engineNames = new Map(Object.entries(engineNames));
  }

  /** State for the next agent. */
  get records(): ResolverRecords {
    return { apiVersion: this.#apiVersion, engineNames: Object.fromEntries(this.#engineNames) };
  }

  /** Ids of the containers that have resolvers here. */
  get containers(): ReadonlySet<string> {
    return new Set([...this.#resolvers.values()].map(({ containerId }) => containerId));
  }

  /**
   * Finds where containers that name no servers themselves ask for names that the engine does not know.
   *
   * @returns undefined if the gateways answer no DNS queries, or the engine is not known yet
   */
  upstreams(): EngineUpstreams | undefined {
    const { names, enginePath } = this.#deps;
    const apiVersion = this.#apiVersion;
    if (names === undefined || apiVersion === undefined) return undefined;
    return engineUpstreams(apiVersion, (path) => {
      try {
        return readFileSync(enginePath(path), 'utf8');
      } catch {
        return undefined;
      }
    });
  }

  /**
   * Lets the gateways ask the embedded DNS server of the container at `address` for names that weft does not know;
   * undefined ends that.
   */
  set(address: Ip, resolver: ContainerResolver | undefined): void {
    const key = formatIp(address);
    const before = this.#resolvers.get(key)?.containerId;
    if (resolver !== undefined) {
      this.#resolvers.set(key, { ...resolver, address });
      this.#tell(address, resolver);
    } else if (this.#resolvers.delete(key)) {
      this.#deps.names?.setEngineResolver(address, undefined);
    }
    if (before !== resolver?.containerId) this.#deps.containersChanged();
  }

  /** Finds the namespaces of all containers anew: the engine has another process. */
  refresh(): void {
    for (const resolver of this.#resolvers.values()) this.#tell(resolver.address, resolver);
  }

  /** Replaces the names on the engine's own networks, by the id of each container that is on some. */
  setEngineNames(names: ReadonlyMap<string, readonly string[]>): void {
    const before = this.#engineNames;
    this.#engineNames = names;
    for (const resolver of this.#resolvers.values()) {
      const { containerId, address } = resolver;
      if (before.get(containerId)?.join() !== names.get(containerId)?.join()) {
        this.#tell(address, resolver);
      }
    }
    this.#deps.save();
  }

  get #apiVersion(): string | undefined {
    return this.#deps.apiVersion() ?? this.#lastApiVersion;
  }

  #tell(address: Ip, { containerId, sandboxKey }: ContainerResolver): void {
    this.#deps.names?.setEngineResolver(address, {
      netnsPath: this.#namespaceOf(sandboxKey),
      engineNames: this.#engineNames.get(containerId) ?? [],
    });
  }

  /** Returns a path that leads nowhere while the engine is away, and its DNS servers with it. */
  #namespaceOf(sandboxKey: string): string {
    try {
      return this.#deps.enginePath(sandboxKey);
    } catch {
      return '/proc/none';
    }
  }
}
