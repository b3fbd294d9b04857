import { isDeepStrictEqual } from 'node:util';
import type { Log } from '../../core/capabilities.ts';
import { formatMac, GATEWAY_MAC, macOfIpv4 } from '../../core/net/address.ts';
import { formatIpCidr, hostBitsOf, parseIpCidr } from '../../core/net/cidr.ts';
import { RULE_HOLDER } from '../../core/net/host-subnet.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/net/ip.ts';
import { type RunCommand, runCommand } from '../../io/process.ts';
import { IpCommand } from '../../io/routing/ip-command.ts';
import { MAIN_TABLE } from '../../io/routing/route-changes.ts';
import type { RouteMarks } from '../../io/routing/route-marks.ts';
import {
  NOTHING,
  type RoutingState,
  readNeighbours,
  readRoutingState,
  routesThrough,
} from '../../io/routing/routing-state.ts';
import { isDefaultRoute } from '../../ipam/address-space.ts';
import type { NetworkAssignment } from '../../protocol/session-protocol.ts';
import { TASK_PORT_SUBNET } from '../forwarding/task-port-address.ts';
import {
  type HostRouteCommands,
  type InterfaceSettings,
  NEXT_HOP,
  NEXT_HOP6,
  planDifferences,
  planRemoval,
  type WantedRoutes,
} from './host-route-commands.ts';
import { type HostRoutePlan, planHostRoutes } from './host-route-plan.ts';
import { mayOverlap, type NeededAddress, type NetworkConflict } from './subnet-holders.ts';

const NO_ROUTES: WantedRoutes = {
  gateways: new Set(),
  routes: new Map(),
  rules: new Map(),
  uplinks: [],
  reached: [],
};

export interface HostRoutesDeps {
  readonly log: Log;
  readonly run?: RunCommand;
}

/** Differences between the host interface's observed and desired state. */
export interface RouteDifferences {
  readonly isInterfaceMissing: boolean;
  /** Commands for `ip` that repair the differences, one command per difference. */
  readonly commands: readonly string[];
}

/**
 * Addresses, routes and routing rules of the host interface, including the gateway addresses for
 * DNS. All of them stay in the kernel when the agent exits.
 */
export class HostRoutes {
  readonly #log: Log;
  readonly #ip: IpCommand;
  readonly #host: InterfaceSettings;
  /** Arguments of the last {@link follow}. Undefined if that call had failures or is outdated. */
  #done: readonly [readonly NetworkAssignment[], readonly NeededAddress[]] | undefined;
  #wanted: WantedRoutes = NO_ROUTES;
  #conflicts: readonly NetworkConflict[] = [];

  constructor({ log, run = runCommand }: HostRoutesDeps, host: InterfaceSettings) {
    this.#log = log;
    this.#ip = new IpCommand(run);
    this.#host = host;
  }

  get conflicts(): readonly NetworkConflict[] {
    return this.#conflicts;
  }

  /** Gateway addresses of the overlay networks that are assigned to the host interface. */
  get gateways(): readonly string[] {
    return Array.from(this.#wanted.gateways, formatIp);
  }

  /** Uplinks and subnets whose routing rules need marks. */
  get marked(): Pick<RouteMarks, 'uplinks' | 'reached'> {
    const { uplinks, reached } = this.#wanted;
    return { uplinks, reached: reached.map(({ subnet }) => subnet) };
  }

  /**
   * Sets the desired state without changing the kernel's, so that {@link restore} keeps the routes
   * of an earlier agent.
   *
   * @throws {SyscallError} if the routing state cannot be read
   */
  async expect(
    networks: readonly NetworkAssignment[],
    needed: readonly NeededAddress[] = [],
  ): Promise<void> {
    this.#wanted = (await this.#plan(networks, needed)).wanted;
  }

  /**
   * Updates the host interface's addresses and routes to match `networks`. The interface must be
   * up, and calls must not overlap.
   *
   * @param needed - Addresses that the host must reach outside the overlay.
   * @throws {SyscallError} if the routing state cannot be read. Rejected `ip` commands are only
   *   logged.
   */
  async follow(
    networks: readonly NetworkAssignment[],
    needed: readonly NeededAddress[] = [],
  ): Promise<void> {
    if (isDeepStrictEqual([networks, needed], this.#done)) return;
    const plan = await this.#plan(networks, needed);
    this.#wanted = plan.wanted;
    const isDone = await this.#apply(plan);
    this.#recordConflicts(await this.#conflictsOf(plan));
    this.#done = isDone ? [networks, needed] : undefined;
  }

  /**
   * Checks whether the host's own addresses, routes or rules now call for other routes. The next
   * {@link follow} then applies them.
   *
   * @throws {SyscallError} if the routing state cannot be read
   */
  async isOutdated(
    networks: readonly NetworkAssignment[],
    needed: readonly NeededAddress[] = [],
  ): Promise<boolean> {
    const plan = await this.#plan(networks, needed);
    const isCurrent =
      isDeepStrictEqual(plan.wanted, this.#wanted) &&
      !plan.lacksUplinkRoute &&
      isDeepStrictEqual(await this.#conflictsOf(plan), this.#conflicts);
    if (!isCurrent) this.#done = undefined;
    return !isCurrent;
  }

  async #plan(
    networks: readonly NetworkAssignment[],
    needed: readonly NeededAddress[],
  ): Promise<HostRoutePlan & { readonly lacksUplinkRoute: boolean }> {
    const { device } = this.#host;
    const subnets = networks.flatMap(({ subnet, subnet6 }) => [subnet, subnet6 ?? []].flat());
    const isNear = mayOverlap(subnets.map(parseIpCidr));
    const all = await readRoutingState(
      undefined,
      (subnet, through) => through === device || isDefaultRoute(subnet) || isNear(subnet),
    );
    const own = all.routes.filter((one) => one.device === device);
    const others = all.routes.filter((one) => one.device !== device);
    const state = { ...all, routes: [...own, ...others] };
    const plan = planHostRoutes(networks, this.#host, state, needed);
    const lacksUplinkRoute = [...plan.wanted.routes.values()].some(
      (route) => route.device !== device && !others.some(({ table }) => table === route.table),
    );
    return { ...plan, lacksUplinkRoute };
  }

  /** Adds the networks that the kernel routes elsewhere, although weft's routes are in place. */
  async #conflictsOf({ conflicts, wanted }: HostRoutePlan): Promise<readonly NetworkConflict[]> {
    const { reached } = wanted;
    const samples = reached.map(({ sample }) => sample);
    const isRouted = await routesThrough(this.#host.device, samples);
    const diverted = reached
      .filter((_, index) => isRouted[index] !== true)
      .map(({ network, subnet }) => ({ network, subnet, holder: RULE_HOLDER, hasNames: true }));
    return [...conflicts, ...diverted];
  }

  /** Starts no child process. Throws a `SyscallError` if the routing state is unreadable. */
  async differences(): Promise<RouteDifferences> {
    const { commands, commands6, isInterfaceMissing } = await this.#compare();
    return { isInterfaceMissing, commands: [...commands, ...commands6] };
  }

  /** Returns the `ip neigh` commands for missing next hops, whose removal causes no event. */
  async missingNextHops(): Promise<readonly string[]> {
    const neighbours = await readNeighbours(this.#host.device);
    if (neighbours === undefined) return [];
    const { device, address, ipv6 } = this.#host;
    return [address, ...(ipv6 === undefined ? [] : [ipv6.address])]
      .flatMap((own) => planFamily(device, { ...NOTHING, neighbours }, own))
      .filter((command) => command.startsWith('neigh '));
  }

  /** Needs the interface. Logs rejected `ip` commands, and returns true if there were none. */
  async restore(): Promise<boolean> {
    return await this.#apply(await this.#compare());
  }

  /** Removes weft's routing rules, which would outlive the host interface. */
  async remove(): Promise<void> {
    this.#wanted = NO_ROUTES;
    await this.#apply(planRemoval(await readRoutingState(undefined, isDefaultRoute)));
  }

  async #compare(): Promise<HostRouteCommands & Pick<RouteDifferences, 'isInterfaceMissing'>> {
    const state = await readRoutingState(this.#host.device);
    if (state.links.length === 0) return { isInterfaceMissing: true, commands: [], commands6: [] };
    const own = planInterface(this.#host, state);
    const routes = [...this.#wanted.routes].filter(([, one]) => one.device === this.#host.device);
    const networks = planDifferences(
      { ...this.#wanted, routes: new Map(routes) },
      this.#host,
      state,
    );
    return {
      isInterfaceMissing: false,
      commands: [...own.commands, ...networks.commands],
      commands6: [...own.commands6, ...networks.commands6],
    };
  }

  /** Runs all commands, even after a rejected one. Returns true if all succeeded. */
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

/** Plans the link state, addresses and next hops of the interface, which must exist. */
function planInterface(host: InterfaceSettings, state: RoutingState): HostRouteCommands {
  const { device, address, ipv6, mtuBytes } = host;
  const link = state.links.find((one) => one.device === device);
  const lines: string[] = [];
  const mac = formatMac(macOfIpv4(address));
  if (link?.mac !== mac) lines.push(`link set dev ${device} address ${mac}`);
  if (link?.mtuBytes !== mtuBytes) lines.push(`link set dev ${device} mtu ${mtuBytes}`);
  if (link?.isUp !== true) lines.push(`link set dev ${device} up`);
  // A new MAC address flushes the neighbor entries.
  const kept = link?.mac === mac ? state : { ...state, neighbours: [] };
  const commands = planFamily(device, kept, address);
  // This route also puts the next hop on the link.
  const hasRoute = state.routes.some(
    (one) =>
      one.table === MAIN_TABLE &&
      one.source === address &&
      formatIpCidr(one.subnet) === TASK_PORT_SUBNET,
  );
  if (!hasRoute) {
    commands.push(`route replace ${TASK_PORT_SUBNET} dev ${device} src ${formatIp(address)}`);
  }
  if (ipv6 === undefined) return { commands: [...lines, ...commands], commands6: [] };
  const commands6 = planFamily(device, kept, ipv6.address);
  // IPv6 has no route_localnet. A reply to a client on ::1 arrives on this interface, and the
  // kernel looks up ::1 on the incoming interface. So this interface needs its own local route for
  // ::1, ranked after the loopback route.
  if (!state.loopbacks6.includes(device)) {
    commands6.push(`route replace local ::1/128 dev ${device} table local metric 1024`);
  }
  return { commands: [...lines, ...commands], commands6 };
}

/** Plans the host interface's own address and its next hop in one address family. */
function planFamily(device: string, state: RoutingState, address: Ip): string[] {
  const lines: string[] = [];
  if (!state.addresses.some((one) => one.address === address && hostBitsOf(one.subnet) === 0)) {
    const rest = isIpv6(address) ? `/128 dev ${device} nodad` : `/32 dev ${device}`;
    lines.push(`addr replace ${formatIp(address)}${rest}`);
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
  return lines;
}
