import type { Log } from '../../core/capabilities.ts';
import { portRanges } from '../../core/port-ranges.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { TaskAssignment } from '../../manager/protocol/session-protocol.ts';
import type { TaskExecutor } from '../../runtime/task-executor.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { Attachments } from './attachments.ts';
import { Draining, type DrainingDeps } from './draining.ts';
import type { EndpointPorts } from './endpoint-ports.ts';
import { waitUntilUnused } from './open-connections.ts';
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
