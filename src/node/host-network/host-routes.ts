import { isDeepStrictEqual } from 'node:util';
import { formatMac, GATEWAY_MAC, parseCidr } from '../../core/address.ts';
import type { Log } from '../../core/capabilities.ts';
import { formatIpCidr, type IpCidr } from '../../core/cidr.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/ip.ts';
import { IpCommand } from '../../io/linux/ip-command.ts';
import {
  MAIN_TABLE,
  NOTHING,
  type RoutingState,
  readNeighbours,
  readRoutingState,
} from '../../io/linux/routing-state.ts';
import { type RunCommand, runCommand } from '../../io/process.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { HOST_PORT_SUBNET } from '../tables/task-port-address.ts';
import {
  type HostRouteCommands,
  type InterfaceSettings,
  NEXT_HOP,
  NEXT_HOP6,
  type NetworkConflict,
  planDifferences,
  planHostRoutes,
  planRemoval,
  type WantedRoutes,
} from './host-route-plan.ts';

/** What {@link HostRoutes} works with. */
export interface HostRoutesDeps {
  readonly log: Log;
  /** Runs `ip`. */
  readonly run?: RunCommand;
}

/** Differences between the host's interface and its desired state. */
export interface RouteDifferences {
  readonly isInterfaceMissing: boolean;
  /** Commands for `ip` that remove the differences, one for each. */
  readonly commands: readonly string[];
}

/**
 * The host's interface into the mesh with its addresses and routes, and what the host has for networks:
 * gateways' addresses, which names are asked for at, and ways to the networks that hosts reach. All of it stays
 * in the kernel when the agent ends.
 */
export class HostRoutes {
  readonly #log: Log;
  readonly #ip: IpCommand;
  readonly #host: InterfaceSettings;
  /** Networks of the last change, if that change was complete. */
  #done: readonly NetworkAssignment[] | undefined;
  #wanted: WantedRoutes = { gateways: new Set(), routes: new Map(), rules: new Map() };
  #conflicts: readonly NetworkConflict[] = [];
  #gateways: readonly string[] = [];

  constructor({ log, run = runCommand }: HostRoutesDeps, host: InterfaceSettings) {
    this.#log = log;
    this.#ip = new IpCommand(run);
    this.#host = host;
  }

  /** Networks that the host has other uses for the addresses of. */
  get conflicts(): readonly NetworkConflict[] {
    return this.#conflicts;
  }

  /** Addresses of gateways that this host answers for. */
  get gateways(): readonly string[] {
    return this.#gateways;
  }

  /**
   * Makes addresses and routes those of `networks`. Looks again each time where there are conflicts. The
   * interface must be up; one call at a time.
   *
   * @throws {SyscallError} if the kernel does not say what there is; single refusals are logged
   */
  async follow(networks: readonly NetworkAssignment[]): Promise<void> {
    if (isDeepStrictEqual(networks, this.#done)) return;
    const plan = planHostRoutes(networks, this.#host, await readRoutingState());
    this.#noteConflicts(plan.conflicts);
    this.#gateways = plan.gateways.map(formatIp);
    this.#wanted = plan.wanted;
    const isDone = await this.#apply(plan);
    this.#done = isDone && plan.conflicts.length === 0 ? networks : undefined;
  }

  /**
   * Compares the interface, its addresses and its routes with what they are to be. Starts no process.
   *
   * @throws {SyscallError} if the kernel does not say what there is
   */
  async differences(): Promise<RouteDifferences> {
    const { commands, commands6, isInterfaceMissing } = await this.#compare();
    return { isInterfaceMissing, commands: [...commands, ...commands6] };
  }

  /** Lists commands for next hops that are missing: the kernel reports no event that concerns them alone. */
  async missingNextHops(): Promise<readonly string[]> {
    const neighbours = await readNeighbours(this.#host.device);
    if (neighbours === undefined) return [];
    const { commands, commands6 } = planInterface(this.#host, { ...NOTHING, neighbours });
    return [...commands, ...commands6].filter((command) => command.startsWith('neigh '));
  }

  /**
   * Removes the differences, once the interface exists.
   *
   * @returns whether the kernel has taken everything; refusals are logged
   */
  async restore(): Promise<boolean> {
    return await this.#apply(await this.#compare());
  }

  /** Removes what does not go with the interface. */
  async remove(): Promise<void> {
    this.#wanted = { gateways: new Set(), routes: new Map(), rules: new Map() };
    await this.#apply(planRemoval(await readRoutingState(this.#host.device)));
  }

  async #compare(): Promise<HostRouteCommands & Pick<RouteDifferences, 'isInterfaceMissing'>> {
    const state = await readRoutingState(this.#host.device);
    if (state.links.length === 0) return { isInterfaceMissing: true, commands: [], commands6: [] };
    const own = planInterface(this.#host, state);
    const networks = planDifferences(this.#wanted, this.#host, state);
    return {
      isInterfaceMissing: false,
      commands: [...own.commands, ...networks.commands],
      commands6: [...own.commands6, ...networks.commands6],
    };
  }

  /** Runs all commands; a refusal keeps nothing else back. */
  async #apply({ commands, commands6 }: HostRouteCommands): Promise<boolean> {
    const refused = [
      ...(commands.length > 0 ? await this.#ip.batchAll(commands, 4) : []),
      ...(commands6.length > 0 ? await this.#ip.batchAll(commands6, 6) : []),
    ];
    for (const { command, reason } of refused) {
      this.#log.error({ command, error: reason }, 'a route of a network was refused');
    }
    return refused.length === 0;
  }

  #noteConflicts(conflicts: readonly NetworkConflict[]): void {
    const known = new Set(this.#conflicts.map((one) => JSON.stringify(one)));
    this.#conflicts = conflicts;
    for (const conflict of conflicts) {
      if (known.has(JSON.stringify(conflict))) continue;
      this.#log.warn({ ...conflict }, 'this host has another use for addresses of a network');
    }
  }
}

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
