import type { EndpointReport } from '../../../src/protocol/messages/diagnostic-messages.ts';
import { SERVICE_LABEL } from '../../../src/protocol/options/discovery-labels.ts';
import type { EngineCluster, EngineHost } from '../docker/engine-hosts.ts';
import { readState } from '../lab/manager-state.ts';
import type { Baseline } from './checker.ts';
import { EngineApi } from './engine-api.ts';
import type { ClusterFacts, ContainerFact, HostFact, LeaseFact, ServiceFact } from './facts.ts';
import { NameAsker } from './name-asker.ts';
import type { AskHost } from './name-watch.ts';
import { observeNamespace } from './observe-namespaces.ts';

/** Number of switch ports that the host interface occupies. */
const HOST_PORTS = 1;

interface NetworkObject {
  readonly Id: string;
  readonly Name: string;
  /**
   * Network driver: `overlay` for a cluster network. Each engine also has a local network of the
   * same name.
   */
  readonly Driver: string;
  readonly IPAM: {
    readonly Config: readonly { readonly Subnet: string; readonly Gateway: string }[];
  };
}

interface ServiceObject {
  readonly Spec: { readonly Name: string };
  readonly Endpoint?: {
    readonly VirtualIPs?: readonly { readonly NetworkID: string; readonly Addr: string }[];
  };
}

/** Host with clients for its engine and its DNS server. */
export interface ObservedHost extends EngineHost {
  readonly api: EngineApi;
  readonly asker: NameAsker;
}

/** Collector of engine, kernel and agent state. The observed networks must exist on every host. */
export class Observer {
  readonly hosts: readonly ObservedHost[];
  readonly #cluster: EngineCluster;
  /** Observed networks, by name. */
  readonly #networks: ReadonlyMap<string, NetworkObject>;

  private constructor(
    cluster: EngineCluster,
    hosts: readonly ObservedHost[],
    networks: readonly NetworkObject[],
  ) {
    this.hosts = hosts;
    this.#cluster = cluster;
    this.#networks = new Map(networks.map((network) => [network.Name, network]));
  }

  /**
   * Creates an observer and starts a DNS client on each host.
   *
   * @param networks - Names of the cluster networks to observe.
   */
  static async create(cluster: EngineCluster, networks: readonly string[]): Promise<Observer> {
    const { lab, manager } = cluster;
    const started = cluster.hosts.map(async (host) => ({
      ...host,
      api: new EngineApi(host.engine),
      asker: await NameAsker.start(lab, host.host),
    }));
    const known = (await manager.api.json('GET', '/networks')) as readonly NetworkObject[];
    const wanted = known.filter(
      ({ Name, Driver }) => Driver === 'overlay' && networks.includes(Name),
    );
    return new Observer(cluster, await Promise.all(started), wanted);
  }

  /**
   * Returns a function that queries a host's DNS server at the gateway address, as containers do.
   */
  asksOf({ asker }: ObservedHost): AskHost {
    return (network, name) => asker.ask({ server: this.#gateway(network), name });
  }

  /** Returns the current state of each host's own network namespace. */
  async baseline(): Promise<Baseline> {
    const { lab } = this.#cluster;
    const looked = this.hosts.map(async ({ host }) => {
      const found = await observeNamespace(lab, host);
      if (found === undefined) {
        throw new Error(`Cannot inspect the network namespace of ${host.name}`);
      }
      return [host.name, found] as const;
    });
    return new Map(await Promise.all(looked));
  }

  /**
   * Collects the state of the whole cluster.
   *
   * @param usedNames - Current and former container names to resolve as well, by network.
   */
  async facts(usedNames: ReadonlyMap<string, ReadonlySet<string>>): Promise<ClusterFacts> {
    const services = await this.#services();
    const containers = await Promise.all(
      this.hosts.map(({ api }) => api.containers([...this.#networks.keys()])),
    );
    const names = this.#namesOf(
      containers.flat().map(({ fact }) => fact),
      services,
      usedNames,
    );
    const hosts = this.hosts.map((host, index) => this.#host(host, containers[index] ?? [], names));
    return { hosts: await Promise.all(hosts), leases: await this.#leases(), services };
  }

  async #host(
    { host, agent, asker }: ObservedHost,
    containers: Awaited<ReturnType<EngineApi['containers']>>,
    names: ReadonlyMap<string, ReadonlySet<string>>,
  ): Promise<HostFact> {
    const { lab } = this.#cluster;
    const looked = containers.map(async ({ fact, namespacePath: path }) => {
      const found = path === undefined ? undefined : await observeNamespace(lab, host, path);
      return found === undefined ? [] : [[fact.id, found] as const];
    });
    const namespace = await observeNamespace(lab, host);
    if (namespace === undefined) {
      throw new Error(`Cannot inspect the network namespace of ${host.name}`);
    }
    const status = (await agent.api.json('GET', '/weft/status')) as {
      readonly dataPlane: { readonly ports: number };
    };
    const { endpoints } = (await agent.api.json('GET', '/weft/endpoints')) as {
      readonly endpoints: readonly EndpointReport[];
    };
    const answers = [...names].map(async ([network, wanted]) => {
      const server = this.#gateway(network);
      const asked = [...wanted].map(async (name) => {
        const answer = await asker.ask({ server, name });
        const text = 'error' in answer ? [answer.error] : answer.addresses;
        return [name, text] as const;
      });
      return [network, new Map(await Promise.all(asked))] as const;
    });
    return {
      name: host.name,
      containers: containers.map(({ fact }) => fact),
      namespaces: new Map((await Promise.all(looked)).flat()),
      namespace,
      ports: status.dataPlane.ports - HOST_PORTS,
      endpoints,
      names: new Map(await Promise.all(answers)),
    };
  }

  /** Returns all current and former container and service names, by network. */
  #namesOf(
    containers: readonly ContainerFact[],
    services: readonly ServiceFact[],
    usedNames: ReadonlyMap<string, ReadonlySet<string>>,
  ): ReadonlyMap<string, ReadonlySet<string>> {
    const labelled = containers.flatMap(({ labels }) => labels[SERVICE_LABEL] ?? []);
    const common = [
      ...containers.map(({ name }) => name),
      ...[...labelled, ...services.map(({ name }) => name)].flatMap((name) => [
        name,
        `tasks.${name}`,
      ]),
    ];
    const aliases = containers.flatMap(({ ends }) => ends);
    return new Map(
      [...this.#networks.keys()].map((network) => {
        const own = aliases.filter((end) => end.network === network).flatMap((end) => end.aliases);
        return [network, new Set([...common, ...own, ...(usedNames.get(network) ?? [])])] as const;
      }),
    );
  }

  #gateway(network: string): string {
    const gateways = this.#networks.get(network)?.IPAM.Config.map(({ Gateway }) => Gateway) ?? [];
    const gateway = gateways.find((one) => one.includes('.'));
    if (gateway === undefined) throw new Error(`Network ${network} has no IPv4 gateway`);
    return gateway;
  }

  async #services(): Promise<ServiceFact[]> {
    const { manager } = this.#cluster;
    const services = (await manager.api.json('GET', '/services')) as readonly ServiceObject[];
    return services.flatMap(({ Spec, Endpoint }) =>
      (Endpoint?.VirtualIPs ?? []).flatMap(({ NetworkID, Addr }) => {
        const network = this.#nameOf(NetworkID);
        const vip = Addr.replace(/\/.*$/, '');
        return network === undefined ? [] : [{ name: Spec.Name, network, vip }];
      }),
    );
  }

  /** Reads the leases from the cluster store, because the manager's API does not expose them. */
  async #leases(): Promise<LeaseFact[]> {
    const { lab, manager } = this.#cluster;
    const state = await readState(lab, manager);
    const nodes = state.list('nodes/') as readonly StoredNode[];
    const hostnames = new Map(nodes.map(({ id, description }) => [id, description.hostname]));
    const leases = state.list('leases/') as readonly StoredLease[];
    return leases.map(({ networkId, nodeId, address, address6, container }) => ({
      network: this.#nameOf(networkId) ?? networkId,
      host: hostnames.get(nodeId) ?? nodeId,
      address,
      ...(address6 === undefined ? {} : { address6 }),
      spare: container === undefined,
    }));
  }

  #nameOf(networkId: string): string | undefined {
    return [...this.#networks.values()].find(({ Id }) => Id === networkId)?.Name;
  }
}

interface StoredNode {
  readonly id: string;
  readonly description: { readonly hostname: string };
}

interface StoredLease {
  readonly networkId: string;
  readonly nodeId: string;
  readonly address: string;
  readonly address6?: string;
  readonly container?: string;
}
