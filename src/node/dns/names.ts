import type { Public } from '../../core/capabilities.ts';
import { formatIp, type Ip, parseIp } from '../../core/net/ip.ts';
import type { Scope } from '../../core/scope.ts';
import type { Listener } from '../../io/linux/listeners.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
  TaskAssignment,
} from '../../protocol/session-protocol.ts';
import type { EndpointIndex } from '../gossip/endpoint-index.ts';
import { searchOrder } from './search-order.ts';
import type { DnsServer, DnsServerOptions } from './server/dns-server.ts';
import type { EngineResolver } from './server/engine-resolvers.ts';
import type { DnsListen, DnsListenState } from './server/listen-set.ts';
import { TaskLookups, type TaskLookupsDeps } from './task-lookups.ts';
import { ZoneBuilder } from './zone-builder.ts';

/** DNS port (RFC 1035, section 4.2). */
const DNS_PORT = 53;
/** Minimum interval between zone updates that endpoint changes cause. */
const UPDATE_INTERVAL_MS = 50;

export interface NameServerIo {
  nameServer(options: DnsServerOptions): Public<DnsServer>;
}

export interface NamesDeps extends Pick<TaskLookupsDeps, 'announce'> {
  readonly host: NameServerIo;
  readonly scope: Scope;
  readonly view: EndpointIndex;
}

export interface NamesOptions {
  /** Address of the DNS stub for this host's programs. Absent if there is no stub. */
  readonly stub?: { readonly host: string; readonly port: number };
  /** Resolvers of all names outside the cluster. If empty, the host's resolvers. */
  readonly upstreams: readonly { readonly host: string; readonly port: number }[];
}

export type NameListen = DnsListenState & {
  /** Name of the network that the address serves. Absent for the host's stub. */
  readonly network?: string;
};

export interface NamesSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  readonly tasks?: readonly Pick<TaskAssignment, 'id' | 'desiredState' | 'attachments'>[];
}

/**
 * DNS service of a node, on every network's gateway and on the host's stub address. Computes the
 * zones only once the node has an endpoint or receives a query.
 */
export class Names {
  readonly #deps: NamesDeps;
  readonly #options: NamesOptions;
  readonly #server: Public<DnsServer>;
  readonly #lookups: TaskLookups;
  #sources: NamesSources = { networks: [], services: [] };
  #zones: ZoneBuilder | undefined;
  /** Network ids by the address of each multihomed client, as last sent to the server. */
  #clients = new Map<string, readonly string[]>();
  /** Inputs from which the DNS server's listening addresses were last computed. */
  #listensFor:
    | { readonly networks: NamesSources['networks']; readonly hasIpv6: boolean }
    | undefined;
  #listens = '';
  #updatedMs = Number.NEGATIVE_INFINITY;
  #cancelUpdate: (() => void) | undefined;

  constructor(deps: NamesDeps, options: NamesOptions) {
    this.#deps = deps;
    this.#options = options;
    const upstreams = options.upstreams.map(({ host: address, port }) => ({ address, port }));
    const forward = upstreams.length === 0 ? {} : { upstreams };
    this.#server = deps.host.nameServer({
      log: deps.scope.log,
      forward,
      beforeStart: () => this.zones(),
    });
    deps.scope.own(this.#server);
    this.#lookups = new TaskLookups(deps);
    this.#server.onTasks = (name) => {
      const service = this.#sources.services.find((one) => one.name === name);
      if (service !== undefined && !deps.scope.isClosed) this.#lookups.add(service.id);
    };
  }

  /** True if a setting replaces the host's resolvers. */
  get hasOwnUpstreams(): boolean {
    return this.#options.upstreams.length > 0;
  }

  /** Returns the DNS zones. The first call computes the zones and passes them to the DNS server. */
  zones(): ZoneBuilder {
    if (this.#zones === undefined) {
      this.#zones = new ZoneBuilder(this.#deps.view);
      this.#defineZones(this.#zones);
    }
    return this.#zones;
  }

  /**
   * Updates zones and listening addresses. An address in use does not affect the others.
   *
   * @param hasIpv6 - True if the interfaces on the networks can use IPv6.
   * @throws {RangeError} if a gateway is not a valid address
   */
  define(sources: NamesSources, hasIpv6: boolean): void {
    if (this.#deps.scope.isClosed) return;
    this.#sources = sources;
    this.#lookups.keep(sources.services);
    if (this.#zones !== undefined) this.#defineZones(this.#zones);
    this.#listen(sources.networks, hasIpv6);
    this.#prepareForTasks();
  }

  /** Schedules a DNS zone update after the gossiped endpoints change. */
  viewChanged(): void {
    if (this.#cancelUpdate !== undefined) return;
    if (this.#zones === undefined && !this.#hasEndpoint()) return;
    const dueMs = this.#updatedMs + UPDATE_INTERVAL_MS;
    this.#cancelUpdate = this.#deps.scope.at(dueMs, () => this.flush());
  }

  /** Runs a scheduled update of the zones now. */
  flush(): void {
    if (this.#cancelUpdate === undefined || this.#deps.scope.isClosed) return;
    this.#updateServer(this.zones());
    this.#prepareForTasks();
  }

  /** Checks whether a socket is the DNS server's, and so no conflict for a published port. */
  isOwn({ address, port }: Pick<Listener, 'address' | 'port'>): boolean {
    const own = parseIp(address);
    return this.#server.listening().some((one) => one.port === port && one.address === own);
  }

  /** Registers a container's embedded DNS server, for names that weft does not know. */
  setEngineResolver(address: Ip, resolver: EngineResolver | undefined): void {
    this.#server.setEngineResolver(address, resolver);
  }

  /** Registers the network namespace of a container that can have networks beside weft's. */
  setNamespace(address: Ip, path: string | undefined): void {
    this.#server.setNamespace(address, path);
  }

  /** Lets a client with endpoints of different owners see several networks. Empty resets. */
  setVisible(address: Ip, networkIds: readonly string[]): void {
    this.#server.setVisible(address, networkIds);
  }

  /** Returns the state of each address on which the DNS server should listen. */
  listening(): readonly NameListen[] {
    return this.#server.listening().map((state) => {
      const networkId = state.scope.kind === 'host' ? undefined : state.scope.networkId;
      const network = this.#sources.networks.find(({ id }) => id === networkId)?.name;
      return { ...state, ...(network === undefined ? {} : { network }) };
    });
  }

  counters(): ReturnType<DnsServer['counters']> {
    return this.#server.counters();
  }

  #defineZones(zones: ZoneBuilder): void {
    try {
      zones.define(this.#sources);
    } catch (error) {
      this.#deps.scope.log.error({ error: String(error) }, 'cannot update the DNS zones');
    }
    this.#updateServer(zones);
  }

  #updateServer(zones: ZoneBuilder): void {
    this.#cancelUpdate?.();
    this.#cancelUpdate = undefined;
    this.#updatedMs = this.#deps.scope.clock.nowMs();
    const { networks, removed, nodes } = zones.changes();
    for (const network of networks) this.#server.setNetwork(network);
    for (const id of removed) this.#server.removeNetwork(id);
    if (nodes !== undefined) this.#server.setNodes(nodes);
    this.#updateClients();
  }

  /** Starts the DNS server's thread once this node has an endpoint that could send queries. */
  #prepareForTasks(): void {
    if (this.#hasEndpoint()) this.#server.prepare();
  }

  #hasEndpoint(): boolean {
    const [first] = this.#deps.view.own();
    return first !== undefined;
  }

  /** Lets a multihomed task or container resolve all its networks through any one gateway. */
  #updateClients(): void {
    const clients = multihomedClientsOf(this.#deps.view, this.#sources);
    for (const text of this.#clients.keys()) {
      if (!clients.has(text)) this.#server.setVisible(parseIp(text), []);
    }
    for (const [text, networkIds] of clients) {
      if (this.#clients.get(text)?.join() === networkIds.join()) continue;
      this.#server.setVisible(parseIp(text), networkIds);
    }
    this.#clients = clients;
  }

  #listen(networks: NamesSources['networks'], hasIpv6: boolean): void {
    if (networks === this.#listensFor?.networks && hasIpv6 === this.#listensFor.hasIpv6) return;
    this.#listensFor = { networks, hasIpv6 };
    const { stub } = this.#options;
    const gateways = networks.flatMap(({ id, gateway, gateway6 }) => {
      const texts = hasIpv6 && gateway6 !== undefined ? [gateway, gateway6] : [gateway];
      const scope = { kind: 'network', networkId: id } as const;
      return texts.map((text): DnsListen => ({ address: parseIp(text), port: DNS_PORT, scope }));
    });
    const own: DnsListen[] =
      stub === undefined
        ? []
        : [{ address: parseIp(stub.host), port: stub.port, scope: { kind: 'host' } }];
    const listens = [...gateways, ...own];
    const text = JSON.stringify(listens);
    if (text === this.#listens) return; // The DNS server itself retries addresses that are in use.
    this.#listens = text;
    this.#server.listen(listens);
  }
}

/** Returns the networks of each local multihomed client in the order of search, by its addresses. */
function multihomedClientsOf(
  view: EndpointIndex,
  { networks, tasks = [] }: NamesSources,
): Map<string, readonly string[]> {
  const own = [...view.own()];
  const taken = new Set<Ip>(own.map(({ address }) => address));
  // A task's first query can precede its endpoints, and must not count as one of an internal network.
  const expected = tasks
    .filter(({ desiredState, attachments }) => desiredState === 'running' && attachments.length > 1)
    .flatMap(({ id, attachments }) =>
      attachments.map(({ networkId, address, address6 }) => ({
        taskId: id,
        networkId,
        address: parseIp(address),
        address6: address6 === undefined ? undefined : parseIp(address6),
      })),
    )
    .filter(({ address }) => !taken.has(address));
  const byOwner = Map.groupBy([...own, ...expected], ({ taskId }) => taskId);
  const clients = new Map<string, readonly string[]>();
  const taskById = new Map(tasks.map((task) => [task.id, task]));
  const networkById = new Map(networks.map((network) => [network.id, network]));
  for (const [ownerId, records] of byOwner) {
    if (records.length < 2) continue;
    const networkIds = records
      .map(({ networkId: id }) => networkById.get(id) ?? { id, name: '' })
      .sort(searchOrder(taskById.get(ownerId)))
      .map(({ id }) => id);
    for (const { address, address6 } of records) {
      clients.set(formatIp(address), networkIds);
      if (address6 !== undefined) clients.set(formatIp(address6), networkIds);
    }
  }
  return clients;
}
