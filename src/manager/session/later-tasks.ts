import type { Scope } from '../../core/scope.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import type { TaskRecord } from '../state/records.ts';
import { isFinished, isLive, wasDispatched } from '../state/task-states.ts';

/** Time for which a task's exit and its successor may lag behind the end of its log. */
export const SUCCESSOR_MS = 5_000;

/** Tasks of some services, each handed out once it has started. A node has no log before that. */
export class LaterTasks {
  readonly #list: () => TaskRecord[];
  readonly #scope: Scope;
  readonly #signal: AbortSignal;
  readonly #sinceMs: number;
  /** IDs of the tasks that were handed out. The set is BOUNDED by the services' tasks. */
  #taken: ReadonlySet<string> = new Set();
  #isChanged = true;
  /** Wait for a successor, which begins when all logs have ended. */
  #grace: { isOver: boolean } | undefined;
  #wake = (): void => {};

  constructor(
    { state, scope }: { readonly state: ClusterState; readonly scope: Scope },
    serviceIds: readonly string[],
    signal: AbortSignal,
  ) {
    this.#list = () => [...new Set(serviceIds)].flatMap((id) => [...state.tasksOfService(id)]);
    this.#scope = scope;
    this.#signal = signal;
    this.#sinceMs = scope.clock.epochMs();
    const onChange = (): void => {
      this.#isChanged = true;
      this.#wake();
    };
    state.subscribe(onChange, signal);
    signal.addEventListener('abort', onChange);
  }

  /** Returns the tasks that have started since the last call. Calls `wake` if there may be more. */
  take(wake = (): void => {}): TaskRecord[] {
    this.#wake = wake;
    if (!this.#isChanged || this.#signal.aborted) return [];
    this.#isChanged = false;
    const started = this.#list().filter((one) => this.#taken.has(one.id) || hasStarted(one));
    const added = started.filter(({ id }) => !this.#taken.has(id));
    this.#taken = new Set(started.map(({ id }) => id));
    if (added.length > 0) this.#grace = undefined;
    return added;
  }

  /** Checks, after all logs have ended, whether another task may start. */
  isExpected(): boolean {
    const isEarlierResult = ({ status, updatedAtMs }: TaskRecord) =>
      isFinished(status.state) && updatedAtMs < this.#sinceMs;
    const live = this.#list().filter((task) => isLive(task) && !isEarlierResult(task));
    if (this.#signal.aborted || live.length === 0) return false;
    if (live.some(({ id }) => !this.#taken.has(id))) return true;
    if (this.#grace !== undefined) return !this.#grace.isOver;
    const grace = { isOver: false };
    this.#grace = grace;
    this.#scope.after(SUCCESSOR_MS, () => {
      grace.isOver = true;
      this.#wake();
    });
    return true;
  }
}

/** A task has a process before it counts as running, while it awaits its health check. */
function hasStarted(task: TaskRecord): boolean {
  return wasDispatched(task) && (task.upAtMs ?? task.status.pid) !== undefined;
}
