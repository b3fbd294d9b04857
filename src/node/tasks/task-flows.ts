import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { portRanges } from '../../core/port-ranges.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import { type Connection, parseConnections } from '../../io/linux/listeners.ts';
import { ingressPortsOf } from '../../manager/protocol/ingress-ports.ts';
import type { TaskAssignment } from '../../manager/protocol/session-protocol.ts';
import type { TaskExecutor } from '../../runtime/task-executor.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { Attachments } from './attachments.ts';
import { Draining, type DrainingDeps } from './draining.ts';
import type { EndpointPorts } from './endpoint-ports.ts';
import { announcedOf, followReadiness, listeningOf } from './readiness.ts';

export interface TaskFlowsDeps extends Pick<DrainingDeps, 'view' | 'settled'> {
  readonly log: Log;
  readonly dataPlane: Pick<DataPlane, 'status'>;
  readonly known: Pick<AssignmentCache, 'task' | 'service'>;
  readonly announceState: Attachments['announceState'];
  /** Announces the published TCP ports on which a task does not listen. */
  readonly closePorts: EndpointPorts['closePorts'];
  /** Returns the procfs directory of a task's main process, or undefined if no process is known. */
  readonly processDirectory: TaskExecutor['processDirectory'];
  readonly isRunning: (taskId: string) => boolean;
  /** Signal that cancels all readiness checks and drains. */
  readonly signal: AbortSignal;
}

/** Maximum time for packets in flight to reach a task after all nodes have confirmed its drain. */
const IN_FLIGHT_MS = 200;
/** Time that clients get at least to finish when autoscaling or rebalancing stops their task. */
const UNASKED_DRAIN_MS = 30_000;
/**
 * Number of status requests to send to the packet threads in sequence while draining a task. After
 * that many responses, each thread has polled all its packet sources.
 */
const READ_TURNS = 3;

/**
 * Interval between polls of a task's connections. The kernel reports no event when a connection
 * closes.
 */
const POLL_INTERVAL_MS = 50;

/**
 * Timeout after which half-open TCP connections no longer delay the draining of a task. The first
 * SYN-ACK retransmission happens after 1 s (RFC 6298, section 2). Half-open connections of clients
 * that moved elsewhere would otherwise linger for a minute.
 */
const HALF_OPEN_MS = 1_000;

/** Ports and time limits for waiting until a task has no client connections. */
export interface UnusedOptions {
  /**
   * TCP ports of the task to watch for client connections. With an empty list, the task counts as
   * unused.
   */
  readonly ports: readonly number[];
  /**
   * Minimum time without any client connection before the task counts as unused. Allows packets in
   * flight to arrive.
   */
  readonly quietMs: number;
  /** Maximum time to wait for the task's client connections to close. */
  readonly boundMs: number;
  /** Signal that cancels the wait for the client connections to close. */
  readonly signal: AbortSignal;
}

/**
 * Controller of the tasks' traffic: admits flows when a task is ready, and drains flows before the
 * task stops.
 */
export class TaskFlows {
  readonly #deps: TaskFlowsDeps;
  readonly #draining: Draining;
  /**
   * Abort controllers of the running readiness checks, keyed by task id. The map is BOUNDED by the
   * number of local tasks that do not yet listen on all their ports.
   */
  readonly #readinessChecks = new Map<string, AbortController>();

  constructor(deps: TaskFlowsDeps) {
    const { log, view, settled, signal, announceState } = deps;
    this.#deps = deps;
    this.#draining = new Draining({ log, view, settled, signal, announce: announceState });
  }

  /**
   * Makes draining tasks check again for a replacement task. Called when the gossiped endpoints
   * change.
   */
  viewChanged(): void {
    this.#draining.viewChanged();
  }

  /**
   * Announces a running task as active once it is ready. Keeps announcing the published ports on
   * which the task does not listen. See {@link followReadiness}.
   */
  async begin(taskId: string): Promise<void> {
    const { known, view, processDirectory, isRunning, announceState, closePorts } = this.#deps;
    const task = known.task(taskId);
    const directory = processDirectory(taskId);
    const ports = task === undefined ? [] : this.#publishedTargets(task);
    if (task === undefined || directory === undefined || ports.length === 0) {
      if (isRunning(taskId)) announceState(taskId, 'active');
      return;
    }
    const following = new AbortController();
    this.#readinessChecks.get(taskId)?.abort();
    this.#readinessChecks.set(taskId, following);
    await followReadiness(directory, {
      ports,
      ...announcedOf(view, task, ports),
      report: ({ isReady, closed }) => {
        if (!isRunning(taskId)) return;
        closePorts(taskId, portRanges(closed));
        if (isReady) announceState(taskId, 'active');
      },
      signal: AbortSignal.any([this.#deps.signal, following.signal]),
    });
    if (this.#readinessChecks.get(taskId) === following) this.#readinessChecks.delete(taskId);
  }

  /**
   * Drains a task that is about to stop. After new flows cease, waits up to half the task's grace
   * period for clients to finish. A program that exits on its stop signal would otherwise break
   * their connections. Autoscaling and rebalancing wait longer, and on unpublished ports too.
   */
  async end(task: TaskAssignment): Promise<void> {
    const { log, dataPlane, signal, processDirectory } = this.#deps;
    this.#readinessChecks.get(task.id)?.abort(); // A draining task must not become `active`.
    if (this.#isBalanced(task)) await this.#draining.drain(task);
    // Exchange status requests with the packet threads. Their responses prove that they have read
    // all packets that arrived earlier.
    for (let turn = 0; turn < READ_TURNS; turn += 1) await dataPlane.status();
    const directory = processDirectory(task.id);
    if (directory === undefined) return;
    const isUnasked = this.#stopsUnasked(task);
    // A task without attachments may share the host's sockets.
    const listening = isUnasked && task.attachments.length > 0 && (await listeningOf(directory));
    const left = await waitUntilUnused(directory, {
      ports: [...this.#publishedTargets(task), ...(listening || [])],
      quietMs: IN_FLIGHT_MS,
      boundMs: Math.max(isUnasked ? UNASKED_DRAIN_MS : IN_FLIGHT_MS, task.stopGraceMs / 2),
      signal,
    });
    if (left > 0)
      log.info({ taskId: task.id, left }, 'stopping a task that still has open connections');
  }

  /**
   * Checks whether a VIP, a DNS name or a host-mode port can direct new flows to a task. A removed
   * service has no VIP and no name.
   */
  #isBalanced({ serviceId, hostPorts = [] }: TaskAssignment): boolean {
    return hostPorts.length > 0 || this.#deps.known.service(serviceId) !== undefined;
  }

  /** Checks whether autoscaling or rebalancing stops a task, so that no user waits for the stop. */
  #stopsUnasked({ id, serviceId }: TaskAssignment): boolean {
    const { known } = this.#deps;
    const { move, desiredState } = known.task(id) ?? {};
    const isSurplus = desiredState === 'remove' && known.service(serviceId)?.isAutoscaled === true;
    return isSurplus || move === 'leaving';
  }

  /** Returns the TCP target ports of a task's ingress-mode and host-mode published ports. */
  #publishedTargets({ serviceId, hostPorts = [] }: TaskAssignment): number[] {
    const service = this.#deps.known.service(serviceId);
    const ports = [...(service === undefined ? [] : ingressPortsOf(service)), ...hostPorts];
    return ports.filter(({ protocol }) => protocol === 'tcp').map(({ targetPort }) => targetPort);
  }
}

/**
 * Waits until no client is connected to a task's ports.
 *
 * @param processDirectory - Directory of one of the task's processes in a proc file system.
 * @returns the number of connections still open when the wait ended
 */
export async function waitUntilUnused(
  processDirectory: string,
  options: UnusedOptions,
): Promise<number> {
  const { quietMs, boundMs, signal } = options;
  const ports = new Set(options.ports);
  const startMs = performance.now();
  for (let usedMs = startMs; ; ) {
    const all = await openConnections(processDirectory, ports);
    const nowMs = performance.now();
    const withHalfOpen = nowMs - startMs < HALF_OPEN_MS;
    const left = all.filter(({ isHalfOpen }) => withHalfOpen || !isHalfOpen).length;
    if (left > 0) usedMs = nowMs;
    if (nowMs - usedMs >= quietMs || nowMs - startMs >= boundMs || signal.aborted) return left;
    await delay(POLL_INTERVAL_MS, undefined, { signal }).catch(() => {});
  }
}

async function openConnections(
  processDirectory: string,
  ports: ReadonlySet<number>,
): Promise<readonly Connection[]> {
  if (ports.size === 0) return [];
  const texts = await Promise.all(
    ['tcp', 'tcp6'].map((file) =>
      readFile(`${processDirectory}/net/${file}`, 'utf8').catch(() => ''),
    ),
  );
  return texts.flatMap(parseConnections).filter(({ localPort }) => ports.has(localPort));
}
