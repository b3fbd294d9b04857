import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { portRanges } from '../../core/port-ranges.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import { type Connection, parseConnections } from '../../io/linux/listeners.ts';
import type { TaskAssignment } from '../../manager/protocol/session-protocol.ts';
import type { TaskExecutor } from '../../runtime/task-executor.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { Attachments } from './attachments.ts';
import { Draining, type DrainingDeps } from './draining.ts';
import type { EndpointPorts } from './endpoint-ports.ts';
import { announcedOf, followReadiness } from './readiness.ts';

/** What {@link TaskFlows} work with. */
export interface TaskFlowsDeps extends Pick<DrainingDeps, 'view' | 'settled'> {
  readonly log: Log;
  readonly dataPlane: Pick<DataPlane, 'status'>;
  readonly known: Pick<AssignmentCache, 'task' | 'service'>;
  readonly announceState: Attachments['announceState'];
  /** Announces the published TCP ports on which a task does not listen. */
  readonly closePorts: EndpointPorts['closePorts'];
  /** See {@link TaskExecutor.processDirectory}. */
  readonly processDirectory: TaskExecutor['processDirectory'];
  readonly isRunning: (taskId: string) => boolean;
  /** Ends all waiting. */
  readonly signal: AbortSignal;
}

/** What nodes had sent to a task before they confirmed that they send no more has reached it after so long. */
const IN_FLIGHT_MS = 200;
/** Questions to the packet threads that span a whole turn of each, whichever descriptor they are at. */
const READ_TURNS = 3;

/** When a task gets its first flows, and how the last ones are taken from it. */
export class TaskFlows {
  readonly #deps: TaskFlowsDeps;
  readonly #draining: Draining;
  /** Ends the look at a task's ports. BOUNDED by the tasks of this node that have closed ports. */
  readonly #following = new Map<string, AbortController>();

  constructor(deps: TaskFlowsDeps) {
    const { log, view, settled, signal, announceState } = deps;
    this.#deps = deps;
    this.#draining = new Draining({ log, view, settled, signal, announce: announceState });
  }

  /** Something in the view has changed. */
  viewChanged(): void {
    this.#draining.viewChanged();
  }

  /**
   * Gives a running task flows once it is ready, and follows on which of its published ports it listens. See
   * {@link followReadiness}.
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
    this.#following.get(taskId)?.abort();
    this.#following.set(taskId, following);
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
    if (this.#following.get(taskId) === following) this.#following.delete(taskId);
  }

  /**
   * Takes flows away from a task that is to stop. When no node sends it new ones, clients may finish what
   * they have begun, for half of its grace period at most: a program that ends at its stop signal would
   * cut them off.
   */
  async end(task: TaskAssignment): Promise<void> {
    const { log, dataPlane, signal, processDirectory } = this.#deps;
    this.#following.get(task.id)?.abort(); // it must not be announced as active any more
    if (this.#isBalanced(task)) await this.#draining.drain(task);
    // An answer of the packet threads shows that they have read what had come before.
    for (let turn = 0; turn < READ_TURNS; turn += 1) await dataPlane.status();
    const directory = processDirectory(task.id);
    if (directory === undefined) return;
    const left = await waitUntilUnused(directory, {
      ports: this.#publishedTargets(task),
      quietMs: IN_FLIGHT_MS,
      boundMs: Math.max(IN_FLIGHT_MS, task.stopGraceMs / 2),
      signal,
    });
    if (left > 0) log.info({ taskId: task.id, left }, 'a task is stopped in use');
  }

  /** Says if a VIP, a name or a host port can lead new flows to a task. A removed service has no VIP and no name. */
  #isBalanced({ serviceId, hostPorts = [] }: TaskAssignment): boolean {
    return hostPorts.length > 0 || this.#deps.known.service(serviceId) !== undefined;
  }

  /** TCP ports of a task that clients come to by published ports. */
  #publishedTargets({ serviceId, hostPorts = [] }: TaskAssignment): number[] {
    const ports = [...(this.#deps.known.service(serviceId)?.ports ?? []), ...hostPorts];
    return ports.filter(({ protocol }) => protocol === 'tcp').map(({ targetPort }) => targetPort);
  }
}

/** How often connections are looked at. The kernel tells nobody that one has ended. */
const LOOK_MS = 50;
/**
 * For so long connections that are half open count as well: SYN-ACKs are first repeated after 1 s (RFC 6298
 * section 2). Those of clients that have gone elsewhere would stay for a minute.
 */
const HALF_OPEN_MS = 1_000;

/** What is waited for, and how long. */
export interface UnusedOptions {
  /** TCP ports of the task; with none there is nothing to see. */
  readonly ports: readonly number[];
  /** No connection has been seen for so long: what was under way at first has come by then. */
  readonly quietMs: number;
  /** After so long it is waited for no longer. */
  readonly boundMs: number;
  /** Ends the wait. */
  readonly signal: AbortSignal;
}

/**
 * Waits until clients have no connection any more to ports of a task.
 *
 * @param processDirectory - Of a process of the task, in a proc file system.
 * @returns how many connections were left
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
    await delay(LOOK_MS, undefined, { signal }).catch(() => {});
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
