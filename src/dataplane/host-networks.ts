import { AddressMap } from '../core/net/address-map.ts';
import type { AddressWords } from '../core/net/address-words.ts';
import { type Packet, PROTO_TCP, PROTO_UDP } from '../core/net/packet.ts';
import { SubnetMap } from '../core/net/subnet-map.ts';
import { isIcmpError } from '../routing-mesh/icmp-error.ts';
import type { Network } from '../vxlan/fdb.ts';
import type { Peer } from './peers.ts';
import type { Port } from './port.ts';

/** Port on which each network's gateway address serves DNS (RFC 1035 section 4.2). */
export const DNS_PORT = 53;

/** Overlay network as seen from the host interface. */
type HostNetwork = Network<Port, Peer>;

/**
 * Index that finds the overlay network for a packet of the host interface, by gateway address or
 * subnet. The host serves DNS on every gateway address, and can reach the subnets of networks with
 * `hostReach`.
 *
 * The index is BOUNDED by the number of networks that the manager assigns to this node.
 */
export class HostNetworks {
  readonly #byGateway = new AddressMap<HostNetwork>();
  readonly #bySubnet = new SubnetMap<HostNetwork>();

  /** Adds a network. To replace one, call {@link HostNetworks.delete} on the old one first. */
  add(network: HostNetwork): void {
    for (const gateway of network.gateways) this.#byGateway.set(gateway.toIp(), network);
    if (!network.hostReach) return;
    for (const subnet of network.subnets) this.#bySubnet.set(subnet, network);
  }

  /** Removes a network. A gateway or subnet that now belongs to another one stays indexed. */
  delete(network: HostNetwork): void {
    for (const gateway of network.gateways) {
      if (this.#byGateway.find(gateway) === network) this.#byGateway.delete(gateway.toIp());
    }
    for (const subnet of network.subnets) {
      if (this.#bySubnet.get(subnet) === network) this.#bySubnet.delete(subnet);
    }
  }

  /** Returns the network whose gateway has `address`. Allocates nothing. */
  ofGateway(address: AddressWords): HostNetwork | undefined {
    return this.#byGateway.find(address);
  }

  /** Returns the host-reachable network whose subnet contains `address`. Allocates nothing. */
  reached(address: AddressWords): HostNetwork | undefined {
    return this.#bySubnet.find(address);
  }
}

/** Checks whether a packet to a gateway is a DNS query. Fragmented queries are not supported. */
export function isDnsQuery({ protocol, destinationPort, isFragment }: Packet): boolean {
  return destinationPort === DNS_PORT && hasPorts(protocol) && !isFragment;
}

/**
 * Checks whether a packet that the host sends from a gateway address can be a response to a DNS
 * query.
 * ICMP errors qualify, because the kernel sends one if no server listens. Non-first fragments
 * qualify too: they have no port, and are useless without the first fragment.
 */
export function isDnsResponse(packet: Packet): boolean {
  const { protocol, sourcePort, isLaterFragment } = packet;
  if (isIcmpError(packet)) return true;
  return hasPorts(protocol) && (isLaterFragment || sourcePort === DNS_PORT);
}

function hasPorts(protocol: number): boolean {
  return protocol === PROTO_UDP || protocol === PROTO_TCP;
}
