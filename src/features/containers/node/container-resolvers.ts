import { readFileSync } from 'node:fs';
import { isSameJson } from '../../../core/json-values.ts';
import { formatIp, type Ip, parseIp } from '../../../core/net/ip.ts';
import { ENGINE_RESOLVER } from '../../../io/docker/embedded-dns.ts';
import { type EngineUpstreams, engineUpstreams } from '../../../io/docker/name-servers.ts';
import type { Names } from '../../../node/dns/names.ts';
import type { EngineResolver } from '../../../node/dns/server/engine-resolvers.ts';
import type { ResolverRecords } from '../driver/driver-records.ts';

export interface ContainerResolver {
  readonly containerId: string;
  /** Path of the container's network namespace, as dockerd sees the path. */
  readonly sandboxKey: string;
  /** True if the server also knows the services of Docker Swarm. */
  readonly isSwarmTask?: boolean;
  /** See {@link EngineResolver.upstreams}. */
  readonly upstreams?: readonly string[];
}

export interface ContainerResolversDeps {
  /** Checks whether an address is a gateway, on which weft's DNS server listens. */
  readonly isGateway: (address: string) => boolean;
  /** Undefined if this node serves no DNS. */
  readonly names: Pick<Names, 'setEngineResolver' | 'setNamespace' | 'hasOwnUpstreams'> | undefined;
  /** Returns the engine's Docker API version, or undefined if the engine has not responded yet. */
  readonly apiVersion: () => string | undefined;
  /** Translates a path of the engine's mount namespace. Throws if the engine is unreachable. */
  readonly enginePath: (path: string) => string;
  /** Called when the set of containers with a registered embedded DNS server changes. */
  readonly containersChanged: () => void;
  /** Schedules a save of the Docker API version and the containers' resolvable DNS names. */
  readonly save: () => void;
}

/** Docker's embedded DNS servers, to which weft forwards queries for unknown names. */
export class ContainerResolvers {
  readonly #deps: ContainerResolversDeps;
  readonly #lastApiVersion: string | undefined;
  /** Servers by the container's overlay address. BOUNDED by the containers. */
  readonly #resolvers = new Map<string, ContainerResolver & { readonly address: Ip }>();
  /** Network namespaces as dockerd sees them, by overlay address. BOUNDED by the containers. */
  readonly #sandboxes = new Map<string, string>();
  /** Names on other drivers' networks, by container id. BOUNDED by the containers. */
  #engineNames: ReadonlyMap<string, readonly string[]>;
  /** DNS names that Docker resolves for Swarm's tasks. The list is BOUNDED by the services' names. */
  #swarmNames: readonly string[] = [];

  constructor(deps: ContainerResolversDeps, { apiVersion, engineNames = {} }: ResolverRecords) {
    this.#deps = deps;
    this.#lastApiVersion = apiVersion;
    this.#engineNames = new Map(Object.entries(engineNames));
  }

  /** State to save across an agent restart. */
  get records(): ResolverRecords {
    return { apiVersion: this.#apiVersion, engineNames: Object.fromEntries(this.#engineNames) };
  }

  /** Ids of the containers with a registered server. */
  get containers(): ReadonlySet<string> {
    return new Set([...this.#resolvers.values()].map(({ containerId }) => containerId));
  }

  /** True if weft's upstreams differ from the engine's. */
  get hasOwnUpstreams(): boolean {
    return this.#deps.names?.hasOwnUpstreams === true;
  }

  /**
   * Returns the upstreams of containers without name servers of their own. Undefined if this node
   * serves no DNS, or the Docker API version is not known yet.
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

  /** Registers the embedded DNS server of the container at `address`. Undefined removes it. */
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

  /** Registers the namespace of a container that can be on the engine's networks. Undefined removes it. */
  setSandbox(
    { address, address6 }: { readonly address: string; readonly address6?: string | undefined },
    sandboxKey: string | undefined,
  ): void {
    for (const one of address6 === undefined ? [address] : [address, address6]) {
      if (sandboxKey === undefined) this.#sandboxes.delete(one);
      else this.#sandboxes.set(one, sandboxKey);
      this.#deps.names?.setNamespace(parseIp(one), sandboxKey && this.#namespaceOf(sandboxKey));
    }
  }

  /** Resolves all namespace paths again, because they change when the engine restarts. */
  refresh(): void {
    for (const [address, sandboxKey] of this.#sandboxes) this.setSandbox({ address }, sandboxKey);
    for (const resolver of this.#resolvers.values()) this.#register(resolver.address, resolver);
  }

  /** Replaces the names on other drivers' networks, by container id. */
  setEngineNames(names: ReadonlyMap<string, readonly string[]>): void {
    const before = this.#engineNames;
    if (isSameJson([...before], [...names])) return;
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

  #register(address: Ip, resolver: ContainerResolver): void {
    const { containerId, sandboxKey, isSwarmTask } = resolver;
    // These servers would return the query to weft.
    const upstreams = resolver.upstreams?.filter(
      (server) => server !== ENGINE_RESOLVER && !this.#deps.isGateway(server),
    );
    const names = this.#engineNames.get(containerId) ?? [];
    this.#deps.names?.setEngineResolver(address, {
      netnsPath: this.#namespaceOf(sandboxKey),
      engineNames: isSwarmTask ? [...names, ...this.#swarmNames] : names,
      ...(upstreams && { upstreams }),
    });
  }

  /** Returns a nonexistent path while dockerd is down, because its DNS server is then down too. */
  #namespaceOf(sandboxKey: string): string {
    try {
      return this.#deps.enginePath(sandboxKey);
    } catch {
      return '/proc/none';
    }
  }
}
