import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { portRanges } from '../../core/net/port-ranges.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import { LOCAL_TTL_SECONDS } from '../../dns/answers.ts';
import { type Connection, parseConnections } from '../../io/linux/listeners.ts';
import { ingressPortsOf } from '../../protocol/ingress-ports.ts';
import type { TaskAssignment } from '../../protocol/session-protocol.ts';
import type { TaskExecutor } from '../../runtime/task-executor.ts';
import { pause } from '../common/pause.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { Attachments } from './attachments.ts';
import { Draining, type DrainingDeps } from './draining.ts';
import type { EndpointPorts } from './endpoint-ports.ts';
import {
  announcedOf,
  expectedPorts,
  followReadiness,
  listeningOf,
  otherBackends,
  READY_TIMEOUT_MS,
} from './readiness.ts';

export interface TaskFlowsDeps extends Pick<DrainingDeps, 'view' | 'settled'> {
  readonly log: Log;
  readonly dataPlane: Pick<DataPlane, 'status'>;
  readonly known: Pick<AssignmentCache, 'task' | 'service'>;
  readonly announceState: Attachments['announceState'];
  /** Announces the published TCP ports on which a task does not listen. */
  readonly closePorts: EndpointPorts['closePorts'];
  readonly setListens: EndpointPorts['setListens'];
  /** Checks whether a node has recently answered a DNS query with the tasks of a service. */
  readonly isLookedUp: (serviceId: string) => boolean;
  /** Returns the procfs directory of a task's main process, or undefined if no process is known. */
  readonly processDirectory: TaskExecutor['processDirectory'];
  readonly isRunning: (taskId: string) => boolean;
  /** Signal that cancels all readiness checks and drains. */
  readonly signal: AbortSignal;
}

/** Maximum time for packets in flight to reach a task after all nodes have confirmed its drain. */
const IN_FLIGHT_MS = 200;
/**
 * Time for which clients may use a drained task's address from a DNS answer. The margin covers the
 * delay of the zone's update.
 */
const ANSWER_LIFE_MS = LOCAL_TTL_SECONDS * 1_000 + 200;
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

/** Running check of a task's listening ports. */
interface PortCheck {
  readonly ready: Promise<void>;
  isReady: boolean;
  readonly end: AbortController;
}

/**
 * Controller of the tasks' traffic: admits flows when a task is ready, and drains flows before the
 * task stops.
 */
export class TaskFlows {
  readonly #deps: TaskFlowsDeps;
  readonly #draining: Draining;
  /** Checks by task id. The map is BOUNDED by the number of tasks on this node. */
  readonly #checks = new Map<string, PortCheck>();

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
   * Delays the state `running` of a started task until the task listens on the ports that its
   * service's other tasks serve. An update stops the next old task only after that state.
   *
   * @returns undefined if the other tasks serve no port
   */
  untilListening(task: TaskAssignment, directory: string): Promise<unknown> | undefined {
    const { view, settled } = this.#deps;
    if (expectedPorts(view, task, this.#publishedTargets(task)).size === 0) return undefined;
    // The node of the old task must know this task before that task drains.
    return Promise.all([this.#follow(task, directory).ready, settled([])]);
  }

  /**
   * Announces a running task as active once it is ready. Keeps announcing the ports on which the
   * task listens, and the published ports on which it does not. See {@link followReadiness}.
   */
  begin(taskId: string): void {
    const { known, processDirectory, isRunning, announceState } = this.#deps;
    const task = known.task(taskId);
    const directory = processDirectory(taskId);
    const isFollowed = task !== undefined && directory !== undefined && this.#hasPorts(task);
    const waits = isFollowed && !this.#follow(task, directory).isReady;
    if (!waits && isRunning(taskId)) announceState(taskId, 'active');
  }

  /** Stops following the ports of a task. */
  forget(taskId: string): void {
    this.#checks.get(taskId)?.end.abort();
    this.#checks.delete(taskId);
  }

  /**
   * Drains a task that is about to stop. After new flows cease, waits up to half the task's grace
   * period for the clients of all its ports. A program that exits on its stop signal would
   * otherwise break their connections. Autoscaling and rebalancing wait longer.
   */
  async end(task: TaskAssignment): Promise<void> {
    const { log, dataPlane, signal, processDirectory, known } = this.#deps;
    this.forget(task.id); // A draining task must not become `active`.
    if (this.#isBalanced(task)) await this.#draining.drain(task);
    const answersEndMs = performance.now() + ANSWER_LIFE_MS;
    // Exchange status requests with the packet threads. Their responses prove that they have read
    // all packets that arrived earlier.
    for (let turn = 0; turn < READ_TURNS; turn += 1) await dataPlane.status();
    const directory = processDirectory(task.id);
    if (directory === undefined) return;
    // A task without attachments may share the host's sockets.
    const hasClients = task.attachments.length > 0 && known.service(task.serviceId) !== undefined;
    const { reachable = [] } = (hasClients && (await listeningOf(directory))) || {};
    const minimumMs = this.#stopsUnasked(task) ? UNASKED_DRAIN_MS : IN_FLIGHT_MS;
    const options = {
      ports: [...this.#publishedTargets(task), ...reachable],
      quietMs: IN_FLIGHT_MS,
      boundMs: Math.max(minimumMs, task.stopGraceMs / 2),
      signal,
    };
    const isInAnswers = () => reachable.length > 0 && this.#isInAnswers(task);
    let left = isInAnswers() ? undefined : await waitUntilUnused(directory, options);
    // The news of a service's first lookup may have arrived during the wait.
    if (left === undefined || isInAnswers()) {
      await pause(Math.max(0, answersEndMs - performance.now()), signal);
      left = await waitUntilUnused(directory, options);
    }
    if (left > 0)
      log.info({ taskId: task.id, left }, 'stopping a task that still has open connections');
  }

  /** Returns the check of a task's ports, and starts the check if necessary. */
  #follow(task: TaskAssignment, directory: string): PortCheck {
    const { view, isRunning, announceState, closePorts, setListens } = this.#deps;
    const running = this.#checks.get(task.id);
    if (running !== undefined) return running;
    const ports = this.#publishedTargets(task);
    const { served, isActive } = announcedOf(view, task, ports);
    const { promise: ready, resolve } = Promise.withResolvers<void>();
    const isReady = isActive || ports.length + served().size === 0;
    const check = { ready, isReady, end: new AbortController() };
    this.#checks.set(task.id, check);
    const signal = AbortSignal.any([this.#deps.signal, check.end.signal]);
    const admit = (): void => {
      check.isReady = true;
      if (isRunning(task.id)) announceState(task.id, 'active');
      resolve();
    };
    void followReadiness(directory, {
      ports,
      served,
      isActive: isReady,
      report: (readiness) => {
        closePorts(task.id, portRanges(readiness.closed));
        if (readiness.isReady) admit();
      },
      onListens: (listens) => setListens(task.id, listens),
      signal,
    }).then(async () => {
      // The task has exited, or its sockets are unreadable. An exit aborts the signal.
      await pause(READY_TIMEOUT_MS, signal);
      if (!signal.aborted) admit();
    });
    return check;
  }

  #hasPorts(task: TaskAssignment): boolean {
    return task.attachments.length + this.#publishedTargets(task).length > 0;
  }

  /**
   * Checks whether clients may hold a DNS answer with a task's address. Ignores the last backend,
   * because a later stop would only prolong the service's outage.
   */
  #isInAnswers(task: TaskAssignment): boolean {
    return this.#deps.isLookedUp(task.serviceId) && otherBackends(this.#deps.view, task).length > 0;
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
