import type { Clock, Log } from '../../core/capabilities.ts';
import { formatIp, type Ip, parseIp } from '../../core/ip.ts';
import { DnsServer } from '../../io/dns/dns-server.ts';
import type { EngineResolver } from '../../io/dns/engine-resolvers.ts';
import type { DnsListen, DnsListenState } from '../../io/dns/listen-set.ts';
import type { Listener } from '../../io/linux/listeners.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../manager/protocol/session-protocol.ts';
import type { EndpointIndex } from '../tables/endpoint-index.ts';
import { ZoneBuilder } from './zone-builder.ts';

/** The port of DNS (RFC 1035, section 4.2). */
const DNS_PORT = 53;
/** Changes that come one after the other are told together, once in so long. */
const TELL_EVERY_MS = 50;

/** What {@link Names} works with. */
export interface NamesDeps {
  readonly clock: Clock;
  readonly log: Log;
  /** What the nodes announce. */
  readonly view: EndpointIndex;
  /** Runs a task at a time of the clock. @returns what takes it back */
  readonly schedule: (atMs: number, task: () => void) => () => void;
}

/** Where names are asked for, and of whom others. */
export interface NamesOptions {
  /** Where this host's own programs ask; absent: nowhere. */
  readonly stub?: { readonly host: string; readonly port: number };
  /** Who is asked for all other names; none: those that the host asks. */
  readonly upstreams: readonly { readonly host: string; readonly port: number }[];
}

/** An address where names are asked for. */
export type NameListen = DnsListenState & {
  /** The network that asks there; absent: the host. */
  readonly network?: string;
};

/** What a manager says that names follow from. */
export interface NamesSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
}

/**
 * The names of a node: keeps its DNS server by what the manager says and the nodes announce, and listens at
 * the gateways of all networks, and where the host's own programs ask. Zones are computed from the node's first
 * endpoint or query on.
 */
export class Names {
  readonly #deps: NamesDeps;
  readonly #options: NamesOptions;
  readonly #server: DnsServer;
  #sources: NamesSources = { networks: [], services: [] };
  #zones: ZoneBuilder | undefined;
  /** What the server was told of who is on several networks, by the text of the address. */
  #askers = new Map<string, readonly string[]>();
  /** Inputs of the last change of the server's addresses. */
  #listensFor:
    | { readonly networks: NamesSources['networks']; readonly hasIpv6: boolean }
    | undefined;
  #listens = '';
  #toldMs = Number.NEGATIVE_INFINITY;
  #takeBack: (() => void) | undefined;
  #isClosed = false;

  constructor(deps: NamesDeps, options: NamesOptions) {
    this.#deps = deps;
    this.#options = options;
    const upstreams = options.upstreams.map(({ host: address, port }) => ({ address, port }));
    const forward = upstreams.length === 0 ? {} : { upstreams };
    this.#server = DnsServer.start({ log: deps.log, forward, beforeStart: () => this.zones() });
  }

  /** Returns the zones. The first call computes them, and passes them to the server. */
  zones(): ZoneBuilder {
    if (this.#zones === undefined) {
      this.#zones = new ZoneBuilder(this.#deps.view);
      this.#defineZones(this.#zones);
    }
    return this.#zones;
  }

  /**
   * Takes what the manager says now. Where a server of the host has an address already, the others are served.
   *
   * @param hasIpv6 - Whether interfaces into the networks can have IPv6.
   * @throws {RangeError} if a gateway is no address
   */
  define(sources: NamesSources, hasIpv6: boolean): void {
    if (this.#isClosed) return;
    this.#sources = sources;
    if (this.#zones !== undefined) this.#defineZones(this.#zones);
    this.#listen(sources.networks, hasIpv6);
    this.#prepareForTasks();
  }

  /** What the nodes announce has changed: it is told soon. */
  viewChanged(): void {
    if (this.#isClosed || this.#takeBack !== undefined) return;
    if (this.#zones === undefined && !this.#hasEndpoint()) return;
    this.#takeBack = this.#deps.schedule(this.#toldMs + TELL_EVERY_MS, () => {
      this.#tell(this.zones());
      this.#prepareForTasks();
    });
  }

  /** Whether a socket of this host is one where names are asked for: who asks there is not out for a published port. */
  isOwn({ address, port }: Pick<Listener, 'address' | 'port'>): boolean {
    const own = parseIp(address);
    return this.#server.listening().some((one) => one.port === port && one.address === own);
  }

  /** Sets Docker's embedded DNS server of a container, which is asked for names that weft does not know. */
  setEngineResolver(address: Ip, resolver: EngineResolver | undefined): void {
    this.#server.setEngineResolver(address, resolver);
  }

  /** How it stands with each address. */
  listening(): readonly NameListen[] {
    return this.#server.listening().map((state) => {
      const networkId = state.scope.kind === 'host' ? undefined : state.scope.networkId;
      const network = this.#sources.networks.find(({ id }) => id === networkId)?.name;
      return { ...state, ...(network === undefined ? {} : { network }) };
    });
  }

  /** What the server counts. */
  counters(): ReturnType<DnsServer['counters']> {
    return this.#server.counters();
  }

  /** Falls silent. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#takeBack?.();
    await this.#server.close();
  }

  #defineZones(zones: ZoneBuilder): void {
    try {
      zones.define(this.#sources);
    } catch (error) {
      this.#deps.log.error({ error: String(error) }, 'cannot update the DNS zones');
    }
    this.#tell(zones);
  }

  #tell(zones: ZoneBuilder): void {
    this.#takeBack?.();
    this.#takeBack = undefined;
    this.#toldMs = this.#deps.clock.nowMs();
    const { networks, removed, nodes } = zones.changes();
    for (const network of networks) this.#server.setNetwork(network);
    for (const id of removed) this.#server.removeNetwork(id);
    if (nodes !== undefined) this.#server.setNodes(nodes);
    this.#tellAskers();
  }

  /** Starts the server's thread once this node has an endpoint, which may send queries. */
  #prepareForTasks(): void {
    if (this.#hasEndpoint()) this.#server.prepare();
  }

  #hasEndpoint(): boolean {
    const [first] = this.#deps.view.own();
    return first !== undefined;
  }

  /** Whoever is on several networks may ask on one for the names of all. */
  #tellAskers(): void {
    const askers = askersOf(this.#deps.view);
    for (const text of this.#askers.keys()) {
      if (!askers.has(text)) this.#server.setVisible(parseIp(text), []);
    }
    for (const [text, networkIds] of askers) {
      if (this.#askers.get(text)?.join() === networkIds.join()) continue;
      this.#server.setVisible(parseIp(text), networkIds);
    }
    this.#askers = askers;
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
    if (text === this.#listens) return; // what is taken is tried again without a word
    this.#listens = text;
    this.#server.listen(listens);
  }
}

/** The networks of this node's endpoints that are on several, by the text of each of their addresses. */
function askersOf(view: EndpointIndex): Map<string, readonly string[]> {
  const byOwner = Map.groupBy(view.own(), ({ taskId }) => taskId);
  const askers = new Map<string, readonly string[]>();
  for (const records of byOwner.values()) {
    if (records.length < 2) continue;
    const sorted = records.toSorted((a, b) => Number(b.primary) - Number(a.primary));
    const networkIds = sorted.map(({ networkId }) => networkId);
    for (const { address, address6 } of records) {
      askers.set(formatIp(address), networkIds);
      if (address6 !== undefined) askers.set(formatIp(address6), networkIds);
    }
  }
  return askers;
}
