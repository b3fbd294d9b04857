import type { ClusterState } from '../state/cluster-state.ts';
import type { TaskRecord } from '../state/records.ts';
import { isLive } from '../state/task-states.ts';
import type { Later } from './log-merge.ts';

/** Tasks of some services that start after a request for their logs. */
export class LaterTasks implements Later<TaskRecord> {
  readonly #list: () => TaskRecord[];
  readonly #signal: AbortSignal;
  /** IDs of the tasks that the request has. The set is BOUNDED by the services' tasks. */
  #taken: ReadonlySet<string>;
  #isChanged = true;
  #wake = (): void => {};

  constructor(
    state: ClusterState,
    serviceIds: readonly string[],
    taken: readonly TaskRecord[],
    signal: AbortSignal,
  ) {
    this.#list = () => serviceIds.flatMap((id) => [...state.tasksOfService(id)]);
    this.#signal = signal;
    this.#taken = new Set(taken.map(({ id }) => id));
    const onChange = (): void => {
      this.#isChanged = true;
      this.#wake();
    };
    state.subscribe(onChange, signal);
    signal.addEventListener('abort', onChange);
  }

  take(wake: () => void): TaskRecord[] {
    this.#wake = wake;
    if (!this.#isChanged || this.#signal.aborted) return [];
    this.#isChanged = false;
    const started = this.#list().filter((one) => this.#taken.has(one.id) || hasRun(one));
    const added = started.filter(({ id }) => !this.#taken.has(id));
    this.#taken = new Set(started.map(({ id }) => id));
    return added;
  }

  isExpected(): boolean {
    const isDue = (task: TaskRecord) => !this.#taken.has(task.id) && (isLive(task) || hasRun(task));
    return !this.#signal.aborted && this.#list().some(isDue);
  }
}

function hasRun({ upAtMs, nodeId }: TaskRecord): boolean {
  return upAtMs !== undefined && nodeId !== undefined;
}
