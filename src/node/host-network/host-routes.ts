import { isDeepStrictEqual } from 'node:util';
import type { Log } from '../../core/capabilities.ts';
import { formatIp } from '../../core/ip.ts';
import { IpCommand } from '../../io/linux/ip-command.ts';
import { NOTHING, readNeighbours, readRoutingState } from '../../io/linux/routing-state.ts';
import { type RunCommand, runCommand } from '../../io/process.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { planInterface } from './host-interface-plan.ts';
import {
  type HostRouteCommands,
  type InterfaceSettings,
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
