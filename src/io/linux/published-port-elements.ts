import { formatIpv4, parseIpv4 } from '../../core/address.ts';
import { parseIpv6 } from '../../core/ip.ts';

/** A port that this host answers on behalf of a service. */
export interface PublishedPort {
  readonly protocol: 'tcp' | 'udp';
  readonly publishedPort: number;
  /** The service's VIP on the ingress network, `a.b.c.d`. */
  readonly vip: string;
  /** Its IPv6 one; without it the port is not answered on this host's IPv6 addresses. */
  readonly vip6?: string;
  readonly targetPort: number;
}

/** A protocol and a family: each has its map, since the values of a map are of one type. */
export interface PortMap {
  readonly protocol: PublishedPort['protocol'];
  readonly family: 'ipv4' | 'ipv6';
  /** The name of the map in rules. */
  readonly name: string;
}

const PORT_MAPS: readonly PortMap[] = [
  { protocol: 'tcp', family: 'ipv4', name: 'tcp-ports' },
  { protocol: 'udp', family: 'ipv4', name: 'udp-ports' },
  { protocol: 'tcp', family: 'ipv6', name: 'tcp6-ports' },
  { protocol: 'udp', family: 'ipv6', name: 'udp6-ports' },
];

/** A map or set of table `inet weft`, with its elements. */
export interface ElementSet {
  readonly kind: 'map' | 'set';
  readonly name: string;
  /** The data type as nft(8) writes it. */
  readonly type: string;
  /** In nft's syntax, sorted. */
  readonly elements: readonly string[];
}

/** Maps of published ports on a host with or without IPv6. */
export function portMaps(hasIpv6: boolean): readonly PortMap[] {
  return PORT_MAPS.filter(({ family }) => family === 'ipv4' || hasIpv6);
}

/**
 * Lists the maps and sets of table `inet weft` with their elements. The order of the arguments' items does
 * not matter.
 *
 * @throws {RangeError} if a port or address is invalid, or a port is published twice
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
  if (!hasIpv6) return [...maps, set];
  const elements6 = ipv6.map(parseIpv6).toSorted();
  return [...maps, set, { ...set, name: 'gateways6', type: 'ipv6_addr', elements: elements6 }];
}

/** Renders the definition of a map or set, for the body of a table. */
export function renderElementSet({ kind, name, type, elements }: ElementSet): string {
  const given = elements.length === 0 ? '' : `\n    elements = ${listOf(elements)}`;
  return `  ${kind} ${name} {\n    type ${type}${given}\n  }`;
}

/** Elements to add to one map or set, or to delete from one. */
export interface ElementChange {
  readonly verb: 'add' | 'delete';
  readonly set: string;
  /** In nft's syntax. */
  readonly elements: readonly string[];
}

/**
 * Lists the changes that turn the elements of `before` into those of `after`.
 *
 * @param before - The same maps and sets, in the same order.
 */
export function elementChanges(
  before: readonly ElementSet[],
  after: readonly ElementSet[],
): readonly ElementChange[] {
  return after
    .flatMap(({ name, elements }, index): ElementChange[] => {
      const old = new Set(before[index]?.elements);
      const added = elements.filter((element) => !old.delete(element));
      // Deletions come first: a key can have another value afterwards.
      return [
        { verb: 'delete', set: name, elements: [...old] },
        { verb: 'add', set: name, elements: added },
      ];
    })
    .filter(({ elements }) => elements.length > 0);
}

/** Renders changes of a table of family `inet` as commands for `nft`. */
export function renderChanges(table: string, changes: readonly ElementChange[]): string {
  return changes
    .map(({ verb, set, elements }) => `${verb} element inet ${table} ${set} ${listOf(elements)}\n`)
    .join('');
}

function listOf(elements: readonly string[]): string {
  return `{ ${elements.join(',\n      ')} }`;
}

function portElements(map: PortMap, ports: readonly PublishedPort[]): ElementSet {
  const { protocol, family, name } = map;
  const mine = ports
    .filter((port) => port.protocol === protocol)
    .sort((a, b) => a.publishedPort - b.publishedPort);
  const elements = mine.flatMap((port, index) => {
    if (mine[index - 1]?.publishedPort === port.publishedPort) {
      throw new RangeError(
        `Cannot publish ${port.publishedPort}/${protocol} twice: expected one service per port`,
      );
    }
    const vip = vipOf(port, family);
    if (vip === undefined) return [];
    return [`${toPort(port.publishedPort)} : ${vip} . ${toPort(port.targetPort)}`];
  });
  return { kind: 'map', name, type: `inet_service : ${family}_addr . inet_service`, elements };
}

function vipOf({ vip, vip6 }: PublishedPort, family: PortMap['family']): string | undefined {
  if (family === 'ipv4') return formatIpv4(parseIpv4(vip));
  return vip6 === undefined ? undefined : parseIpv6(vip6);
}

/** Checks a port number. @throws {RangeError} if it is none */
export function toPort(port: number): number {
  if (!Number.isInteger(port) || port < 1 || port > 65_535) {
    throw new RangeError(`Cannot use ${port} as a port: expected an integer in [1, 65535]`);
  }
  return port;
}
