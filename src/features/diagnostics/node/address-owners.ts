import { append } from '../../../core/collections.ts';
import { type Ip, parseIp } from '../../../core/net/ip.ts';
import { type Named, namedTask } from '../../../node/common/find-named.ts';
import { type NetworkMarks, traitsOf } from '../../../protocol/network-traits.ts';
import { HOST_SCOPE } from '../../../routing-mesh/verdict.ts';

export interface NamedNetwork extends Named, NetworkMarks {
  readonly vni: number;
  readonly gateway?: string;
  readonly gateway6?: string;
}

export interface NamedService extends Named {
  readonly vips: readonly { networkId: string; address: string; address6?: string }[];
  readonly ingressVip?: string;
  readonly ingressVip6?: string;
  readonly http?: { readonly vip: string };
  /** Host-local VIPs through which this host forwards the service's host-mode published ports. */
  readonly hostVips?: readonly string[];
}

export interface NamedEndpoint {
  readonly networkId: string;
  readonly address: Ip;
  readonly address6?: Ip;
  readonly mac?: number;
  readonly taskId: string;
  readonly serviceId: string;
  readonly names?: readonly string[];
  /** Monotonic time until which the endpoint has existed. Absent while it exists. */
  readonly untilUs?: number;
}

export interface ClusterNames {
  readonly networks: readonly NamedNetwork[];
  readonly services: readonly NamedService[];
  readonly endpoints: readonly NamedEndpoint[];
}

export type OwnedKey = Ip | `mac ${number}`;

export interface Owner {
  readonly kind: 'gateway' | 'vip' | 'endpoint';
  readonly service?: Named | undefined;
  readonly task?: Named;
  readonly untilUs?: number | undefined;
}

/**
 * Snapshot of the owners of addresses, for one request. A scope is a VNI, or `HOST_SCOPE` for the
 * VIPs of published ports. Flow records have `PartyDirectory`, whose lookups do not allocate.
 */
export class AddressOwners {
  /** Tasks of all endpoints, also of those on unknown networks. */
  readonly tasks: Named[] = [];
  /** Owners by scope and address or MAC. BOUNDED by the given names. */
  readonly #owners = new Map<string, Owner[]>();

  constructor({ networks, services, endpoints }: ClusterNames) {
    const vnis = new Map(networks.map(({ id, vni }) => [id, vni]));
    const byId = new Map(services.map((service) => [service.id, service]));
    for (const { vni, gateway, gateway6 } of networks) {
      this.#add(vni, parseAll(gateway, gateway6), { kind: 'gateway' });
    }
    const proxied = networks.filter((network) => traitsOf(network).hasRouteVips);
    for (const service of services) {
      const { vips, ingressVip, ingressVip6, hostVips = [] } = service;
      const owner = { kind: 'vip', service } as const;
      for (const { networkId, address, address6 } of vips) {
        this.#add(vnis.get(networkId), parseAll(address, address6), owner);
      }
      for (const { vni } of proxied) this.#add(vni, parseAll(service.http?.vip), owner);
      this.#add(HOST_SCOPE, parseAll(ingressVip, ingressVip6, ...hostVips), owner);
    }
    for (const { networkId, address, address6, mac, taskId: id, ...more } of endpoints) {
      const task = namedTask({ id, name: more.names?.[0] ?? id });
      const service = byId.get(more.serviceId);
      const keys = [address, address6, mac === undefined ? undefined : `mac ${mac}`];
      this.#add(vnis.get(networkId), keys, {
        kind: 'endpoint',
        service,
        task,
        untilUs: more.untilUs,
      });
      this.tasks.push(task);
    }
  }

  /** Lists the gateway, VIPs and endpoints that have an address, each in the given order. */
  at(scope: number, key: OwnedKey): readonly Owner[] {
    return this.#owners.get(`${scope} ${key}`) ?? [];
  }

  #add(scope: number | undefined, keys: readonly (Ip | string | undefined)[], owner: Owner): void {
    if (scope === undefined) return;
    for (const key of keys) if (key !== undefined) append(this.#owners, `${scope} ${key}`, owner);
  }
}

function parseAll(...addresses: readonly (string | undefined)[]): Ip[] {
  return addresses.flatMap((address) => (address === undefined ? [] : parseIp(address)));
}
