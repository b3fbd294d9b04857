/**
 * Network interfaces through rtnetlink(7), by default in the namespace of the calling thread. No
 * function starts a process or blocks the thread. Each throws a `SyscallError` if the kernel refuses.
 */

import { randomInt } from 'node:crypto';
import { operationFailed } from '../../core/coded-error.ts';
import {
  IFF_UP,
  IFLA_ADDRESS,
  IFLA_IFNAME,
  LINK_HEADER_BYTES,
  RTM_NEWLINK,
} from '../linux/kernel-constants.ts';
import { writeSysctls } from '../linux/sysctls.ts';
import {
  askRoute,
  attribute,
  attribute32,
  attributeMac,
  attributesOf,
  attributeText,
  ignoring,
  macIn,
  type NetlinkMessage,
  NLM_F_CREATE,
  NLM_F_EXCL,
  nested,
  number32,
  textOf,
} from './netlink.ts';

// Constants from linux/rtnetlink.h, if_link.h, veth.h and if.h.
const RTM_DELLINK = 17;
const RTM_GETLINK = 18;
const IFF_RUNNING = 0x40;
const IFF_NOARP = 0x80;
const IFLA_MTU = 4;
const IFLA_LINK = 5;
const IFLA_QDISC = 6;
const IFLA_TXQLEN = 13;
const IFLA_LINKINFO = 18;
const IFLA_GROUP = 27;
const IFLA_NET_NS_FD = 28;
const IFLA_EXT_MASK = 29;
const IFLA_NUM_TX_QUEUES = 31;
const IFLA_NUM_RX_QUEUES = 32;
const IFLA_LINK_NETNSID = 37;
const IFLA_GSO_MAX_SIZE = 41;
const IFLA_INFO_KIND = 1;
const IFLA_INFO_DATA = 2;
const VETH_INFO_PEER = 1;
const IFLA_VXLAN_LEARNING = 7;
const IFLA_VXLAN_PORT = 15;
const IFLA_VXLAN_UDP_ZERO_CSUM6_RX = 20;
const IFLA_VXLAN_COLLECT_METADATA = 25;
const RTEXT_FILTER_SKIP_STATS = 0x8;
const ARPHRD_ETHER = 1;

/** Interface group of the fast path's interfaces in the host's namespace, for firewall rules. */
export const FAST_PATH_GROUP = 4790;

/** Network interface, as the kernel reports it. */
export interface Link {
  readonly index: number;
  readonly name: string;
  /** Driver, such as `veth`, `tun` or `vxlan`. Empty for a physical interface. */
  readonly kind: string;
  readonly isEthernet: boolean;
  readonly group: number;
  readonly mtuBytes: number;
  readonly isUp: boolean;
  readonly hasCarrier: boolean;
  /** MAC address as `aa:bb:cc:dd:ee:ff`. */
  readonly mac: string;
  /** Root queueing discipline, such as `noqueue`. */
  readonly qdisc: string;
  /** Length of each transmit queue. */
  readonly queueFrames: number;
  /** Index of a veth's other end, in the namespace of that end. */
  readonly peerIndex: number | undefined;
  /** True if a veth's other end is in another network namespace. */
  readonly isPeerElsewhere: boolean;
  /** UDP port of a VXLAN device. */
  readonly vxlanPort: number | undefined;
}

/** Settings of an interface. An absent setting stays unchanged, or gets the kernel's default. */
export interface LinkSettings {
  readonly isUp?: boolean;
  readonly hasArp?: boolean;
  readonly group?: number;
  readonly mtuBytes?: number | undefined;
  /** Maximum size of a GSO packet from the network stack. */
  readonly gsoMaxBytes?: number | undefined;
  readonly queueFrames?: number;
  /** MAC address as `aa:bb:cc:dd:ee:ff`. Setting one flushes the neighbors, even if it is the same. */
  readonly mac?: string;
}

/** End of a new veth pair. */
export interface VethEnd extends Omit<LinkSettings, 'isUp'> {
  readonly name: string;
  /** Descriptor of the network namespace in which to create this end. */
  readonly netnsFd?: number;
}

/** Creates a veth pair. Both ends are down. Fails with EEXIST if a name is in use. */
export async function addVeth(end: VethEnd, peer: VethEnd): Promise<void> {
  const data = attribute(VETH_INFO_PEER, Buffer.concat(vethEnd(peer)));
  await addLink(end.name, [...vethEnd(end), linkInfo('veth', [data])]);
}

function vethEnd(end: VethEnd): readonly Uint8Array[] {
  return [
    ...encodeLink(0, end),
    attributeText(IFLA_IFNAME, end.name),
    // Otherwise the kernel allocates one queue per possible CPU, and then disables all but one.
    attribute32(IFLA_NUM_TX_QUEUES, 1),
    attribute32(IFLA_NUM_RX_QUEUES, 1),
    ...(end.netnsFd === undefined ? [] : [attribute32(IFLA_NET_NS_FD, end.netnsFd)]),
  ];
}

/**
 * Creates a VXLAN device in `external` mode, which accepts every VNI and learns no addresses. The
 * device accepts IPv6 datagrams without a UDP checksum. The kernel binds `port` when the device
 * comes up, so that step fails with EADDRINUSE if the port is in use.
 */
export async function addVxlan(name: string, port: number): Promise<void> {
  const info = linkInfo('vxlan', [
    attribute(IFLA_VXLAN_COLLECT_METADATA, Uint8Array.of(1)),
    attribute(IFLA_VXLAN_LEARNING, Uint8Array.of(0)),
    attribute(IFLA_VXLAN_UDP_ZERO_CSUM6_RX, Uint8Array.of(1)),
    attribute(IFLA_VXLAN_PORT, Uint8Array.of(port >> 8, port & 0xff)),
  ]);
  await addLink(name, [...select(name), info]);
}

async function addLink(name: string, body: readonly Uint8Array[]): Promise<void> {
  const flags = NLM_F_CREATE | NLM_F_EXCL;
  await askRoute({ what: `create the interface ${name}`, type: RTM_NEWLINK, flags, body });
}

/** Changes an interface, given by index or name. Fails with ENODEV if the interface is missing. */
export async function setLink(
  link: number | string,
  settings: LinkSettings,
  netnsPath?: string,
): Promise<void> {
  const body = select(link, settings);
  await askRoute({ what: `configure the interface ${link}`, type: RTM_NEWLINK, body }, netnsPath);
}

/**
 * Keeps the host's network stack off an interface: no ARP, no IPv6 and no forwarding. Also puts the
 * interface into {@link FAST_PATH_GROUP}. Only then applies `settings`, which may bring it up.
 */
export async function silenceLink(
  { index, name }: Link,
  settings: LinkSettings = {},
): Promise<void> {
  await writeSysctls({
    [`net/ipv6/conf/${name}/disable_ipv6`]: '1',
    [`net/ipv4/conf/${name}/forwarding`]: '0',
  });
  await setLink(index, { ...settings, hasArp: false, group: FAST_PATH_GROUP });
}

/** Renames an interface. Linux before 6.2 renames only an interface that is down. */
export async function renameLink(index: number, name: string): Promise<void> {
  const body = [...encodeLink(index, {}), attributeText(IFLA_IFNAME, name)];
  await askRoute({ what: `rename an interface to ${name}`, type: RTM_NEWLINK, body });
}

/** Deletes an interface, given by index or name, if it exists. A veth takes its other end along. */
export async function deleteLink(link: number | string, netnsPath?: string): Promise<void> {
  const request = { what: `delete the interface ${link}`, type: RTM_DELLINK, body: select(link) };
  await askRoute(request, netnsPath).catch(ignoring('ENODEV'));
}

/**
 * Deletes those of the interfaces that exist. The kernel waits for RCU once per request, so one
 * request deletes them all, as a group with a random number.
 */
export async function deleteLinks(indexes: readonly number[]): Promise<void> {
  if (indexes.length === 0) return;
  const group = randomInt(2 ** 30, 2 ** 31);
  for (const index of indexes) await setLink(index, { group }).catch(ignoring('ENODEV'));
  const request = { what: 'delete interfaces', type: RTM_DELLINK, body: encodeLink(0, { group }) };
  await askRoute(request).catch(ignoring('ENODEV'));
}

/** Reads an interface, given by index or name. Returns undefined if the interface is missing. */
export async function getLink(
  link: number | string,
  netnsPath?: string,
): Promise<Link | undefined> {
  const body = [...select(link), attribute32(IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS)];
  const request = { what: `read the interface ${link}`, type: RTM_GETLINK, body };
  return (await askRoute(request, netnsPath).catch(ignoring('ENODEV'))).map(parseLink)[0];
}

export async function requireLink(name: string, netnsPath?: string): Promise<Link> {
  const link = await getLink(name, netnsPath);
  if (link === undefined)
    throw operationFailed(`Cannot configure ${name}: the interface is missing`);
  return link;
}

export async function listLinks(netnsPath?: string): Promise<readonly Link[]> {
  const body = [...encodeLink(0, {}), attribute32(IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS)];
  const request = { what: 'list interfaces', type: RTM_GETLINK, isDump: true, body };
  return (await askRoute(request, netnsPath)).map(parseLink);
}

function select(link: number | string, settings: LinkSettings = {}): readonly Uint8Array[] {
  if (typeof link === 'number') return encodeLink(link, settings);
  return [...encodeLink(0, settings), attributeText(IFLA_IFNAME, link)];
}

/** Encodes an `ifinfomsg` and the attributes of the settings. */
function encodeLink(index: number, settings: LinkSettings): readonly Uint8Array[] {
  const { isUp, hasArp, mtuBytes, gsoMaxBytes, queueFrames, mac, group } = settings;
  const header = Buffer.alloc(LINK_HEADER_BYTES);
  header.writeInt32LE(index, 4);
  header.writeUInt32LE((isUp === true ? IFF_UP : 0) | (hasArp === false ? IFF_NOARP : 0), 8);
  const changed = (isUp === undefined ? 0 : IFF_UP) | (hasArp === undefined ? 0 : IFF_NOARP);
  header.writeUInt32LE(changed, 12);
  const parts: Uint8Array[] = [header];
  if (mtuBytes !== undefined) parts.push(attribute32(IFLA_MTU, mtuBytes));
  if (gsoMaxBytes !== undefined) parts.push(attribute32(IFLA_GSO_MAX_SIZE, gsoMaxBytes));
  if (queueFrames !== undefined) parts.push(attribute32(IFLA_TXQLEN, queueFrames));
  if (mac !== undefined) parts.push(attributeMac(IFLA_ADDRESS, mac));
  if (group !== undefined) parts.push(attribute32(IFLA_GROUP, group));
  return parts;
}

function linkInfo(kind: string, data: readonly Uint8Array[]): Uint8Array {
  return nested(IFLA_LINKINFO, [attributeText(IFLA_INFO_KIND, kind), nested(IFLA_INFO_DATA, data)]);
}

function parseLink({ body }: NetlinkMessage): Link {
  const header = new DataView(body.buffer, body.byteOffset, LINK_HEADER_BYTES);
  const attributes = attributesOf(body, LINK_HEADER_BYTES);
  const info = attributesOf(attributes.get(IFLA_LINKINFO) ?? new Uint8Array());
  const kind = textOf(info.get(IFLA_INFO_KIND));
  const data = kind === 'vxlan' ? info.get(IFLA_INFO_DATA) : undefined;
  const port = data && attributesOf(data).get(IFLA_VXLAN_PORT);
  return {
    index: header.getInt32(4, true),
    name: textOf(attributes.get(IFLA_IFNAME)),
    kind,
    isEthernet: header.getUint16(2, true) === ARPHRD_ETHER,
    group: number32(attributes.get(IFLA_GROUP)) ?? 0,
    mtuBytes: number32(attributes.get(IFLA_MTU)) ?? 0,
    isUp: (header.getUint32(8, true) & IFF_UP) !== 0,
    hasCarrier: (header.getUint32(8, true) & IFF_RUNNING) !== 0,
    mac: macIn(attributes.get(IFLA_ADDRESS)),
    qdisc: textOf(attributes.get(IFLA_QDISC)),
    queueFrames: number32(attributes.get(IFLA_TXQLEN)) ?? 0,
    peerIndex: number32(attributes.get(IFLA_LINK)),
    isPeerElsewhere: attributes.has(IFLA_LINK_NETNSID),
    vxlanPort: port && Buffer.from(port).readUInt16BE(),
  };
}
