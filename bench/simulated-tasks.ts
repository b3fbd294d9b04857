import { setTimeout as delay } from 'node:timers/promises';
import type {
  AssignmentSet,
  TaskState,
  TaskStatusReport,
} from '../src/manager/protocol/session-protocol.ts';

/** About what a process in a network namespace takes. */
const START_MS = 100;
const STOP_MS = 20;

/** Tasks that only say that they run. */
export class SimulatedTasks {
  readonly #changed: (status: TaskStatusReport) => void;
  /** BOUNDED by the tasks of the node's assignments. */
  readonly #known = new Map<string, TaskStatusReport>();

  /** @param changed - Told of each status as it comes. */
  constructor(changed: (status: TaskStatusReport) => void) {
    this.#changed = changed;
  }

  /** Those of all tasks. */
  statuses(): readonly TaskStatusReport[] {
    return [...this.#known.values()];
  }

  /** Starts and stops what is assigned now. */
  assign({ tasks }: AssignmentSet): void {
    const wanted = new Set(tasks.map(({ id }) => id));
    for (const id of this.#known.keys()) if (!wanted.has(id)) this.#known.delete(id);
    for (const { id, desiredState } of tasks) {
      const state = this.#known.get(id)?.state;
      if (desiredState === 'running' && state === undefined) {
        this.#set(id, 'starting');
        void this.#later(START_MS, id, 'starting', 'running');
      } else if (desiredState !== 'running' && state !== 'shutdown') {
        void this.#later(STOP_MS, id, state, 'shutdown');
      }
    }
  }

  async #later(
    ms: number,
    id: string,
    from: TaskState | undefined,
    state: TaskState,
  ): Promise<void> {
    await delay(ms);
    if (this.#known.get(id)?.state === from) this.#set(id, state);
  }

  #set(taskId: string, state: TaskState): void {
    const status = { taskId, state, message: state, timestampMs: Date.now() };
    this.#known.set(taskId, status);
    this.#changed(status);
  }
}
