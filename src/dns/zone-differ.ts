import type {
  NumberedEndpoint,
  ZoneChange,
  ZoneEndpoint,
  ZoneNetwork,
  ZoneService,
} from './zone.ts';

/** Last known endpoints of a service or network, with the IDs by which zone changes name them. */
class EndpointNumbers {
  #list: readonly ZoneEndpoint[] = [];
  #ids = new Map<ZoneEndpoint, number>();

  /** Replaces the list. Returns the removed IDs and the added endpoints, if there are any. */
  update(
    list: readonly ZoneEndpoint[],
    newId: () => number,
  ): { readonly gone: readonly number[]; readonly added: readonly NumberedEndpoint[] } | undefined {
    if (list === this.#list) return undefined;
    const before = this.#ids;
    const ids = new Map<ZoneEndpoint, number>();
    const fresh: ZoneEndpoint[] = [];
    for (const endpoint of list) {
      const id = before.get(endpoint);
      if (id === undefined) fresh.push(endpoint);
      else ids.set(endpoint, id);
    }
    const left = [...before].filter(([endpoint]) => !ids.has(endpoint));
    const added = this.#match(fresh, left, ids, newId);
    this.#list = list;
    this.#ids = ids;
    const gone = left.map(([, id]) => id);
    return gone.length > 0 || added.length > 0 ? { gone, added } : undefined;
  }

  /**
   * Finds the endpoints of a new snapshot that equal an endpoint of the previous snapshot. Each
   * such endpoint keeps its ID, and its old entry is removed from the list `left`.
   *
   * @returns the other endpoints of the new snapshot, with new IDs
   */
  #match(
    fresh: readonly ZoneEndpoint[],
    left: [ZoneEndpoint, number][],
    ids: Map<ZoneEndpoint, number>,
    newId: () => number,
  ): NumberedEndpoint[] {
    // Group the previous IDs by names, addresses and eligibility, in which several may be equal.
    const known = new Map<string, number[]>();
    for (const [endpoint, id] of fresh.length > 0 ? left : []) {
      const content = contentOf(endpoint);
      known.set(content, [...(known.get(content) ?? []), id]);
    }
    const matched = new Set<number>();
    const added: NumberedEndpoint[] = [];
    for (const endpoint of fresh) {
      const same = known.get(contentOf(endpoint))?.pop();
      const id = same ?? newId();
      ids.set(endpoint, id);
      if (same === undefined) added.push({ id, endpoint });
      else matched.add(same);
    }
    const others = left.filter(([, id]) => !matched.has(id));
    left.splice(0, left.length, ...others);
    return added;
  }
}

interface KnownService {
  head: ZoneService;
  readonly endpoints: EndpointNumbers;
}

interface KnownNetwork {
  network: ZoneNetwork;
  /** Services of the previous snapshot, by name. BOUNDED by the services on the network. */
  readonly services: Map<string, KnownService>;
  readonly others: EndpointNumbers;
}

/**
 * Converter from full snapshots of a network's services and endpoints to incremental DNS zone
 * changes. Unchanged services and endpoints produce no zone change. Objects reused from the
 * previous snapshot are skipped without comparison, which saves time. Memory use is BOUNDED by the
 * latest snapshot of each network.
 */
export class ZoneDiffer {
  readonly #networks = new Map<string, KnownNetwork>();
  #lastId = 0;

  /** Stores a snapshot. Returns the changes since the previous one, in the order to apply them. */
  set(network: ZoneNetwork): ZoneChange[] {
    const changes: ZoneChange[] = [];
    let known = this.#networks.get(network.id);
    if (known === undefined || !hasSameHead(known.network, network)) {
      const { services: _services, endpoints: _endpoints, ...head } = network;
      changes.push({ kind: 'network', ...head });
    }
    known ??= { network, services: new Map(), others: new EndpointNumbers() };
    known.network = network;
    this.#networks.set(network.id, known);
    const names = new Set(network.services.map(({ name }) => name));
    for (const name of known.services.keys()) {
      if (names.has(name)) continue;
      known.services.delete(name);
      changes.push({ kind: 'serviceGone', networkId: network.id, name });
    }
    for (const service of network.services) this.#service(known, service, changes);
    this.#endpoints(known.others, network, undefined, changes);
    return changes;
  }

  /** Removes a network and returns the resulting DNS zone changes. */
  remove(networkId: string): ZoneChange[] {
    return this.#networks.delete(networkId) ? [{ kind: 'networkGone', id: networkId }] : [];
  }

  /** Returns the DNS zone changes that recreate the records of all networks from scratch. */
  all(): ZoneChange[] {
    const networks = [...this.#networks.values()].map(({ network }) => network);
    this.#networks.clear();
    return networks.flatMap((network) => this.set(network));
  }

  #service({ network, services }: KnownNetwork, service: ZoneService, changes: ZoneChange[]): void {
    let known = services.get(service.name);
    if (known?.head === service) return;
    if (known === undefined || headOf(known.head) !== headOf(service)) {
      const { name, aliases, vips, ports } = service;
      changes.push({
        kind: 'service',
        networkId: network.id,
        head: { name, aliases, vips, ports },
      });
    }
    known ??= { head: service, endpoints: new EndpointNumbers() };
    known.head = service;
    services.set(service.name, known);
    this.#endpoints(known.endpoints, network, service, changes);
  }

  #endpoints(
    known: EndpointNumbers,
    network: ZoneNetwork,
    service: ZoneService | undefined,
    changes: ZoneChange[],
  ): void {
    const list = (service ?? network).endpoints;
    const change = known.update(list, () => ++this.#lastId);
    if (change === undefined) return;
    changes.push({ kind: 'endpoints', networkId: network.id, service: service?.name, ...change });
  }
}

function hasSameHead(a: ZoneNetwork, b: ZoneNetwork): boolean {
  const head = ({ name, subnet, subnet6, isInternal }: ZoneNetwork): string =>
    JSON.stringify([name, subnet, subnet6, isInternal]);
  return head(a) === head(b);
}

function headOf({ name, aliases, vips, ports }: ZoneService): string {
  return JSON.stringify([name, aliases, vips, ports]);
}

function contentOf({ names, addresses, serves, isStarting }: ZoneEndpoint): string {
  return JSON.stringify([names, addresses, serves, isStarting]);
}
