import {
  formatIpv4,
  GATEWAY_MAC,
  macOfIpv4,
  parseCidr,
  parseIpv4,
} from '../../src/core/net/address.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { formatIpPort, type Ip, type Ipv6, ipFromWords, isIpv6 } from '../../src/core/net/ip.ts';
import { ETHERTYPE_ARP, PROTO_ICMP, PROTO_ICMPV6 } from '../../src/core/net/packet.ts';
import { DROP_REASONS } from '../../src/dataplane/counters.ts';
import type { Decision } from '../../src/dataplane/decision.ts';
import { PeerCounters } from '../../src/dataplane/peer-counters.ts';
import { type Peer, Peers } from '../../src/dataplane/peers.ts';
import { Port } from '../../src/dataplane/port.ts';
import { Switch } from '../../src/dataplane/switch.ts';
import { connectionTableBytes } from '../../src/routing-mesh/connections/connection-table.ts';
import { Mesh } from '../../src/routing-mesh/mesh.ts';
import {
  Endpoint,
  type EndpointNames,
  Network,
  type NetworkAddresses,
} from '../../src/vxlan/fdb.ts';
import { endpoint, endpointText } from '../routing-mesh/packets.ts';
import { readMac, writeMac } from '../support/samples/macs.ts';
import { ethernetFrame, type FrameSpec, parsedAt } from './frames.ts';
import { TRACKED } from './test-tracking.ts';

export const NOW_MS = 1_790_000_000_000;
export const BLUE = 4096;
export const RED = 4097;
const HOST_SCOPE = 0;

// Test addresses. They lie above 128.0.0.0 and exceed V8's small integers, which exposes accidental
// allocations.
const ADDRESSES = {
  alice: '240.0.1.11',
  bob: '240.0.1.12',
  carol: '240.0.2.11',
  remote: '240.0.1.13',
  host: '240.255.0.2',
} as const;
type Name = keyof typeof ADDRESSES;
const NAMES = Object.keys(ADDRESSES) as readonly Name[];
type Macs = Readonly<Record<Name, number>>;
const MACS = macsBy((name) => macOfIpv4(parseIpv4(ADDRESSES[name])));
/** MACs like those that container engines choose. Two of them share their low 32 bits. */
export const FOREIGN_MACS: Macs = {
  alice: 0x0a42_8000_0001,
  bob: 0x0ed7_8000_0001,
  carol: 0x02d7_f173_20c5,
  remote: 0xfe16_3e11_0af8,
  host: 0x02d7_0000_0000,
};

function macsBy(make: (name: Name) => number): Macs {
  return Object.fromEntries(NAMES.map((name) => [name, make(name)])) as Macs;
}

const BLUE_SUBNET = '240.0.1.0/24';
export const GATEWAY = '240.0.1.1';
export const VTEP: number = parseIpv4('198.51.100.2');
export const VTEP_PORT = 4789;
/** VIPs of the blue network and of published ports, named after their backends. */
export const VIPS = {
  bob: '240.0.1.100',
  remote: '240.0.1.101',
  nobody: '240.0.1.102',
  stranger: '240.0.1.103',
  publishedBob: '240.255.0.100',
  publishedRemote: '240.255.0.101',
} as const;

function address(name: Name): number {
  return parseIpv4(ADDRESSES[name]);
}

/** Address family of a test run. Tests write addresses in IPv4, and helpers map them to IPv6. */
export type Family = 4 | 6;
export const FAMILIES: readonly Family[] = [4, 6];
const PREFIX6 = 0xfdff_0000 | 0;
const IPV4_MAPPED_BITS = 96;

/** Optional flags of a test network. */
export type NetworkKind = Pick<NetworkAddresses, 'ingress' | 'hostReach'>;

/** Returns the IPv6 test address with the same last four bytes as `address`. */
export function toIpv6(address: Ip): Ipv6 {
  const ip = isIpv6(address) ? address : ipFromWords(PREFIX6, 0, 0, address | 0);
  if (!isIpv6(ip)) throw new Error(`No IPv6 address for ${address}`);
  return ip;
}

/**
 * Converts an IPv4 address with port to `family`. For IPv6, `240.0.1.11:80` becomes
 * `[fdff::f000:10b]:80`.
 */
export function inFamily(family: Family, text: string): string {
  const { address: ip, port } = endpoint(text);
  return family === 4 ? text : endpointText(toIpv6(ip), port);
}

/** Maps an IPv6 test address back to its IPv4 counterpart. */
function named(words: AddressWords): Ip {
  return words.w0 === PREFIX6 ? words.w3 >>> 0 : words.toIp();
}

/** Converts an IPv4 frame description to `family`. */
export function frameIn(family: Family, spec: FrameSpec): FrameSpec {
  if (family === 4) return spec;
  const { protocol, icmpType } = spec;
  const types = { icmpType: icmpType === 0 ? 129 : 128 };
  const icmp = protocol === PROTO_ICMP ? { protocol: PROTO_ICMPV6, ...types } : {};
  return { ...spec, from: inFamily(6, spec.from), to: inFamily(6, spec.to), ...icmp };
}

/**
 * Test fixture: one host with a switch. Alice and bob are local tasks on the blue network, and
 * carol is on the red network. There is also the host interface, and a remote task on the blue
 * network.
 */
export class World {
  readonly view: DataView;
  readonly bytes: Uint8Array;
  readonly vswitch: Switch;
  readonly mesh: Mesh;
  readonly peerCounters: PeerCounters = new PeerCounters();
  readonly peers: Peers = new Peers(undefined, this.peerCounters);
  /** The connection table's memory. */
  readonly flows: Uint8Array;
  readonly ports: Readonly<Record<'alice' | 'bob' | 'carol' | 'host', Port>>;
  /** Offsets of the input frame and of the buffer for generated replies. */
  readonly start: number;
  readonly scratch: number;
  readonly #macs: Macs;

  /**
   * @param view - Memory that `send()` overwrites completely. Tests that call the switch directly
   *   may share it.
   * @param base - Start of 2 KiB reserved for this world.
   * @param frameAt - Offset of input frames from `base`.
   * @param macs - MACs of the tasks and the host.
   */
  constructor(
    view: DataView = new DataView(new ArrayBuffer(2048)),
    base = 0,
    frameAt = 146,
    macs: Macs = MACS,
    capacity = 4096,
  ) {
    this.view = view;
    this.#macs = macs;
    this.scratch = base + 34;
    this.start = base + frameAt;
    this.bytes = new Uint8Array(view.buffer);
    this.flows = new Uint8Array(connectionTableBytes(capacity));
    this.mesh = new Mesh({
      ...TRACKED,
      memory: this.flows,
      capacity,
      hashKey: Uint8Array.of(1, 9, 2, 8, 3, 7, 4, 6),
    });
    const { mesh, peers, scratch } = this;
    this.vswitch = new Switch({ view, mesh, peers, scratch });
    this.ports = {
      alice: this.#makePort(1, 'alice', BLUE),
      bob: this.#makePort(2, 'bob', BLUE),
      carol: this.#makePort(3, 'carol', RED),
      host: this.#makePort(4, 'host', HOST_SCOPE),
    };
    const { alice, bob, carol, host } = this.ports;
    const blue = makeNetwork(BLUE, BLUE_SUBNET, GATEWAY);
    for (const port of [alice, bob]) blue.set(new Endpoint(port, { port }));
    const peer = this.peers.add(VTEP, VTEP_PORT);
    blue.set(new Endpoint<Port, Peer>({ ...namesOf('remote'), mac: macs.remote }, { peer }));
    const red = makeNetwork(RED, '240.0.2.0/24', '240.0.2.1');
    red.set(new Endpoint(carol, { port: carol }));
    this.vswitch.setNetwork(blue);
    this.vswitch.setNetwork(red);
    this.vswitch.hostInterface = host;
    this.vswitch.origin.vtep.setIpv4(VTEP | 0);
    this.vswitch.origin.vtepPort = VTEP_PORT;
    this.#addServices();
  }

  /**
   * Passes a frame through the switch and describes the decision, with addresses in IPv4 form.
   * `from` is a port name, or a VNI for a frame from the VTEP. Frames from the host default to the
   * host's MAC.
   */
  send(from: keyof World['ports'] | number, spec: FrameSpec, family: Family = 4): string {
    const macs = { ...this.#macOf('fromMac', spec.from), ...this.#macOf('toMac', spec.to) };
    const host = from === 'host' ? { fromMac: this.ports.host.mac } : {};
    return this.sendBytes(from, ethernetFrame(frameIn(family, { ...macs, ...host, ...spec })));
  }

  /**
   * Returns the MAC of the task or host with the address `text`, as a field of a frame description.
   */
  #macOf(what: 'fromMac' | 'toMac', text: string): Partial<FrameSpec> {
    const name = NAMES.find((one) => text.replace(/:.*/, '') === ADDRESSES[one]);
    return name === undefined ? {} : { [what]: this.#macs[name] };
  }

  #makePort(id: number, name: Name, scope: number): Port {
    return new Port({ id, fd: -1, scope, ...namesOf(name), mac: this.#macs[name] });
  }

  #macName(mac: number): string {
    if (mac === GATEWAY_MAC) return 'gateway';
    const found = NAMES.find((name) => this.#macs[name] === mac);
    return found ?? mac.toString(16).padStart(12, '0');
  }

  /**
   * Passes raw bytes through the switch and describes the decision. Throws if the switch writes
   * past the frame.
   */
  sendBytes(
    from: keyof World['ports'] | number,
    frame: Uint8Array,
    nowMs: number = NOW_MS,
  ): string {
    const { start } = this;
    this.bytes.fill(0xee);
    this.bytes.set(frame, start);
    let decision: Decision;
    if (typeof from === 'number') {
      const network = this.vswitch.networks.get(from);
      if (network === undefined) throw new Error(`There is no network ${from}`);
      decision = this.vswitch.fromVtep(network, start, frame.length, false, nowMs);
    } else {
      decision = this.vswitch.fromPort(this.ports[from], start, frame.length, false, nowMs);
    }
    if (this.bytes.subarray(start + frame.length).some((byte) => byte !== 0xee)) {
      throw new Error('The switch wrote behind the frame');
    }
    return this.describe(decision);
  }

  /** Sets the flags of the blue network, keeping its endpoints. */
  makeBlue(kind: NetworkKind): void {
    const before = this.vswitch.networks.get(BLUE);
    const blue = makeNetwork(BLUE, BLUE_SUBNET, GATEWAY, kind);
    for (const one of before?.endpoints() ?? []) blue.set(one);
    this.vswitch.setNetwork(blue);
  }

  #addServices(): void {
    const stranger = parseIpv4('240.0.1.99');
    for (const [scope, vip, addresses] of [
      [BLUE, VIPS.bob, [address('bob')]],
      [BLUE, VIPS.remote, [address('remote')]],
      [BLUE, VIPS.nobody, []],
      [BLUE, VIPS.stranger, [stranger]],
      [HOST_SCOPE, VIPS.publishedBob, [address('bob')]],
      [HOST_SCOPE, VIPS.publishedRemote, [address('remote')]],
    ] as const) {
      const backends = addresses.map((one) => ({
        id: `task-${one}`,
        address: one,
        scope: BLUE,
        weight: 1,
        state: 'active' as const,
      }));
      const gateway = parseIpv4(GATEWAY);
      this.mesh.setService({ scope, vip: parseIpv4(vip), gateway, backends });
      this.mesh.setService({
        scope,
        vip: toIpv6(parseIpv4(vip)),
        gateway: toIpv6(gateway),
        backends: backends.map((one) => ({ ...one, address: toIpv6(one.address) })),
      });
    }
  }

  /** Formats a decision and its frame as one line. */
  describe(decision: Decision): string {
    const { action, port, vni, peer } = decision;
    switch (action) {
      case 'drop':
        return `drop ${DROP_REASONS[decision.drop]}`;
      case 'keep':
        return 'keep';
      case 'port': {
        const name = Object.entries(this.ports).find(([, one]) => one === port)?.[0];
        return `port ${name}: ${this.#frameAt(this.start)}`;
      }
      case 'vtep':
        return `vtep ${formatIpPort(peer?.address ?? 0, peer?.port ?? 0)}/${vni}: ${this.#frameAt(this.start)}`;
      case 'group':
        return 'group';
      case 'back':
        return `${decision.answer}: ${this.#frameAt(decision.answerStart)}`;
    }
  }

  #frameAt(start: number): string {
    const { view } = this;
    const macs = `${this.#macName(readMac(view, start + 6))}>${this.#macName(readMac(view, start))}`;
    if (view.getUint16(start + 12) === ETHERTYPE_ARP) {
      const owner = formatIpv4(view.getUint32(start + 28));
      return `${macs} ${owner} is ${this.#macName(readMac(view, start + 22))}`;
    }
    const packet = parsedAt(view, start, this.bytes.length - start);
    const words = new AddressWords();
    const end = (at: number, port: number): string => {
      words.read(view, at, packet.family);
      return endpointText(named(words), packet.isIcmp ? 0 : port);
    };
    const { sourceStart, sourcePort, destinationStart, destinationPort } = packet;
    return `${macs} ${end(sourceStart, sourcePort)}>${end(destinationStart, destinationPort)}`;
  }
}

/** Returns the IP addresses and MAC of a test task or the host. */
export function namesOf(name: Name): Required<EndpointNames> {
  const one = address(name);
  return { address: one, address6: toIpv6(one), mac: macOfIpv4(one) };
}

function makeNetwork(
  vni: number,
  subnet: string,
  gateway: string,
  kind: NetworkKind = {},
): Network<Port, Peer> {
  const address = parseIpv4(gateway);
  const { address: first, prefix } = parseCidr(subnet);
  const subnet6 = { address: toIpv6(first), prefix: IPV4_MAPPED_BITS + prefix };
  const addresses = { subnet: { address: first, prefix }, gateway: address };
  const addresses6 = { subnet6, gateway6: toIpv6(address) };
  return new Network<Port, Peer>(vni, { ...addresses, ...addresses6, ...kind });
}

/**
 * Builds an ARP request from `sender` for `target` (RFC 826). The MAC defaults to the one derived
 * from `sender`.
 */
export function arpRequest(
  sender: string,
  target: string,
  mac: number = macOfIpv4(parseIpv4(sender)),
): Uint8Array {
  const bytes = new Uint8Array(42);
  const view = new DataView(bytes.buffer);
  bytes.fill(0xff, 0, 6);
  writeMac(view, 6, mac);
  view.setUint16(12, ETHERTYPE_ARP);
  view.setUint32(14, 0x0001_0800);
  view.setUint32(18, 0x0604_0001);
  writeMac(view, 22, mac);
  view.setUint32(28, parseIpv4(sender));
  view.setUint32(38, parseIpv4(target));
  return bytes;
}
