import { readFile } from 'node:fs/promises';
import { isInRanges } from '../../core/port-ranges.ts';
import { parseListeners } from '../../io/linux/listeners.ts';
import { pause } from '../common/pause.ts';
import { eligibleBackends } from '../tables/eligible-backends.ts';
import { type EndpointIndex, isReachable } from '../tables/endpoint-index.ts';

/** Interval of looks at a starting task. The kernel reports no new listeners. */
const LOOK_MS = 100;
/** Maximum interval of looks at a task that takes flows, and still has closed ports. */
const LOOK_MS_MAX = 5_000;
/** Timeout of ports that other tasks of the service serve, once the task listens on one of them. */
const REST_MS = 10_000;
/** Time after which a task that is waited for is reported: most tasks are ready sooner. */
const NOTICE_MS = 2_000;
/** Timeout of a task that listens on none of the ports that are waited for. */
const FIRST_MS = 60_000;

/** The published ports of a task, as far as it listens on them. */
export interface Readiness {
  /** True if the task takes new flows. */
  readonly isReady: boolean;
  /** TCP ports without a listener. */
  readonly closed: readonly number[];
}

/** The view of one look at a task. */
export interface PortState {
  /** TCP ports that clients come to. */
  readonly ports: readonly number[];
  /** TCP ports on which the task listens. */
  readonly listening: ReadonlySet<number>;
  /** Ports that other tasks of the service serve. */
  readonly served: ReadonlySet<number>;
  /** Time since the wait began. */
  readonly waitedMs: number;
  /** Time since the task was first seen to listen on one of the served ports; 0 if it does not. */
  readonly partlyMs: number;
}

/**
 * Decides whether a task takes flows: once it listens at all, and on the ports that other tasks of its service
 * serve. So a service answers on each port as soon as a task listens there, and a task that replaces
 * another one does not take over before it can do the same.
 */
export function isReady({ ports, listening, served, waitedMs, partlyMs }: PortState): boolean {
  if (ports.length === 0 || waitedMs >= FIRST_MS || partlyMs >= REST_MS) return true;
  return listening.size > 0 && missingPorts(ports, listening, served).length === 0;
}

function missingPorts(
  ports: readonly number[],
  listening: ReadonlySet<number>,
  served: ReadonlySet<number>,
): readonly number[] {
  return ports.filter((port) => served.has(port) && !listening.has(port));
}

/** Reads from the view what {@link followReadiness} needs to know of a task and of the others of its service. */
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

/** Lists those of `ports` that tasks of a service serve, except the one that is waited for. */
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

/** Options of {@link followReadiness}. */
export interface FollowOptions {
  /** TCP ports that clients come to. */
  readonly ports: readonly number[];
  /** Reads the ports that other tasks of the service serve now. */
  readonly served: () => ReadonlySet<number>;
  /** True if the task takes flows already, as after a restart of the agent. */
  readonly isActive: boolean;
  /** Called once the task takes flows or has been waited for some time, and after each change. */
  readonly report: (readiness: Readiness) => void;
  /** Ends the wait. */
  readonly signal: AbortSignal;
}

/**
 * Follows a task until it listens on all of its ports, or has ended.
 *
 * @param processDirectory - Of a process of the task, in a proc file system.
 */
export async function followReadiness(
  processDirectory: string,
  { ports, served, isActive, report, signal }: FollowOptions,
): Promise<void> {
  const beganMs = performance.now();
  let partlySinceMs: number | undefined;
  let lookMs = LOOK_MS;
  let reported: Readiness | undefined;
  let isTaking = isActive;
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
    isTaking ||= isReady(state);
    const readiness = { isReady: isTaking, closed };
    const isDue = readiness.isReady || state.waitedMs >= NOTICE_MS;
    if (isDue && !isSame(readiness, reported)) {
      report(readiness);
      reported = readiness;
    }
    if (readiness.isReady && closed.length === 0) return;
    if (readiness.isReady) lookMs = Math.min(LOOK_MS_MAX, lookMs * 1.5);
    await pause(lookMs, signal);
  }
}

function isSame(a: Readiness, b: Readiness | undefined): boolean {
  return a.isReady === b?.isReady && a.closed.join() === b.closed.join();
}

/** TCP ports with a listener in the namespace of a process; undefined when there is no such process. */
async function listeningOf(processDirectory: string): Promise<ReadonlySet<number> | undefined> {
  const texts = await Promise.all(
    ['tcp', 'tcp6'].map((file) =>
      readFile(`${processDirectory}/net/${file}`, 'utf8').catch(() => undefined),
    ),
  );
  if (texts.every((text) => text === undefined)) return undefined;
  const listeners = texts.flatMap((text) => parseListeners('tcp', text ?? ''));
  return new Set(listeners.map(({ port }) => port));
}
