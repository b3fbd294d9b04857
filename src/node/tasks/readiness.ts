import { isInRanges } from '../../core/net/port-ranges.ts';
import { keepingDescriptors } from '../../io/linux/netns-descriptors.ts';
import { pause } from '../common/pause.ts';
import type { Listening, SocketTables } from '../common/socket-tables.ts';
import { eligibleBackends } from '../forwarding/eligible-backends.ts';
import { type Announced, type EndpointIndex, isReachable } from '../gossip/endpoint-index.ts';

/** Interval between polls of a starting task. A new listener causes no kernel event. */
const POLL_INTERVAL_MS = 100;
/**
 * Minimum interval between port polls of a ready task, and the share of the task's age that is
 * added. A task thus costs about 60 polls in its first ten minutes.
 */
const READY_INTERVAL_MS_MIN = 200;
const READY_INTERVAL_SHARE = 0.1;
/** Maximum interval between port polls of a task that listens on all its published ports. */
const COMPLETE_INTERVAL_MS_MAX = 60_000;
/** Maximum interval between polls of a ready task that still lacks a published port. */
const POLL_INTERVAL_MS_MAX = 5_000;
/** Timeout for all ports that other tasks serve, from the first published one that listens. */
const REMAINING_PORTS_TIMEOUT_MS = 10_000;
/** Delay of the first report of a starting task's closed ports. Most tasks are ready sooner. */
const REPORT_DELAY_MS = 2_000;
/** Timeout after which a task counts as ready, even if it listens on none of its ports. */
export const READY_TIMEOUT_MS = 60_000;
/** First port of Linux's default `ip_local_port_range`. */
const EPHEMERAL_PORT_MIN = 32_768;

const NO_LISTENER: Listening = { all: [], reachable: [] };

export interface Readiness {
  /** True if the task may get new flows. */
  readonly isReady: boolean;
  /** Published TCP ports on which the task does not listen. */
  readonly closed: readonly number[];
}

/** Result of one poll of a starting task's ports. */
export interface PortState {
  /** TCP target ports of the task's published ports, and the ports in `served`. */
  readonly ports: readonly number[];
  /** TCP ports on which the task listens. */
  readonly listening: ReadonlySet<number>;
  /** Ports that other tasks of the service serve. */
  readonly served: ReadonlySet<number>;
  /** Time since the agent started polling the task's listening ports. */
  readonly waitedMs: number;
  /** Time since the task first listened on a published port that others serve, or 0. */
  readonly partlyMs: number;
}

/**
 * Admits a task that listens on at least one port and on all that other tasks serve, or after a
 * timeout. A new service thus responds early, and a replacement lacks no port.
 */
export function isReady({ ports, listening, served, waitedMs, partlyMs }: PortState): boolean {
  if (ports.length === 0 || waitedMs >= READY_TIMEOUT_MS || partlyMs >= REMAINING_PORTS_TIMEOUT_MS)
    return true;
  return listening.size > 0 && missingPorts(ports, listening, served).length === 0;
}

function missingPorts(
  ports: readonly number[],
  listening: ReadonlySet<number>,
  served: ReadonlySet<number>,
): readonly number[] {
  return ports.filter((port) => served.has(port) && !listening.has(port));
}

/** Looks up the options of {@link followReadiness} that come from gossip. */
export function announcedOf(
  view: Pick<EndpointIndex, 'ofService'>,
  task: { readonly id: string; readonly serviceId: string },
  ports: readonly number[],
): Pick<FollowOptions, 'served' | 'isActive'> {
  const isActive = [...view.ofService(task.serviceId)].some(
    ({ by, record }) => by.isSelf && record.taskId === task.id && record.state === 'active',
  );
  return { isActive, served: () => expectedPorts(view, task, ports) };
}

/** Returns those of `ports` that the service's other eligible backends serve. */
export function servedPorts(
  view: Pick<EndpointIndex, 'ofService'>,
  task: { readonly id: string; readonly serviceId: string },
  ports: readonly number[],
): ReadonlySet<number> {
  const serving = otherBackends(view, task);
  return new Set(
    ports.filter((port) =>
      serving.some(({ record }) => !isInRanges(record.closedPorts ?? [], port)),
    ),
  );
}

/** Returns the eligible backends of a task's service, ignoring that task. */
export function otherBackends(
  view: Pick<EndpointIndex, 'ofService'>,
  { id, serviceId }: { readonly id: string; readonly serviceId: string },
): Announced[] {
  const others = [...view.ofService(serviceId)].filter(
    ({ by, record }) => record.taskId !== id && isReachable(by),
  );
  return others.filter(eligibleBackends(others));
}

/**
 * Returns the ports on which a task must listen before it replaces another task of its service:
 * the served ones among its published `ports`, and the ports of most other backends that listen.
 * A port of a minority, such as a debugger's or an elected leader's, delays no task.
 */
export function expectedPorts(
  view: Pick<EndpointIndex, 'ofService'>,
  task: { readonly id: string; readonly serviceId: string },
  ports: readonly number[],
): ReadonlySet<number> {
  const lists = otherBackends(view, task).flatMap(({ record: { listens } }) =>
    listens === undefined ? [] : [comparable(listens, ports)],
  );
  const common = [...Map.groupBy(lists.flat(), (port) => port)].flatMap(([port, { length }]) =>
    length > lists.length / 2 ? port : [],
  );
  return new Set([...servedPorts(view, task, ports), ...common]);
}

/**
 * Returns the unpublished ones among a task's listening ports, in a form in which two tasks can be
 * compared. The kernel may have chosen an ephemeral port, so such ports are only counted: -1, -2, …
 */
function comparable(listens: readonly number[], published: readonly number[]): number[] {
  let ephemeral = 0;
  return listens
    .filter((port) => !published.includes(port))
    .map((port) => (port < EPHEMERAL_PORT_MIN ? port : --ephemeral));
}

export interface FollowOptions {
  readonly sockets: Pick<SocketTables, 'listeningOf'>;
  /** TCP target ports of the task's published ports. */
  readonly ports: readonly number[];
  /** Returns the ports that other tasks of the service currently serve. */
  readonly served: () => ReadonlySet<number>;
  /** True if the task already gets flows, as after an agent restart. */
  readonly isActive: boolean;
  /** Called once ready or after {@link REPORT_DELAY_MS}, and after each later change. */
  readonly report: (readiness: Readiness) => void;
  /** Receives each change of {@link Listening.reachable}. The polls then last until the task exits. */
  readonly onListens?: (ports: readonly number[]) => void;
  /** Called after each poll and its report. */
  readonly onPoll?: () => void;
  readonly signal: AbortSignal;
}

/** Polls a task, by a procfs directory, until it listens on all its ports or exits. */
export async function followReadiness(
  processDirectory: string,
  options: FollowOptions,
): Promise<void> {
  await keepingDescriptors((lend) =>
    poll(() => options.sockets.listeningOf(processDirectory, lend), options),
  );
}

async function poll(
  read: () => Promise<Listening | undefined>,
  { ports, served, isActive, report, onListens, onPoll, signal }: FollowOptions,
): Promise<void> {
  const beganMs = performance.now();
  let partlySinceMs: number | undefined;
  let reported: Readiness | undefined;
  let listens = '';
  let isServing = isActive;
  let isComplete = false;
  while (!signal.aborted) {
    const isNeeded = ports.length > 0 || onListens !== undefined;
    const found = isNeeded ? await read() : NO_LISTENER;
    if (found === undefined || signal.aborted) return;
    if (found.reachable.join() !== listens) onListens?.(found.reachable);
    listens = found.reachable.join();
    const nowMs = performance.now();
    const waitedMs = nowMs - beganMs;
    const listening = new Set([...found.all, ...comparable(found.reachable, ports)]);
    if (!isServing) {
      const others = served();
      const isPartly = ports.some((port) => others.has(port) && listening.has(port));
      partlySinceMs = isPartly ? (partlySinceMs ?? nowMs) : undefined;
      const partlyMs = nowMs - (partlySinceMs ?? nowMs);
      const all = [...ports, ...others];
      isServing = isReady({ ports: all, listening, served: others, waitedMs, partlyMs });
    }
    const readiness = { isReady: isServing, closed: ports.filter((port) => !listening.has(port)) };
    // The polls of a complete task are too rare to reopen a port in time, so no port closes again.
    const isDue = !isComplete && (isServing || waitedMs >= REPORT_DELAY_MS);
    if (isDue && !isSame(readiness, reported)) {
      report(readiness);
      reported = readiness;
    }
    onPoll?.();
    isComplete ||= isServing && readiness.closed.length === 0;
    if (isComplete && onListens === undefined) return;
    const limitMs = isComplete ? COMPLETE_INTERVAL_MS_MAX : POLL_INTERVAL_MS_MAX;
    const readyMs = Math.min(limitMs, READY_INTERVAL_MS_MIN + waitedMs * READY_INTERVAL_SHARE);
    await pause(isServing ? readyMs : POLL_INTERVAL_MS, signal);
  }
}

function isSame(a: Readiness, b: Readiness | undefined): boolean {
  return a.isReady === b?.isReady && a.closed.join() === b.closed.join();
}
