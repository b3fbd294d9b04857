// nftables rules for restricted published ports. The rules are part of the table with the DNAT
// rules, so one transaction opens a port and restricts it.

import { formatIpCidr, type IpCidr, ipCidrContains, parseCidrOrIp } from '../../core/net/cidr.ts';
import { formatIp, parseIp } from '../../core/net/ip.ts';
import { formatPortRange, portRanges } from '../../core/net/port-ranges.ts';
import {
  formatRestriction,
  isInterfaceName,
  type PortRestriction,
} from '../../protocol/options/port-restrictions.ts';
import { type FloatingSet, floatingSets } from './floating-rules.ts';
import { baseChain, block, chain } from './nft-syntax.ts';
import { type PublishedPort, toPort } from './published-port-elements.ts';

/** Ports of one service and protocol that have the same restriction. */
export interface RestrictedGroup {
  /** Name of the group's nftables counter, and suffix of its chains, such as `tcp-8080`. */
  readonly name: string;
  readonly service: string;
  readonly protocol: PublishedPort['protocol'];
  /** Published ports, in ascending order. */
  readonly ports: readonly number[];
  readonly restriction: PortRestriction;
  /** VIPs to which DNAT forwards the ports. */
  readonly vips: readonly string[];
  /** Floating addresses at which the ports answer. Absent for the host's own addresses. */
  readonly floating?: readonly string[];
}

const FAMILIES = [
  { nfproto: 'ipv4', header: 'ip', has: (text: string) => !text.includes(':') },
  { nfproto: 'ipv6', header: 'ip6', has: (text: string) => text.includes(':') },
] as const;

/** nftables set of the clients that were refused in the last seconds. */
export interface RefusedSet {
  readonly name: string;
  readonly protocol: PublishedPort['protocol'];
  readonly header: 'ip' | 'ip6';
  /** Type of the elements: the client's address and port, and the published port. */
  readonly type: string;
}

export const REFUSED_SETS: readonly RefusedSet[] = (['tcp', 'udp'] as const).flatMap((protocol) =>
  FAMILIES.map(({ nfproto, header }) => ({
    name: `refused-${protocol}-${nfproto}`,
    protocol,
    header,
    type: `${nfproto}_addr . inet_service . inet_service`,
  })),
);
/** Maximum number of clients in each of {@link REFUSED_SETS}. Further clients are only counted. */
const REFUSED_MAX = 128;

/** Groups the restricted ports among `ports`. The order of `ports` does not affect the result. */
export function restrictedGroups(ports: readonly PublishedPort[]): RestrictedGroup[] {
  const restricted = ports
    .flatMap(({ restriction, ...port }) => (restriction ? [{ ...port, restriction }] : []))
    .sort((a, b) => a.protocol.localeCompare(b.protocol) || a.publishedPort - b.publishedPort);
  const groups = Map.groupBy(restricted, ({ service, protocol, restriction, isFloating }) =>
    [service, protocol, formatRestriction(restriction), isFloating].join(' '),
  );
  return [...groups.values()].flatMap((members) => {
    const addresses = members.flatMap(({ isFloating, hostIp }) =>
      isFloating && hostIp ? [formatIp(parseIp(hostIp))] : [],
    );
    const floating = [...new Set(addresses)].sort();
    const place = floating.slice(0, 1).map((address) => address.replaceAll(/[.:]/g, '_'));
    return members.slice(0, 1).map(({ service = '', protocol, publishedPort, restriction }) => ({
      name: [protocol, toPort(publishedPort), ...place].join('-'),
      service,
      protocol,
      ports: [...new Set(members.map((port) => port.publishedPort))],
      restriction,
      vips: [...new Set(members.flatMap(({ vip, vip6 }) => (vip6 ? [vip, vip6] : [vip])))],
      ...(floating.length > 0 && { floating }),
    }));
  });
}

/** Formats the ports of a group, such as `8080-8082/tcp`. */
export function formatGroupPorts({ ports, protocol }: RestrictedGroup): string {
  return `${portRanges(ports).map(formatPortRange).join(',')}/${protocol}`;
}

/**
 * Renders the counters and chains that enforce restrictions, for use inside a `table` block.
 *
 * The chain `admit` skips the DNAT of a forbidden connection, which the host then refuses like any
 * closed port. The chain `recheck` sees the later packets of both directions, and ends the
 * connections that a changed restriction forbids.
 *
 * @throws {RangeError} if a restriction has an invalid address or interface
 */
export function renderRestrictions(
  groups: readonly RestrictedGroup[],
  floating: readonly FloatingSet[] = [],
): string {
  if (groups.length === 0) return '';
  const vips = groups.flatMap((group) => group.vips).map((vip) => formatIp(parseIp(vip)));
  const isOurs = FAMILIES.filter(({ has }) => vips.some(has)).map(
    // The host's own resets are related to the connection that they end.
    ({ header, has }) =>
      `ct status dnat ct state != related ct reply ${header} saddr ${setOf(vips.filter(has))} jump recheck`,
  );
  return [
    ...groups.map(({ name }) => block(`counter ${name}`, [])),
    ...REFUSED_SETS.map(({ name, type }) =>
      block(`set ${name}`, [`type ${type}; flags dynamic; timeout 3s; size ${REFUSED_MAX};`]),
    ),
    chain('refuse', [...REFUSED_SETS.map(renderNote), 'accept']),
    ...groups.flatMap((group) => {
      const count = `counter name "${group.name}"`;
      const end = group.protocol === 'tcp' ? 'meta l4proto tcp reject with tcp reset' : 'drop';
      return [
        chain(`admit-${group.name}`, checks(group.restriction, `${count} goto refuse`)),
        chain(`recheck-${group.name}`, checks(group.restriction, `${count} ${end}`)),
      ];
    }),
    chain('admit', dispatch('admit', groups, floating)),
    chain('recheck', dispatch('recheck', groups, floating)),
    chain('restricted', isOurs),
    ...['forward', 'input', 'output'].map((hook) =>
      baseChain(`restricted-${hook}`, `filter hook ${hook} priority -1`, ['jump restricted']),
    ),
  ].join('');
}

function renderNote({ name, protocol, header }: RefusedSet): string {
  return `add @${name} { ${header} saddr . ${protocol} sport . ${protocol} dport }`;
}

/** Lists the rules that lead a connection to the chain of its group. */
function dispatch(
  prefix: string,
  groups: readonly RestrictedGroup[],
  floating: readonly FloatingSet[],
): string[] {
  const ofHost = groups.filter((group) => group.floating === undefined);
  return [
    ...groups.flatMap((group) =>
      floatingSets(group.floating ?? []).flatMap(({ header, set }) =>
        byPort(prefix, [group]).map((rule) => `ct original ${header} daddr ${set} ${rule}`),
      ),
    ),
    ...floating.map(({ header, set }) => `ct original ${header} daddr ${set} return`),
    ...byPort(prefix, ofHost),
  ];
}

function byPort(prefix: string, groups: readonly RestrictedGroup[]): string[] {
  return [...Map.groupBy(groups, ({ protocol }) => protocol)].map(([protocol, members]) => {
    const targets = members.flatMap(({ name, ports }) =>
      ports.map((port) => `${toPort(port)} : goto ${prefix}-${name}`),
    );
    return `meta l4proto ${protocol} ct original proto-dst vmap ${setOf(targets)}`;
  });
}

/** Lists the rules that apply `refuse` to a packet of a forbidden connection, and return otherwise. */
function checks({ from, on }: PortRestriction, refuse: string): string[] {
  // With `route_localnet`, a neighbor or a bridged container can send from and to 127.0.0.0/8.
  const loopback = ['saddr', 'daddr'].map(
    (field) => `ct direction original meta iif != 0 ct original ip ${field} 127.0.0.0/8 ${refuse}`,
  );
  const subnets = outermost(from.map(parseCidrOrIp)).map(formatIpCidr);
  const clients = FAMILIES.map(({ nfproto, header, has }) =>
    subnets.some(has)
      ? `ct original ${header} saddr != ${setOf(subnets.filter(has))} ${refuse}`
      : `meta nfproto ${nfproto} ${refuse}`,
  );
  return [
    ...loopback,
    ...(from.length === 0 ? [] : clients),
    ...(on.length === 0 ? [] : [...places(on), refuse]),
  ];
}

/** Lists the rules that return for a connection on one of the interfaces or addresses. */
function places(on: readonly string[]): string[] {
  const names = on.filter(isInterfaceName);
  const addresses = on.filter((one) => !isInterfaceName(one)).map((one) => formatIp(parseIp(one)));
  const byAddress = FAMILIES.filter(({ has }) => addresses.some(has)).map(
    ({ header, has }) => `ct original ${header} daddr ${setOf(addresses.filter(has))} return`,
  );
  if (names.length === 0) return byAddress;
  return [
    ...byAddress,
    // A reply may leave on another interface than the one on which the client's packets arrive.
    'ct direction reply return',
    `iifname ${setOf(names.map((name) => `"${name}"`))} return`,
    // A packet of the host's own programs has no input interface.
    ...(names.includes('lo') ? ['meta iif 0 return'] : []),
  ];
}

/** Omits the subnets inside other subnets, because nft may refuse overlapping intervals. */
function outermost(subnets: readonly IpCidr[]): IpCidr[] {
  return subnets.filter(
    (inner) =>
      !subnets.some((outer) => outer.prefix < inner.prefix && ipCidrContains(outer, inner.address)),
  );
}

function setOf(elements: readonly string[]): string {
  return `{ ${[...new Set(elements)].join(', ')} }`;
}
