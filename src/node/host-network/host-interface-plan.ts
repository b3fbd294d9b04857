import { formatMac, GATEWAY_MAC, parseCidr } from '../../core/address.ts';
import { formatIpCidr, type IpCidr } from '../../core/cidr.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/ip.ts';
import { MAIN_TABLE, type RoutingState } from '../../io/linux/routing-state.ts';
import { HOST_PORT_SUBNET } from '../tables/task-port-address.ts';
import {
  type HostRouteCommands,
  type InterfaceSettings,
  NEXT_HOP,
  NEXT_HOP6,
} from './host-route-plan.ts';

/**
 * Plans the commands that set up the interface itself: its state, its addresses, the routes of the ingress
 * network and of ports that lead to tasks, and its next hops.
 *
 * @param state - Of an interface that exists.
 */
export function planInterface(host: InterfaceSettings, state: RoutingState): HostRouteCommands {
  const { device, address, ipv6, mtuBytes } = host;
  const link = state.links.find((one) => one.device === device);
  const lines: string[] = [];
  if (link?.mtuBytes !== mtuBytes) lines.push(`link set dev ${device} mtu ${mtuBytes}`);
  if (link?.isUp !== true) lines.push(`link set dev ${device} up`);
  const ownRoutes = [
    { subnet: host.subnet, source: address, how: 'proto kernel scope link' },
    { subnet: parseCidr(HOST_PORT_SUBNET), source: address, how: '' },
  ];
  const commands = planSide(host, state, { address, prefix: host.subnet.prefix, ownRoutes });
  if (ipv6 === undefined) return { commands: [...lines, ...commands], commands6: [] };
  const via = `via ${formatIp(NEXT_HOP6)}`;
  const ownRoutes6 = [{ subnet: ipv6.subnet, source: ipv6.address, how: via }];
  const side6 = { address: ipv6.address, prefix: 128, ownRoutes: ownRoutes6 };
  const commands6 = [...planSide(host, state, side6)];
  // IPv6 has no route_localnet. An answer to a client on ::1 comes in by this interface, where the
  // kernel looks for ::1 on this very interface: it has to be there, too, after that of loopback.
  if (!state.loopbacks6.includes(device)) {
    commands6.push(`route replace local ::1/128 dev ${device} table local metric 1024`);
  }
  return { commands: [...lines, ...commands], commands6 };
}

/** Addresses and routes of the interface in one family. */
interface InterfaceSide {
  readonly address: Ip;
  readonly prefix: number;
  readonly ownRoutes: readonly {
    readonly subnet: IpCidr;
    readonly source: Ip;
    /** Further words of the command. */
    readonly how: string;
  }[];
}

function planSide(
  { device }: InterfaceSettings,
  state: RoutingState,
  { address, prefix, ownRoutes }: InterfaceSide,
): readonly string[] {
  const lines: string[] = [];
  if (!state.addresses.some((one) => one.device === device && one.address === address)) {
    const option = isIpv6(address) ? ' nodad' : '';
    lines.push(`addr replace ${formatIp(address)}/${prefix} dev ${device}${option}`);
  }
  const hop = isIpv6(address) ? NEXT_HOP6 : NEXT_HOP;
  const mac = formatMac(GATEWAY_MAC);
  const hasHop = state.neighbours.some(
    (one) => one.device === device && one.address === hop && one.mac === mac,
  );
  // Without neighbours to be found: of a packet that the host forwards the kernel would ask from a
  // link-local address, and has none here.
  if (!hasHop) {
    lines.push(`neigh replace ${formatIp(hop)} lladdr ${mac} dev ${device} nud permanent`);
  }
  for (const { subnet, source, how } of ownRoutes) {
    const text = formatIpCidr(subnet);
    const isThere = state.routes.some(
      (one) =>
        one.device === device &&
        one.table === MAIN_TABLE &&
        one.source === source &&
        formatIpCidr(one.subnet) === text,
    );
    if (isThere) continue;
    const words = ['route replace', text, `dev ${device}`, how, `src ${formatIp(source)}`];
    lines.push(words.filter((word) => word !== '').join(' '));
  }
  return lines;
}
