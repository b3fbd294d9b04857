import { formatIpv4, parseIpv4 } from '../../core/net/address.ts';
import { isUnspecified } from '../../core/net/cidr.ts';
import { formatIp, isIpv6, parseIp, parseIpv6 } from '../../core/net/ip.ts';
import type { PortRestriction } from '../../protocol/options/port-restrictions.ts';
import { block } from './nft-syntax.ts';

/** Port of this host that forwards to a service. */
export interface PublishedPort {
  readonly protocol: 'tcp' | 'udp';
  readonly publishedPort: number;
  /** The service's VIP on the ingress network, `a.b.c.d`. */
  readonly vip: string;
  /** If absent, the port is not published on this host's IPv6 addresses. */
  readonly vip6?: string;
  readonly targetPort: number;
  /** Only address on which the port is open. `0.0.0.0` and `::` select all addresses of one family. */
  readonly hostIp?: string;
  /** True if `hostIp` is a floating address. */
  readonly isFloating?: true;
  /** Clients that may use the port. Absent if all may. */
  readonly restriction?: PortRestriction;
  /** Name of the service of a restricted port, for the count of its refusals. */
  readonly service?: string;
}

/** DNAT map for one protocol and family. A map has one value type, so families cannot share. */
export interface PortMap {
  readonly protocol: PublishedPort['protocol'];
  readonly family: 'ipv4' | 'ipv6';
  readonly name: string;
  /** True if a key consists of an address of the host and a port. Other maps have only the port. */
  readonly isByAddress?: true;
}

/** DNAT maps in the order of their rules. A port on one address precedes a port on all addresses. */
const PORT_MAPS: readonly PortMap[] = [
  { protocol: 'tcp', family: 'ipv4', name: 'tcp-addresses', isByAddress: true },
  { protocol: 'udp', family: 'ipv4', name: 'udp-addresses', isByAddress: true },
  { protocol: 'tcp', family: 'ipv6', name: 'tcp6-addresses', isByAddress: true },
  { protocol: 'udp', family: 'ipv6', name: 'udp6-addresses', isByAddress: true },
  { protocol: 'tcp', family: 'ipv4', name: 'tcp-ports' },
  { protocol: 'udp', family: 'ipv4', name: 'udp-ports' },
  { protocol: 'tcp', family: 'ipv6', name: 'tcp6-ports' },
  { protocol: 'udp', family: 'ipv6', name: 'udp6-ports' },
];

/** Map or set of the nftables table `inet weft`, with its elements. */
export interface ElementSet {
  readonly kind: 'map' | 'set';
  readonly name: string;
  /** Data type of the nftables map or set, in nft(8) syntax. */
  readonly type: string;
  /** Elements of the nftables map or set, sorted and in nft syntax. */
  readonly elements: readonly string[];
}

export function portMaps(hasIpv6: boolean): readonly PortMap[] {
  return PORT_MAPS.filter(({ family }) => family === 'ipv4' || hasIpv6);
}

/**
 * Lists the maps and sets of the table `inet weft`, whatever the order of the input. Throws a
 * RangeError if a port or address is invalid, or a port is published twice.
 */
export function elementSets(
  hasIpv6: boolean,
  ports: readonly PublishedPort[],
  gateways: readonly string[],
): readonly ElementSet[] {
  const maps = portMaps(hasIpv6).map((map) => portElements(map, ports));
  const { ipv4 = [], ipv6 = [] } = Object.groupBy(gateways, (gateway) =>
    gateway.includes(':') ? 'ipv6' : 'ipv4',
  );
  const elements = ipv4.map((text) => formatIpv4(parseIpv4(text))).toSorted();
  const set: ElementSet = { kind: 'set', name: 'gateways', type: 'ipv4_addr', elements };
  const sets = [...maps, tcpPortSet(ports), set];
  if (!hasIpv6) return sets;
  const elements6 = ipv6.map(parseIpv6).toSorted();
  return [...sets, { ...set, name: 'gateways6', type: 'ipv6_addr', elements: elements6 }];
}

/** Lists the published TCP ports. Older kernels cannot use a map in place of a set. */
function tcpPortSet(ports: readonly PublishedPort[]): ElementSet {
  const numbers = ports.flatMap((port) => (port.protocol === 'tcp' ? port.publishedPort : []));
  const elements = [...new Set(numbers)].sort((a, b) => a - b).map(String);
  return { kind: 'set', name: 'tcp-published', type: 'inet_service', elements };
}

/** Renders the definition of an nftables map or set, for use inside a `table` block. */
export function renderElementSet({ kind, name, type, elements }: ElementSet): string {
  const given = elements.length === 0 ? [] : [`elements = ${listOf(elements)}`];
  return block(`${kind} ${name}`, [`type ${type}`, ...given]);
}

/** Elements to add to or delete from one nftables map or set. */
export interface ElementChange {
  readonly verb: 'add' | 'delete';
  readonly set: string;
  /** Elements to add or delete, in nft syntax. */
  readonly elements: readonly string[];
}

/** Lists the changes from `before` to `after`, which have the same sets in the same order. */
export function elementChanges(
  before: readonly ElementSet[],
  after: readonly ElementSet[],
): readonly ElementChange[] {
  return after
    .flatMap(({ name, elements }, index): ElementChange[] => {
      const old = new Set(before[index]?.elements);
      const added = elements.filter((element) => !old.delete(element));
      // Deletions come first, so that an nftables map key can be added again with a new value.
      return [
        { verb: 'delete', set: name, elements: [...old] },
        { verb: 'add', set: name, elements: added },
      ];
    })
    .filter(({ elements }) => elements.length > 0);
}

/** Renders additions and deletions of set elements in an `inet` table as `nft` commands. */
export function renderChanges(table: string, changes: readonly ElementChange[]): string {
  return changes
    .map(({ verb, set, elements }) => `${verb} element inet ${table} ${set} ${listOf(elements)}\n`)
    .join('');
}

function listOf(elements: readonly string[]): string {
  return `{ ${elements.join(',\n      ')} }`;
}

function portElements(map: PortMap, ports: readonly PublishedPort[]): ElementSet {
  const { protocol, family, name, isByAddress } = map;
  const mine = ports
    .filter((port) => port.protocol === protocol)
    .sort((a, b) => a.publishedPort - b.publishedPort);
  const keys = new Set<string>();
  const elements = mine.flatMap((port) => {
    const key = keyIn(map, port);
    if (key === undefined) return [];
    if (keys.has(key)) {
      throw new RangeError(
        `Cannot publish ${port.publishedPort}/${protocol} twice: expected one service per port`,
      );
    }
    keys.add(key);
    const vip = vipOf(port, family);
    return vip === undefined ? [] : [`${key} : ${vip} . ${toPort(port.targetPort)}`];
  });
  const pair = `${family}_addr . inet_service`;
  return { kind: 'map', name, type: `${isByAddress ? pair : 'inet_service'} : ${pair}`, elements };
}

/** Returns the key of a port in a DNAT map, or undefined if the port belongs in other maps. */
function keyIn({ family, isByAddress }: PortMap, port: PublishedPort): string | undefined {
  const number = String(toPort(port.publishedPort));
  if (port.hostIp === undefined) return isByAddress ? undefined : number;
  const ip = parseIp(port.hostIp);
  if (isIpv6(ip) !== (family === 'ipv6')) return undefined;
  if (isUnspecified(ip)) return isByAddress ? undefined : number;
  return isByAddress ? `${formatIp(ip)} . ${number}` : undefined;
}

function vipOf({ vip, vip6 }: PublishedPort, family: PortMap['family']): string | undefined {
  if (family === 'ipv4') return formatIpv4(parseIpv4(vip));
  return vip6 === undefined ? undefined : parseIpv6(vip6);
}

/** @throws {RangeError} if the number is not an integer from 1 to 65535 */
export function toPort(port: number): number {
  if (!Number.isInteger(port) || port < 1 || port > 65_535) {
    throw new RangeError(`Cannot use ${port} as a port: expected an integer in [1, 65535]`);
  }
  return port;
}
