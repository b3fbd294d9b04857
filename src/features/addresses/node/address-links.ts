import type { Log } from '../../../core/capabilities.ts';
import { formatIp, type Ip, isIpv6, parseIp } from '../../../core/net/ip.ts';
import { addressProbe } from '../../../io/linux/address-claims.ts';
import { isClosedInterface } from '../../../node/host-network/closed-interfaces.ts';
import { findPlaces, type Place, type WantedAddress } from './address-places.ts';
import type { Frame } from './frame-schedule.ts';
import {
  announcementFrame,
  answerFrame,
  ETHERTYPE_ECHO,
  echoRequestFrame,
  readEchoFrame,
  readNeighborFrame,
} from './neighbor-frames.ts';
import { NeighborSocket } from './neighbor-socket.ts';

export interface AddressLinksDeps {
  readonly log: Log;
  readonly holds: (address: string) => boolean;
  /** Called when another host presents a floating address as its own. */
  readonly contested: (address: string) => void;
  /** Called when a client asks the whole link for a floating address. */
  readonly searched: (address: string) => void;
  /** Called when a peer answers {@link AddressLinks.requestEcho}. */
  readonly echoed: (nonce: Uint8Array) => void;
}

interface Sockets {
  readonly neighbors: NeighborSocket;
  readonly echoes: NeighborSocket;
}

/** The agent itself answers ARP and Neighbor Discovery, so the answers end with its process. */
export class AddressLinks {
  readonly #deps: AddressLinksDeps;
  /** Sockets by their settings. The map is BOUNDED by the floating addresses. */
  #sockets: ReadonlyMap<string, NeighborSocket> = new Map();
  /** Place and sockets by address. The map is BOUNDED by the floating addresses. */
  #places: ReadonlyMap<string, Place & Sockets> = new Map();
  /** Interfaces of IPv4 addresses, and whether forwarding was off there. BOUNDED likewise. */
  #closed: ReadonlyMap<string, boolean> = new Map();
  #failure: string | undefined;

  constructor(deps: AddressLinksDeps) {
    this.#deps = deps;
  }

  /** Place of each address that this host can serve. */
  get places(): ReadonlyMap<string, Place> {
    return this.#places;
  }

  /** True if the last {@link follow} could not open a socket, or forwarding has changed since. */
  get isOutdated(): boolean {
    const hasChanged = [...this.#closed].some(([device, was]) => isClosedInterface(device) !== was);
    return hasChanged || this.#failure !== undefined;
  }

  /** Listens for the addresses on their interfaces. Calls must not overlap. */
  async follow(wanted: readonly WantedAddress[]): Promise<void> {
    const found = [...(await findPlaces(wanted))].map(([text, at]) => ({ ip: parseIp(text), at }));
    const groups = Map.groupBy(found, ({ ip, at }) => `${at.device} ${isIpv6(ip)}`);
    const sockets = new Map<string, NeighborSocket>();
    const places = new Map<string, Place & Sockets>();
    const closed = new Map<string, boolean>();
    let failure: string | undefined;
    for (const [first, ...others] of groups.values()) {
      if (first === undefined) continue;
      // Linux forwards IPv6 regardless of the interface's own setting.
      if (!isIpv6(first.ip)) closed.set(first.at.device, isClosedInterface(first.at.device));
      if (!isIpv6(first.ip) && closed.get(first.at.device) === true) continue;
      const group = [first, ...others];
      try {
        const opened = this.#listen(
          first.at,
          group.map(({ ip }) => ip),
          sockets,
        );
        for (const { ip, at } of group) places.set(formatIp(ip), { ...at, ...opened });
      } catch (error) {
        failure = String(error);
      }
    }
    if (failure !== undefined && failure !== this.#failure) {
      this.#deps.log.error({ error: failure }, 'cannot listen for a floating address');
    }
    this.#failure = failure;
    for (const [key, socket] of this.#sockets) if (!sockets.has(key)) socket.close();
    this.#sockets = sockets;
    this.#places = places;
    this.#closed = closed;
  }

  /** Sends an announcement, or a probe, which changes no neighbor cache. */
  send({ kind, address }: Frame): void {
    const place = this.#places.get(address);
    const ip = parseIp(address);
    place?.neighbors.send(
      kind === 'probe' ? addressProbe(place.mac, ip) : announcementFrame(ip, place.mac),
    );
  }

  /** Asks the peer with the MAC `to` for an echo on the link of an address. */
  requestEcho(address: string, to: Uint8Array, nonce: Uint8Array): void {
    const place = this.#places.get(address);
    place?.echoes.send(echoRequestFrame(to, place.mac, nonce));
  }

  /** Opens or keeps the sockets for addresses of one family, and adds the sockets to `sockets`. */
  #listen({ index, mac }: Place, addresses: Ip[], sockets: Map<string, NeighborSocket>): Sockets {
    const { holds, contested, searched, echoed } = this.#deps;
    const open = (...[options, onFrame]: ConstructorParameters<typeof NeighborSocket>) => {
      const key = JSON.stringify([options, mac]);
      const socket =
        sockets.get(key) ?? this.#sockets.get(key) ?? new NeighborSocket(options, onFrame);
      sockets.set(key, socket);
      return socket;
    };
    const neighbors: NeighborSocket = open({ index, addresses }, (frame) => {
      const { asked, claimed, isSearch } = readNeighborFrame(frame, mac);
      if (claimed !== undefined && addresses.includes(claimed)) contested(formatIp(claimed));
      if (asked === undefined || !addresses.includes(asked)) return;
      if (holds(formatIp(asked))) neighbors.send(answerFrame(frame, mac));
      if (isSearch === true) searched(formatIp(asked));
    });
    const echoes: NeighborSocket = open({ index, etherType: ETHERTYPE_ECHO }, (frame) => {
      const { reply, nonce } = readEchoFrame(frame, mac);
      if (reply !== undefined) echoes.send(reply);
      if (nonce !== undefined) echoed(nonce);
    });
    return { neighbors, echoes };
  }
}
