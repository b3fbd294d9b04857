import {
  type Ipv4,
  type Ipv4Cidr,
  type Mac,
  type MacWords,
  macWords,
} from '../core/net/address.ts';
import { AddressMap } from '../core/net/address-map.ts';
import { AddressWords, isLinkLocalOf, linkLocalOf } from '../core/net/address-words.ts';
import type { IpCidr, Ipv6Cidr } from '../core/net/cidr.ts';
import type { Ipv6 } from '../core/net/ip.ts';

/** Universal/local bit in a MAC's upper 16 bits, which EUI-64 inverts (RFC 4291 appendix A). */
const UNIVERSAL_BIT = 0x0200;

/** Service id of a container that may still join a service. No service has this id. */
export const JOINING_SERVICE = '?';

/** IP addresses and MAC that identify an endpoint on its network. */
export interface EndpointNames {
  readonly address: Ipv4;
  /** IPv6 address. Set only on a dual-stack network. */
  readonly address6?: Ipv6;
  readonly mac: Mac;
}

/** FDB entry: an endpoint's addresses and its location, a local switch port or a peer's VTEP. */
export class Endpoint<Port, Peer> implements EndpointNames, MacWords {
  readonly address: Ipv4;
  readonly address6?: Ipv6;
  readonly macHigh: number;
  readonly macLow: number;
  /** Id of the service as which traffic rules see the endpoint. Empty without a service. */
  serviceId: string;
  /** Switch port of a local endpoint. Undefined for a remote endpoint. */
  readonly port: Port | undefined;
  /** VTEP of a remote endpoint. Undefined for a local endpoint. */
  readonly peer: Peer | undefined;

  constructor(
    names: EndpointNames & { readonly serviceId?: string },
    where: { readonly port: Port } | { readonly peer: Peer },
  ) {
    this.address = names.address;
    if (names.address6 !== undefined) this.address6 = names.address6;
    const { macHigh, macLow } = macWords(names.mac);
    this.macHigh = macHigh;
    this.macLow = macLow;
    this.serviceId = names.serviceId ?? '';
    this.port = 'port' in where ? where.port : undefined;
    this.peer = 'peer' in where ? where.peer : undefined;
  }

  /** Computed on demand, because stored 48 bits cost a heap object. Not for per-packet code. */
  get mac(): Mac {
    return this.macHigh * 0x1_0000_0000 + (this.macLow >>> 0);
  }

  /** Address derived from the MAC. Allocates, so per-packet code must not use it. */
  get linkLocal(): AddressWords {
    return linkLocalOf(this.mac);
  }
}

export interface NetworkAddresses {
  readonly subnet: Ipv4Cidr;
  readonly gateway: Ipv4;
  /** IPv6 subnet and gateway. Both are set only on a dual-stack network. */
  readonly subnet6?: Ipv6Cidr;
  readonly gateway6?: Ipv6;
  /** True for the ingress network. Its hosts are not in the FDB, but behind the gateway. */
  readonly ingress?: boolean;
  /** True if endpoints cannot open flows to each other, and only `vipClientId` may use the VIPs. */
  readonly isIsolated?: boolean;
  /** ID of a service. */
  readonly vipClientId?: string;
  /** True if the backends of its VIPs get the flows as from outside clients. */
  readonly hasOutsideClients?: boolean;
  /** True if hosts can reach the network's endpoints and VIPs by address. */
  readonly hostReach?: boolean;
  /** False if the network's flows must stay on the userspace path. Default true. */
  readonly hasFastPath?: boolean;
}

/**
 * FDB of one overlay network, indexed by MAC and by IPv4 and IPv6 address. Entries come only from
 * the nodes' announcements; nothing is learned from packets.
 *
 * The FDB is BOUNDED by the size of the subnet: each address has at most one endpoint.
 */
export class Network<Port, Peer> {
  readonly vni: number;
  readonly subnet: Ipv4Cidr;
  readonly gateway: Ipv4;
  readonly ingress: boolean;
  readonly isIsolated: boolean;
  readonly vipClientId: string | undefined;
  readonly hasOutsideClients: boolean;
  readonly hostReach: boolean;
  readonly hasFastPath: boolean;
  /** Subnets and gateways of the network, one per address family, IPv4 first. */
  readonly subnets: readonly IpCidr[];
  readonly gateways: readonly AddressWords[];
  readonly #byAddress = new AddressMap<Endpoint<Port, Peer>>();
  /** Endpoints by the low 32 bits of their MAC, which are unique if derived from an address. */
  readonly #byMac = new Map<number, Endpoint<Port, Peer>>();
  /** Endpoints whose low 32 MAC bits collide with those of another, which is rare. */
  #sameLow: readonly Endpoint<Port, Peer>[] = [];

  constructor(vni: number, addresses: NetworkAddresses) {
    const { subnet, gateway, subnet6, gateway6, ingress, hostReach } = addresses;
    this.vni = vni;
    this.subnet = subnet;
    this.gateway = gateway;
    this.ingress = ingress === true;
    this.isIsolated = addresses.isIsolated === true;
    this.vipClientId = addresses.vipClientId;
    this.hasOutsideClients = addresses.hasOutsideClients === true;
    this.hostReach = hostReach === true;
    this.hasFastPath = addresses.hasFastPath !== false;
    this.subnets = subnet6 === undefined ? [subnet] : [subnet, subnet6];
    const gateways = gateway6 === undefined ? [gateway] : [gateway, gateway6];
    this.gateways = gateways.map((address) => AddressWords.of(address));
  }

  get size(): number {
    return this.#byMac.size + this.#sameLow.length;
  }

  endpoints(): readonly Endpoint<Port, Peer>[] {
    return [...this.#byMac.values(), ...this.#sameLow];
  }

  /** Returns the gateway address in `family`, or undefined if the network lacks that family. */
  gatewayOf(family: 4 | 6): AddressWords | undefined {
    return this.gateways[family === 4 ? 0 : 1];
  }

  /** Checks whether `address` is the network's IPv4 or IPv6 gateway. Allocates nothing. */
  isGateway(address: AddressWords): boolean {
    return this.gatewayOf(address.isIpv4 ? 4 : 6)?.equals(address) === true;
  }

  /** Returns the endpoint that has the given IPv4 address. Per-packet code uses `find` instead. */
  byAddress(address: Ipv4): Endpoint<Port, Peer> | undefined {
    return this.#byAddress.get(address);
  }

  /** Finds an endpoint, also by its link-local address. Allocates nothing. */
  find(address: AddressWords): Endpoint<Port, Peer> | undefined {
    return this.#byAddress.find(address) ?? this.#byLinkLocal(address);
  }

  /** Finds an endpoint by the MAC at `offset`. Passing 48 bits as a number could allocate. */
  byMacAt(view: DataView, offset: number): Endpoint<Port, Peer> | undefined {
    return this.#withMac(view.getUint16(offset), view.getInt32(offset + 2));
  }

  #withMac(macHigh: number, macLow: number): Endpoint<Port, Peer> | undefined {
    const found = this.#byMac.get(macLow);
    if (found === undefined || found.macHigh === macHigh) return found;
    for (let index = 0; index < this.#sameLow.length; index += 1) {
      const other = this.#sameLow[index];
      if (other?.macLow === macLow && other.macHigh === macHigh) return other;
    }
    return undefined;
  }

  /** Returns the endpoints that a new one would replace, as they share an address or the MAC. */
  conflicts({ address, address6, mac }: EndpointNames): Set<Endpoint<Port, Peer>> {
    const { macHigh, macLow } = macWords(mac);
    const conflicts = [
      this.#byAddress.get(address),
      address6 === undefined ? undefined : this.#byAddress.get(address6),
      this.#withMac(macHigh, macLow),
    ];
    return new Set(conflicts.filter((endpoint) => endpoint !== undefined));
  }

  /** Adds `endpoint`, replacing any endpoints that share one of its IP addresses or its MAC. */
  set(endpoint: Endpoint<Port, Peer>): void {
    for (const { address } of this.conflicts(endpoint)) this.delete(address);
    this.#byAddress.set(endpoint.address, endpoint);
    if (endpoint.address6 !== undefined) this.#byAddress.set(endpoint.address6, endpoint);
    if (this.#byMac.has(endpoint.macLow)) this.#sameLow = [...this.#sameLow, endpoint];
    else this.#byMac.set(endpoint.macLow, endpoint);
  }

  /** Removes the endpoint with this IPv4 address from all indexes. */
  delete(address: Ipv4): void {
    const known = this.#byAddress.get(address);
    if (known === undefined) return;
    this.#byAddress.delete(address);
    if (known.address6 !== undefined) this.#byAddress.delete(known.address6);
    this.#forgetMac(known);
  }

  #forgetMac(known: Endpoint<Port, Peer>): void {
    if (this.#byMac.get(known.macLow) !== known) {
      this.#sameLow = this.#sameLow.filter((one) => one !== known);
      return;
    }
    this.#byMac.delete(known.macLow);
    const next = this.#sameLow.find((one) => one.macLow === known.macLow);
    if (next === undefined) return;
    this.#byMac.set(next.macLow, next);
    this.#sameLow = this.#sameLow.filter((one) => one !== next);
  }

  /** An EUI-64 link-local address embeds the MAC around `fffe` (RFC 4291 appendix A). */
  #byLinkLocal(address: AddressWords): Endpoint<Port, Peer> | undefined {
    const low = ((address.w2 << 16) & 0xff00_0000) | (address.w3 & 0x00ff_ffff);
    const high = (address.w2 >>> 16) ^ UNIVERSAL_BIT;
    const found = this.#withMac(high, low);
    return found !== undefined && isLinkLocalOf(found, address) ? found : undefined;
  }
}
