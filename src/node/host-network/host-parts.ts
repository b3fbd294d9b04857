import type { Log } from '../../core/capabilities.ts';
import type { DockerUserChain } from '../../io/linux/docker-user-chain.ts';
import type { PublishedPort } from '../../io/linux/published-port-elements.ts';
import type { PublishedPortTable } from '../../io/linux/published-port-table.ts';
import { nameOf, type PortConflict, type PortHolders } from '../tables/task-ports.ts';
import type { HostDifference, HostDifferenceKind, HostPart } from './host-reconciler.ts';
import type { HostRoutes } from './host-routes.ts';

/** State that {@link hostParts} compares and restores. */
export interface HostNetworkState {
  /** Name of the host's interface into the mesh. */
  readonly device: string;
  readonly routes: HostRoutes;
  readonly table: PublishedPortTable;
  readonly dockerUser: DockerUserChain;
  /** Makes the interface anew and sets it up. */
  readonly renew: () => Promise<void>;
  /** Does a step while nothing else changes the interface and its routes. */
  readonly exclusively: <Result>(step: () => Promise<Result>) => Promise<Result>;
}

/** Interval between comparisons by netlink without an event, in milliseconds. */
const INTERVAL_MS = 4_000;
/** The same for all addresses and routes, whose changes cause events. */
const ROUTES_INTERVAL_MS = 30_000;
/** Interval between reads of kernel settings, which cause no event. */
const SETTINGS_INTERVAL_MS = 1_000;

/** Kinds of differences by the object that the command of `ip` is about. */
const KINDS: Readonly<Record<string, HostDifferenceKind>> = {
  link: 'interface',
  addr: 'address',
  route: 'route',
  rule: 'rule',
  neigh: 'neighbour',
};

/** Makes the parts of the host's state that published ports and networks need, in the order of repairs. */
export function hostParts(state: HostNetworkState): readonly HostPart[] {
  const { table, dockerUser } = state;
  return [
    // First: the kernel refuses the IPv6 addresses of an interface whose IPv6 is off.
    {
      name: 'forwarding',
      subsystem: 'route',
      intervalMs: SETTINGS_INTERVAL_MS,
      differences: async () =>
        table.settingDifferences().map(({ setting, value }) => ({
          what: 'setting',
          detail: `${setting} is ${value}`,
        })),
      restore: async () => await table.enableForwarding(await dockerUser.letThrough()),
    },
    interfacePart(state),
    nextHopsPart(state),
    {
      name: 'nftables',
      subsystem: 'nftables',
      intervalMs: INTERVAL_MS,
      differences: async () =>
        (await table.tableDifferences()).map((detail) => ({ what: 'nftables', detail })),
      restore: () => table.restore(),
    },
    {
      name: 'DOCKER-USER',
      subsystem: 'nftables',
      intervalMs: INTERVAL_MS,
      differences: async () =>
        (await dockerUser.missing()).map((detail) => ({ what: 'docker-user', detail })),
      restore: async () => void (await dockerUser.letThrough()),
    },
  ];
}

function interfacePart({ device, routes, renew, exclusively }: HostNetworkState): HostPart {
  return {
    name: device,
    subsystem: 'route',
    intervalMs: ROUTES_INTERVAL_MS,
    differences: () =>
      exclusively(async (): Promise<readonly HostDifference[]> => {
        const first = await routes.differences();
        // The kernel's tables are read one after the other: a change in between looks like another one.
        const { isInterfaceMissing, commands } =
          first.commands.length === 0 ? first : await routes.differences();
        if (isInterfaceMissing) return [{ what: 'interface', detail: `${device} is missing` }];
        return commands.map((command) => ({
          what: KINDS[command.split(' ')[0] ?? ''] ?? 'route',
          detail: `ip ${command}`,
        }));
      }),
    restore: () =>
      exclusively(async () => {
        const { isInterfaceMissing } = await routes.differences();
        if (isInterfaceMissing) await renew();
        else if (!(await routes.restore())) {
          throw new Error(`Cannot restore all addresses and routes of ${device}: see the log`);
        }
      }),
  };
}

/**
 * Looks at next hops alone, whose removal causes no event. If one is missing, other things may be, too: an
 * interface that is set down loses its routes and its next hops.
 */
function nextHopsPart(state: HostNetworkState): HostPart {
  const { device, routes, exclusively } = state;
  const whole = interfacePart(state);
  return {
    name: `next hops of ${device}`,
    intervalMs: INTERVAL_MS,
    differences: async () => {
      const missing = await exclusively(() => routes.missingNextHops());
      return missing.length === 0 ? [] : await whole.differences();
    },
    restore: whole.restore,
  };
}

/** Dependencies of {@link PortRules}. */
export interface PortRulesDeps {
  readonly log: Log;
  readonly table: Pick<PublishedPortTable, 'replace'>;
  /** Names what listens on ports of this host. */
  readonly portHolders: PortHolders;
}

/** The ports that this host is to publish. */
export interface WantedPorts {
  /** Ports of services, which every node publishes. */
  readonly ingress: readonly PublishedPort[];
  /** Ports of this host that lead to one of its tasks, with the name of the task. */
  readonly ofTasks: readonly { readonly port: PublishedPort; readonly taskName: string }[];
  /** Addresses of gateways that this host has. */
  readonly gateways: readonly string[];
}

/**
 * The kernel's rules for published ports, without the ports that something else holds. A change that
 * concerns no port costs neither a read of the host's sockets nor a run of `nft`.
 */
export class PortRules {
  readonly #deps: PortRulesDeps;
  #conflicts: readonly PortConflict[] = [];
  /** Ports of the last successful change, as JSON. */
  #applied: string | undefined;
  /** The last change asked for; the next one waits for it, so that the latest wins. */
  #applying: Promise<void> = Promise.resolve();

  constructor(deps: PortRulesDeps) {
    this.#deps = deps;
  }

  /** Published ports that something else holds on this host. */
  get conflicts(): readonly PortConflict[] {
    return this.#conflicts;
  }

  /**
   * Publishes exactly the ports of `wanted`, except those that a process of this host holds, and those of
   * services that a task of this host has.
   *
   * @throws {Error} if `nft` refuses; nothing changes then
   */
  apply(wanted: WantedPorts): Promise<void> {
    const done = this.#applying.then(() => this.#apply(wanted));
    this.#applying = done.catch(() => {}); // its caller gets the error, the next one is not held up
    return done;
  }

  async #apply({ ingress, ofTasks, gateways }: WantedPorts): Promise<void> {
    const wanted = [...ingress, ...ofTasks.map(({ port }) => port)];
    const key = JSON.stringify([wanted, gateways]);
    // A conflict may be over, although nothing else differs.
    if (key === this.#applied && this.#conflicts.length === 0) return;
    const tasks = new Map(ofTasks.map(({ port, taskName }) => [nameOf(port), taskName]));
    const held = await this.#deps.portHolders(wanted.map(nameOf));
    const holders = wanted.map((port, index) => {
      const task = index < ingress.length ? tasks.get(nameOf(port)) : undefined;
      return task === undefined ? held.get(nameOf(port)) : `task ${task}`;
    });
    this.#noteConflicts(wanted, holders);
    const free = wanted.filter((_, index) => holders[index] === undefined);
    this.#applied = undefined; // until the change has succeeded
    await this.#deps.table.replace(free, gateways);
    this.#applied = key;
  }

  #noteConflicts(wanted: readonly PublishedPort[], holders: readonly (string | undefined)[]): void {
    const known = new Set(this.#conflicts.map(({ protocol, port }) => `${protocol}/${port}`));
    this.#conflicts = wanted.flatMap(({ protocol, publishedPort: port }, index) => {
      const holder = holders[index];
      if (holder === undefined) return [];
      if (!known.has(`${protocol}/${port}`)) {
        this.#deps.log.warn({ protocol, port, holder }, 'published port is taken on this host');
      }
      return [{ protocol, port, holder }];
    });
  }
}
