import { networkInterfaces } from 'node:os';
import type { Log } from '../../core/capabilities.ts';
import { cidrAround, formatIpCidr, ipCidrContains } from '../../core/cidr.ts';
import { formatIp, type Ip, isIpv6, parseIp } from '../../core/ip.ts';
import { addressProbe } from '../../io/linux/address-claims.ts';
import { getLink } from '../../io/linux/links.ts';
import { NeighborSocket, type NeighborSocketOptions } from '../../io/linux/neighbor-socket.ts';
import { HOST_DEVICE } from '../host-network/host-interface.ts';
import { announcementFrame, answerFrame, readNeighborFrame } from './neighbor-frames.ts';

export interface AddressLinksDeps {
  readonly log: Log;
  /** Checks whether this node holds an address. */
  readonly holds: (address: string) => boolean;
  /** Called when another host presents a floating address as its own. */
  readonly contested: (address: string) => void;
}

/** Interface on the subnet of a floating address. */
interface Place {
  readonly address: Ip;
  readonly device: string;
  readonly mac: string;
  readonly subnet: string;
}

/** Open socket for the addresses of one family on one interface. */
interface Listener {
  readonly socket: NeighborSocket;
  readonly places: readonly Place[];
}

/**
 * This host's links to the floating addresses. The agent itself answers ARP and Neighbor Discovery,
 * so the answers end with the agent's process.
 */
export class AddressLinks {
  readonly #deps: AddressLinksDeps;
  /** Listeners by their settings as JSON. The map is BOUNDED by the floating addresses. */
  #listeners: ReadonlyMap<string, Listener> = new Map();
  /** Place and socket by address. The map is BOUNDED by the floating addresses. */
  #places: ReadonlyMap<string, Place & { readonly socket: NeighborSocket }> = new Map();
  #failure: string | undefined;

  constructor(deps: AddressLinksDeps) {
    this.#deps = deps;
  }

  /** Subnet of each address for which this host has a link. */
  get subnets(): ReadonlyMap<string, string> {
    return new Map([...this.#places].map(([address, { subnet }]) => [address, subnet]));
  }

  /** True if the last {@link follow} could not open a socket. */
  get hasFailed(): boolean {
    return this.#failure !== undefined;
  }

  deviceOf(address: string): string | undefined {
    return this.#places.get(address)?.device;
  }

  /** Listens for `addresses` on the interfaces of their subnets. Calls must not overlap. */
  async follow(addresses: readonly string[]): Promise<void> {
    const groups = Map.groupBy(findPlaces(addresses), (at) => `${at.device} ${isIpv6(at.address)}`);
    const listeners = new Map<string, Listener>();
    let failure: string | undefined;
    for (const places of groups.values()) {
      try {
        await this.#listen(places, listeners);
      } catch (error) {
        failure = String(error);
      }
    }
    if (failure !== undefined && failure !== this.#failure) {
      this.#deps.log.error({ error: failure }, 'cannot listen for a floating address');
    }
    this.#failure = failure;
    for (const [key, { socket }] of this.#listeners) if (!listeners.has(key)) socket.close();
    const added = [...listeners].filter(([key]) => !this.#listeners.has(key));
    this.#listeners = listeners;
    this.#places = new Map(
      [...listeners.values()].flatMap(({ socket, places }) =>
        places.map((place) => [formatIp(place.address), { ...place, socket }] as const),
      ),
    );
    // A held address may now have another interface or MAC.
    for (const { address } of added.flatMap(([, { places }]) => places)) {
      if (this.#deps.holds(formatIp(address))) this.announce(formatIp(address));
    }
  }

  announce(address: string): void {
    const place = this.#places.get(address);
    place?.socket.send(announcementFrame(place.address, place.mac));
  }

  /** Asks whether another host has the address, without changing any neighbor cache. */
  probe(address: string): void {
    const place = this.#places.get(address);
    place?.socket.send(addressProbe(place.mac, place.address));
  }

  async #listen(places: readonly Place[], listeners: Map<string, Listener>): Promise<void> {
    const [{ device = '', mac = '' } = {}] = places;
    const link = await getLink(device);
    if (link?.isEthernet !== true) return;
    const addresses = places.map(({ address }) => address);
    const options: NeighborSocketOptions = { index: link.index, addresses };
    const key = JSON.stringify([options.index, places]);
    const open = (): Listener => {
      const socket = new NeighborSocket(options, (frame) => {
        const { asked, claimed } = readNeighborFrame(frame, mac);
        if (claimed !== undefined && addresses.includes(claimed)) {
          this.#deps.contested(formatIp(claimed));
        }
        if (asked !== undefined && addresses.includes(asked) && this.#deps.holds(formatIp(asked))) {
          socket.send(answerFrame(frame, mac));
        }
      });
      return { socket, places };
    };
    listeners.set(key, this.#listeners.get(key) ?? open());
  }
}

/**
 * Finds the interface with the smallest subnet around each address. Node.js lists only interfaces
 * with carrier. Omits an address that an interface has as its own.
 */
function findPlaces(addresses: readonly string[]): Place[] {
  if (addresses.length === 0) return [];
  const own = Object.entries(networkInterfaces())
    .flatMap(([label, entries = []]) =>
      entries.flatMap(({ address, cidr, mac }) => {
        const [device = ''] = label.split(':'); // An alias has a label such as eth0:1.
        if (cidr === null || device === HOST_DEVICE) return [];
        const ip = parseIp(address);
        return [{ ip, device, mac, subnet: cidrAround(ip, Number(cidr.split('/')[1])) }];
      }),
    )
    .sort((a, b) => b.subnet.prefix - a.subnet.prefix);
  return addresses.map(parseIp).flatMap((address) => {
    const found = own.find(({ subnet }) => ipCidrContains(subnet, address));
    if (found === undefined || own.some(({ ip }) => ip === address)) return [];
    return [{ address, device: found.device, mac: found.mac, subnet: formatIpCidr(found.subnet) }];
  });
}
