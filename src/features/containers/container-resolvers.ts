import { readFileSync } from 'node:fs';
import { formatIp, type Ip } from '../../core/net/ip.ts';
import type { ResolverRecords } from '../../docker/driver-records.ts';
import { type EngineUpstreams, engineUpstreams } from '../../io/docker/name-servers.ts';
import type { Names } from '../../node/names/names.ts';

/** Docker's embedded DNS server in a container. */
export interface ContainerResolver {
  readonly containerId: string;
  /** Path of the container's network namespace, as dockerd sees the path. */
  readonly sandboxKey: string;
  /** True if the server also knows the services of Docker Swarm. */
  readonly isSwarmTask?: boolean;
}

export interface ContainerResolversDeps {
  /**
   * DNS server that listens on the networks' gateway addresses. Undefined if this node serves no
   * DNS.
   */
  readonly names: Pick<Names, 'setEngineResolver'> | undefined;
  /** Returns the engine's Docker API version, or undefined if the engine has not responded yet. */
  readonly apiVersion: () => string | undefined;
  /**
   * Translates a path in the engine's mount namespace to a path that this process can open.
   *
   * @throws {Error} if the engine is unreachable
   */
  readonly enginePath: (path: string) => string;
  /** Called when the set of containers with a registered embedded DNS server changes. */
  readonly containersChanged: () => void;
  /** Schedules a save of the Docker API version and the containers' resolvable DNS names. */
  readonly save: () => void;
}

/**
 * Registry of Docker's embedded DNS servers in this host's containers. weft's DNS server forwards
 * queries for unknown names to these servers.
 */
export class ContainerResolvers {
  readonly #deps: ContainerResolversDeps;
  readonly #lastApiVersion: string | undefined;
  /**
   * Docker's embedded DNS servers, keyed by the container's overlay address as text. The map is
   * BOUNDED by the number of containers.
   */
  readonly #resolvers = new Map<string, ContainerResolver & { readonly address: Ip }>();
  /**
   * DNS names that each container can resolve on non-weft Docker networks, keyed by container id.
   * The map is BOUNDED by the number of containers.
   */
  #engineNames: ReadonlyMap<string, readonly string[]>;
  /** DNS names that Docker resolves for Swarm's tasks. The list is BOUNDED by the services' names. */
  #swarmNames: readonly string[] = [];

  /** @param records - DNS state that the agent saved before its restart. */
  constructor(deps: ContainerResolversDeps, { apiVersion, engineNames = {} }: ResolverRecords) {
    this.#deps = deps;
    this.#lastApiVersion = apiVersion;
    this.#engineNames = new Map(Object.entries(engineNames));
  }

  /**
   * Docker API version and containers' resolvable DNS names, to be saved across an agent restart.
   */
  get records(): ResolverRecords {
    return { apiVersion: this.#apiVersion, engineNames: Object.fromEntries(this.#engineNames) };
  }

  /** Ids of the containers whose embedded DNS server is registered. */
  get containers(): ReadonlySet<string> {
    return new Set([...this.#resolvers.values()].map(({ containerId }) => containerId));
  }

  /**
   * Returns Docker's default upstream resolvers. Containers without name servers of their own use
   * these resolvers for names that Docker does not know.
   *
   * @returns undefined if this node serves no DNS, or the Docker API version is not known yet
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
   * Registers the embedded DNS server of the container at `address`, or unregisters it if
   * `resolver` is undefined. weft's DNS server forwards the container's queries for unknown names
   * to the embedded server.
   */
  set(address: Ip, resolver: ContainerResolver | undefined): void {
    const key = formatIp(address);
    const before = this.#resolvers.get(key)?.containerId;
    if (resolver !== undefined) {
      this.#resolvers.set(key, { ...resolver, address });
      this.#register(address, resolver);
    } else if (this.#resolvers.delete(key)) {
      this.#deps.names?.setEngineResolver(address, undefined);
    }
    if (before !== resolver?.containerId) this.#deps.containersChanged();
  }

  /**
   * Resolves the namespace paths of all containers again, because the paths change when the engine
   * restarts.
   */
  refresh(): void {
    for (const resolver of this.#resolvers.values()) this.#register(resolver.address, resolver);
  }

  /**
   * Replaces the DNS names that containers can resolve on Docker networks of other drivers. `names`
   * is keyed by container id.
   */
  setEngineNames(names: ReadonlyMap<string, readonly string[]>): void {
    const before = this.#engineNames;
    this.#engineNames = names;
    for (const resolver of this.#resolvers.values()) {
      const { containerId, address } = resolver;
      if (before.get(containerId)?.join() !== names.get(containerId)?.join()) {
        this.#register(address, resolver);
      }
    }
    this.#deps.save();
  }

  /** Replaces the DNS names that Docker's embedded DNS server, not weft, resolves for Swarm's tasks. */
  setSwarmNames(names: readonly string[]): void {
    if (names.join() === this.#swarmNames.join()) return;
    this.#swarmNames = names;
    for (const resolver of this.#resolvers.values()) {
      if (resolver.isSwarmTask) this.#register(resolver.address, resolver);
    }
  }

  get #apiVersion(): string | undefined {
    return this.#deps.apiVersion() ?? this.#lastApiVersion;
  }

  #register(address: Ip, { containerId, sandboxKey, isSwarmTask }: ContainerResolver): void {
    const names = this.#engineNames.get(containerId) ?? [];
    this.#deps.names?.setEngineResolver(address, {
      netnsPath: this.#namespaceOf(sandboxKey),
      engineNames: isSwarmTask ? [...names, ...this.#swarmNames] : names,
    });
  }

  /**
   * Returns the path of a container's network namespace, for reaching Docker's embedded DNS server
   * there. Returns a nonexistent path while dockerd is down, because that DNS server is then down
   * too.
   */
  #namespaceOf(sandboxKey: string): string {
    try {
      return this.#deps.enginePath(sandboxKey);
    } catch {
      return '/proc/none';
    }
  }
}
