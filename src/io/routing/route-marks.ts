// The nftables table whose marks select weft's routing rules.

import { netmask } from '../../core/net/address.ts';
import { formatIpCidr, type IpCidr, isIpv6Cidr } from '../../core/net/cidr.ts';
import { STAND_IN_OCTET } from '../../core/net/client-stand-in.ts';
import { formatIp, type Ip } from '../../core/net/ip.ts';
import { baseChain, chain, renderTable } from '../nftables/nft-syntax.ts';
import { type ElementSet, renderElementSet } from '../nftables/published-port-elements.ts';

export const ROUTE_MARKS_TABLE = 'weft-routes';
/**
 * Bit of the packet mark that routes a packet to a VIP of a published port. Both marks avoid the
 * bits of kube-proxy, the CNI plugins, wg-quick and Tailscale.
 */
export const OVERLAY_MARK = 0x8000_0000;
/** Bits of the conntrack mark and of the packet mark that name a connection's uplink. */
export const UPLINK_MASK = 0x7f00_0000;
export const UPLINK_SHIFT = 24;
/** Statement that sets {@link OVERLAY_MARK}. */
export const MARK_OVERLAY: string = `meta mark set meta mark | ${hex(OVERLAY_MARK)}`;

export interface RouteMarks {
  /** Name of the host interface. */
  readonly device: string;
  /** IPv4 address of the host interface. */
  readonly address: Ip;
  /** IPv4 subnet of the ingress network. */
  readonly subnet: IpCidr;
  /** Subnets of the addresses to which DNAT forwards published ports. */
  readonly targets: readonly IpCidr[];
  readonly uplinks: readonly { readonly device: string; readonly mark: number }[];
  /** Subnets of the networks that the host's programs may reach. */
  readonly reached: readonly string[];
  /** IPv4 VIPs of published ports, by the subnet of their tasks. */
  readonly taskSubnets: ReadonlyMap<string, readonly string[]>;
}

/** Lists the named sets of the table. A change of their elements needs no new ruleset. */
export function routeMarkSets({ taskSubnets }: RouteMarks): readonly ElementSet[] {
  return Array.from(taskSubnets, ([subnet, vips]) => ({
    kind: 'set',
    name: vipSetOf(subnet),
    type: 'ipv4_addr',
    elements: vips,
  }));
}

function vipSetOf(subnet: string): string {
  return `vips-${subnet.replace('/', '-')}`;
}

/**
 * Renders the ruleset of table `inet weft-routes`. The ruleset marks and translates, and drops only
 * an outside IPv6 client with an address of the ingress network.
 *
 * - A packet that DNAT has sent to a VIP gets {@link OVERLAY_MARK}. So does a packet from the host
 *   interface, because a reverse path filter looks up the route to its source.
 * - The host's own packets have that mark during DNAT, which repeats the route lookup.
 * - They keep it if a program opens a connection into a network from an underlay address. For TCP,
 *   only a SYN counts: conntrack may take the host for the client of a connection that it joins late.
 * - A connection keeps the mark of the uplink on which it arrived. The kernel routes a reply while
 *   its source is still the VIP, so the operator's source rules would not match.
 * - A client in its task's subnet gets a stand-in address, because the task would look for the client
 *   on its own link. So does a client in the ingress subnet, which the rules would take for a host.
 */
export function renderRouteMarks(marks: RouteMarks): string {
  const { device, address, subnet, targets, taskSubnets } = marks;
  const ingress = formatIpCidr(subnet);
  const withUplink = (key: string, mark: number): string =>
    `${key} mark set ${key} mark & ${hex(~UPLINK_MASK)} | ${hex(mark)}`;
  const uplinks = [...new Map(marks.uplinks.map((one) => [one.device, one.mark]))];
  const save = uplinks.map(
    ([name, mark]) => `ct state new iifname ${JSON.stringify(name)} ${withUplink('ct', mark)}`,
  );
  const restore = uplinks.map(
    ([, mark]) => `ct mark & ${hex(UPLINK_MASK)} == ${hex(mark)} ${withUplink('meta', mark)}`,
  );
  const impostors = targets.filter(isIpv6Cidr).map((one) => `ip6 saddr ${formatIpCidr(one)} drop`);
  const reached = marks.reached.filter((one) => !one.includes(':'));
  const isBound = `ip saddr != ${formatIp(address)} ip daddr { ${reached.join(', ')} }`;
  const markBound = ['tcp flags & (syn | ack) == syn', 'meta l4proto != tcp'].map(
    (opens) => `ct state new ${opens} ${isBound} ct mark set ct mark | ${hex(OVERLAY_MARK)}`,
  );
  const mayGetNat = 'ct direction original ct status & (confirmed | dnat) != confirmed';
  const standIn = `snat ip to ip saddr & 0.255.255.255 | ${STAND_IN_OCTET}.0.0.0`;
  const onLink = Array.from(
    taskSubnets.keys(),
    (subnet) => `ip saddr ${subnet} ip daddr @${vipSetOf(subnet)}`,
  );
  return renderTable(ROUTE_MARKS_TABLE, [
    ...routeMarkSets(marks).map(renderElementSet),
    baseChain('prerouting', 'filter hook prerouting priority dstnat + 10', [
      `iifname "${device}" goto from-overlay`,
      ...targets.map((one) => `${isTo(one)} ct status dnat ct direction original goto to-overlay`),
    ]),
    chain('from-overlay', [...restore, `${isTo(subnet)} return`, MARK_OVERLAY]),
    chain('to-overlay', [...impostors, ...save, ...restore, MARK_OVERLAY]),
    baseChain('before-nat', 'filter hook output priority -110', [`${mayGetNat} ${MARK_OVERLAY}`]),
    baseChain('after-nat', 'filter hook output priority -95', [
      `${mayGetNat} meta mark set meta mark & ${hex(~OVERLAY_MARK)}`,
    ]),
    baseChain('own-packets', 'route hook output priority -90', [
      'ct direction original goto own-requests',
      // The host itself answers a ping to a floating address.
      ...restore.map((rule) => `ct status dnat ${rule}`),
    ]),
    chain('own-requests', [
      ...(reached.length === 0 ? [] : markBound),
      `ct mark & ${hex(OVERLAY_MARK)} != 0 ${MARK_OVERLAY}`,
    ]),
    baseChain('stand-ins', 'nat hook postrouting priority srcnat - 10', [
      `oifname != "${device}" return`,
      `ip saddr ${formatIp(address)} return`,
      'ct status & dnat == 0 return',
      ...[`ip saddr ${ingress}`, ...onLink].map((match) => `${match} ${standIn}`),
    ]),
  ]);
}

/** Renders a match of the destination. For a /24, nft would load three bytes, which is slow. */
function isTo(subnet: IpCidr): string {
  if (isIpv6Cidr(subnet)) return `ip6 daddr ${formatIpCidr(subnet)}`;
  return `ip daddr & ${formatIp(netmask(subnet.prefix))} == ${formatIp(subnet.address)}`;
}

function hex(bits: number): string {
  return `0x${(bits >>> 0).toString(16)}`;
}
