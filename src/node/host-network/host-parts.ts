import type { DockerUserChain } from '../../io/linux/docker-user-chain.ts';
import type { PublishedPortTable } from '../../io/linux/published-port-table.ts';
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
