import { readFile } from 'node:fs/promises';
import { isInRanges } from '../../core/port-ranges.ts';
import { parseListeners, tcpListeningPorts } from '../../io/linux/listeners.ts';
import { pause } from '../common/pause.ts';
import { eligibleBackends } from '../tables/eligible-backends.ts';
import { type EndpointIndex, isReachable } from '../tables/endpoint-index.ts';

/**
 * Interval between polls of a starting task's listening ports. The kernel reports no event for a
 * new listener.
 */
const POLL_INTERVAL_MS = 100;
/**
 * Maximum interval between port polls of a task that is ready but does not yet listen on all its
 * published ports.
 */
const POLL_INTERVAL_MS_MAX = 5_000;
/**
 * Timeout for a starting task to listen on every port that the service's other tasks serve. The
 * timeout begins when the task listens on the first of these ports.
 */
const REMAINING_PORTS_TIMEOUT_MS = 10_000;
/**
 * Delay before the agent first reports the ports on which a starting task does not listen. Most
 * tasks are ready sooner.
 */
const REPORT_DELAY_MS = 2_000;
/** Timeout after which a task counts as ready, even if it listens on none of its ports. */
const READY_TIMEOUT_MS = 60_000;

/** Readiness of a task and of its published ports. */
export interface Readiness {
  /** True if the task may get new flows. */
  readonly isReady: boolean;
  /** Published TCP ports on which the task does not listen. */
  readonly closed: readonly number[];
}

/** Result of one poll of a starting task's ports. */
export interface PortState {
  /** TCP target ports of the task's published ports. */
  readonly ports: readonly number[];
  /** TCP ports on which the task listens. */
  readonly listening: ReadonlySet<number>;
  /** Ports that other tasks of the service serve. */
  readonly served: ReadonlySet<number>;
  /** Time since the agent started polling the task's listening ports. */
  readonly waitedMs: number;
  /**
   * Time since the task started listening on any port that its service's other tasks serve. 0 if
   * the task listens on no such port.
   */
  readonly partlyMs: number;
}

/**
 * Decides whether a starting task may get flows. The task must listen on at least one port, and on
 * every port that the service's other tasks serve. After a timeout, the task counts as ready
 * anyway.
 *
 * A new service thus responds as early as possible, while a replacement task does not take over
 * with ports missing.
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

/**
 * Looks up whether a task is already announced as active, and which ports its service's other tasks
 * serve. The result supplies options for {@link followReadiness}.
 */
export function announcedOf(
  view: Pick<EndpointIndex, 'ofService'>,
  task: { readonly id: string; readonly serviceId: string },
  ports: readonly number[],
): Pick<FollowOptions, 'served' | 'isActive'> {
  const isActive = [...view.ofService(task.serviceId)].some(
    ({ by, record }) => by.isSelf && record.taskId === task.id && record.state === 'active',
  );
  return { isActive, served: () => servedPorts(view, task, ports) };
}

/**
 * Returns the subset of `ports` that the service's other eligible backends serve, ignoring the
 * given task.
 */
export function servedPorts(
  view: Pick<EndpointIndex, 'ofService'>,
  { id, serviceId }: { readonly id: string; readonly serviceId: string },
  ports: readonly number[],
): ReadonlySet<number> {
  const others = [...view.ofService(serviceId)].filter(
    ({ by, record }) => record.taskId !== id && isReachable(by),
  );
  const serving = others.filter(eligibleBackends(others));
  return new Set(
    ports.filter((port) =>
      serving.some(({ record }) => !isInRanges(record.closedPorts ?? [], port)),
    ),
  );
}

export interface FollowOptions {
  /** TCP target ports of the task's published ports. */
  readonly ports: readonly number[];
  /** Returns the ports that other tasks of the service currently serve. */
  readonly served: () => ReadonlySet<number>;
  /** True if the task already gets flows, as after an agent restart. */
  readonly isActive: boolean;
  /**
   * Receives the task's readiness once the task is ready or {@link REPORT_DELAY_MS} has passed, and
   * after each later change.
   */
  readonly report: (readiness: Readiness) => void;
  /** Signal that cancels the readiness check. */
  readonly signal: AbortSignal;
}

/**
 * Polls a task until it listens on all its ports or exits, and reports its readiness.
 *
 * @param processDirectory - Directory of one of the task's processes in a proc file system.
 */
export async function followReadiness(
  processDirectory: string,
  { ports, served, isActive, report, signal }: FollowOptions,
): Promise<void> {
  const beganMs = performance.now();
  let partlySinceMs: number | undefined;
  let intervalMs = POLL_INTERVAL_MS;
  let reported: Readiness | undefined;
  let isServing = isActive;
  while (!signal.aborted) {
    const listening = ports.length === 0 ? new Set<number>() : await listeningOf(processDirectory);
    if (listening === undefined || signal.aborted) return;
    const nowMs = performance.now();
    const others = served();
    const isPartly = ports.some((port) => others.has(port) && listening.has(port));
    partlySinceMs = isPartly ? (partlySinceMs ?? nowMs) : undefined;
    const state = {
      ports,
      listening,
      served: others,
      waitedMs: nowMs - beganMs,
      partlyMs: partlySinceMs === undefined ? 0 : nowMs - partlySinceMs,
    };
    const closed = ports.filter((port) => !listening.has(port));
    isServing ||= isReady(state);
    const readiness = { isReady: isServing, closed };
    const isDue = readiness.isReady || state.waitedMs >= REPORT_DELAY_MS;
    if (isDue && !isSame(readiness, reported)) {
      report(readiness);
      reported = readiness;
    }
    if (readiness.isReady && closed.length === 0) return;
    if (readiness.isReady) intervalMs = Math.min(POLL_INTERVAL_MS_MAX, intervalMs * 1.5);
    await pause(intervalMs, signal);
  }
}

function isSame(a: Readiness, b: Readiness | undefined): boolean {
  return a.isReady === b?.isReady && a.closed.join() === b.closed.join();
}

/**
 * Returns the listening TCP ports in a process's network namespace, or undefined if the process
 * does not exist.
 */
export async function listeningOf(
  processDirectory: string,
): Promise<ReadonlySet<number> | undefined> {
  const ports = await tcpListeningPorts(`${processDirectory}/ns/net`).catch(() => undefined);
  if (ports !== undefined) return new Set(ports);
  // The files need neither `tcp_diag` nor access to the namespace. A read scans the connections of
  // all namespaces, which takes milliseconds.
  const texts = await Promise.all(
    ['tcp', 'tcp6'].map((file) =>
      readFile(`${processDirectory}/net/${file}`, 'utf8').catch(() => undefined),
    ),
  );
  if (texts.every((text) => text === undefined)) return undefined;
  const listeners = texts.flatMap((text) => parseListeners('tcp', text ?? ''));
  return new Set(listeners.map(({ port }) => port));
}
