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
import { TASK_PORT_SUBNET } from '../tables/task-port-address.ts';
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

export interface HostRoutesDeps {
  readonly log: Log;
  /** Runs the `ip` command. */
  readonly run?: RunCommand;
}

/** Differences between the host interface's observed and desired state. */
export interface RouteDifferences {
  readonly isInterfaceMissing: boolean;
  /** Commands for `ip` that repair the differences, one command per difference. */
  readonly commands: readonly string[];
}

/**
 * Addresses, routes and routing rules of the host interface. These include the gateway addresses,
 * which serve DNS, and the routes to networks that the host may reach. All of this state stays in
 * the kernel when the agent exits.
 */
export class HostRoutes {
  readonly #log: Log;
  readonly #ip: IpCommand;
  readonly #host: InterfaceSettings;
  /**
   * Networks for which the host's routes were last updated. Undefined if that update had failures
   * or subnet conflicts.
   */
  #done: readonly NetworkAssignment[] | undefined;
  #wanted: WantedRoutes = { gateways: new Set(), routes: new Map(), rules: new Map() };
  #conflicts: readonly NetworkConflict[] = [];
  #gateways: readonly string[] = [];

  constructor({ log, run = runCommand }: HostRoutesDeps, host: InterfaceSettings) {
    this.#log = log;
    this.#ip = new IpCommand(run);
    this.#host = host;
  }

  /** Networks whose subnets overlap the host's own addresses or routes. */
  get conflicts(): readonly NetworkConflict[] {
    return this.#conflicts;
  }

  /** Gateway addresses of the overlay networks that are assigned to the host interface. */
  get gateways(): readonly string[] {
    return this.#gateways;
  }

  /**
   * Sets the desired state without changing the kernel's, so that {@link restore} keeps the routes
   * of an earlier agent.
   *
   * @throws {SyscallError} if the routing state cannot be read
   */
  async expect(networks: readonly NetworkAssignment[]): Promise<void> {
    const plan = planHostRoutes(networks, this.#host, await readRoutingState());
    this.#wanted = plan.wanted;
  }

  /**
   * Updates the host interface's addresses and routes to match `networks`. While subnet conflicts
   * exist, every call checks them again. The interface must be up, and calls must not overlap.
   *
   * @throws {SyscallError} if the routing state cannot be read. Rejected `ip` commands are only
   *   logged.
   */
  async follow(networks: readonly NetworkAssignment[]): Promise<void> {
    if (isDeepStrictEqual(networks, this.#done)) return;
    const plan = planHostRoutes(networks, this.#host, await readRoutingState());
    this.#recordConflicts(plan.conflicts);
    this.#gateways = plan.gateways.map(formatIp);
    this.#wanted = plan.wanted;
    const isDone = await this.#apply(plan);
    this.#done = isDone && plan.conflicts.length === 0 ? networks : undefined;
  }

  /**
   * Compares the host interface, its addresses and its routes with the desired state, without
   * starting a child process.
   *
   * @throws {SyscallError} if the routing state cannot be read
   */
  async differences(): Promise<RouteDifferences> {
    const { commands, commands6, isInterfaceMissing } = await this.#compare();
    return { isInterfaceMissing, commands: [...commands, ...commands6] };
  }

  /**
   * Returns the `ip neigh` commands that restore missing next-hop entries. The kernel reports no
   * event when only such an entry is removed.
   */
  async missingNextHops(): Promise<readonly string[]> {
    const neighbours = await readNeighbours(this.#host.device);
    if (neighbours === undefined) return [];
    const { commands, commands6 } = planInterface(this.#host, { ...NOTHING, neighbours });
    return [...commands, ...commands6].filter((command) => command.startsWith('neigh '));
  }

  /**
   * Restores the desired addresses, routes and rules of the host interface, which must exist.
   *
   * @returns true if the kernel accepted every `ip` command. Rejected commands are logged.
   */
  async restore(): Promise<boolean> {
    return await this.#apply(await this.#compare());
  }

  /** Removes weft's routing rules, which would outlive the host interface. */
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

  /**
   * Runs all planned `ip` commands, even if the kernel rejects some. Returns true if all commands
   * succeeded.
   */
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

  #recordConflicts(conflicts: readonly NetworkConflict[]): void {
    const known = new Set(this.#conflicts.map((one) => JSON.stringify(one)));
    this.#conflicts = conflicts;
    for (const conflict of conflicts) {
      if (known.has(JSON.stringify(conflict))) continue;
      this.#log.warn({ ...conflict }, 'network overlaps an address or route of this host');
    }
  }
}

/**
 * Plans the `ip` commands that configure the host interface itself. They cover its link state,
 * addresses and next hops, and the routes for the ingress network and host-mode ports.
 *
 * @param state - Observed routing state. The interface must exist.
 */
function planInterface(host: InterfaceSettings, state: RoutingState): HostRouteCommands {
  const { device, address, ipv6, mtuBytes } = host;
  const link = state.links.find((one) => one.device === device);
  const lines: string[] = [];
  if (link?.mtuBytes !== mtuBytes) lines.push(`link set dev ${device} mtu ${mtuBytes}`);
  if (link?.isUp !== true) lines.push(`link set dev ${device} up`);
  const ownRoutes = [
    { subnet: host.subnet, source: address, extraArgs: 'proto kernel scope link' },
    { subnet: parseCidr(TASK_PORT_SUBNET), source: address, extraArgs: '' },
  ];
  const commands = planFamily(host, state, { address, prefix: host.subnet.prefix, ownRoutes });
  if (ipv6 === undefined) return { commands: [...lines, ...commands], commands6: [] };
  const via = `via ${formatIp(NEXT_HOP6)}`;
  const ownRoutes6 = [{ subnet: ipv6.subnet, source: ipv6.address, extraArgs: via }];
  const family6 = { address: ipv6.address, prefix: 128, ownRoutes: ownRoutes6 };
  const commands6 = [...planFamily(host, state, family6)];
  // IPv6 has no route_localnet. A reply to a client on ::1 arrives on this interface, and the
  // kernel looks up ::1 on the incoming interface. So this interface needs its own local route for
  // ::1, ranked after the loopback route.
  if (!state.loopbacks6.includes(device)) {
    commands6.push(`route replace local ::1/128 dev ${device} table local metric 1024`);
  }
  return { commands: [...lines, ...commands], commands6 };
}

/** Addresses and routes of the host interface in one address family. */
interface FamilySettings {
  readonly address: Ip;
  readonly prefix: number;
  readonly ownRoutes: readonly {
    readonly subnet: IpCidr;
    readonly source: Ip;
    /** Extra arguments for the `ip route` command. */
    readonly extraArgs: string;
  }[];
}

function planFamily(
  { device }: InterfaceSettings,
  state: RoutingState,
  { address, prefix, ownRoutes }: FamilySettings,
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
  // The next hop needs a permanent neighbor entry. For forwarded packets, the kernel solicits
  // neighbors from a link-local address, which this interface lacks.
  if (!hasHop) {
    lines.push(`neigh replace ${formatIp(hop)} lladdr ${mac} dev ${device} nud permanent`);
  }
  for (const { subnet, source, extraArgs } of ownRoutes) {
    const text = formatIpCidr(subnet);
    const isThere = state.routes.some(
      (one) =>
        one.device === device &&
        one.table === MAIN_TABLE &&
        one.source === source &&
        formatIpCidr(one.subnet) === text,
    );
    if (isThere) continue;
    const words = ['route replace', text, `dev ${device}`, extraArgs, `src ${formatIp(source)}`];
    lines.push(words.filter((word) => word !== '').join(' '));
  }
  return lines;
}
