import { setTimeout as delay } from 'node:timers/promises';
import type { TaskState } from '../../src/protocol/docker/docker-api.ts';
import type { AssignmentSet, TaskStatusReport } from '../../src/protocol/session-protocol.ts';

/**
 * Delay until a simulated task runs. A real process in a network namespace takes about as long to
 * start.
 */
const START_MS = 100;
const STOP_MS = 20;

/** Task runner of a simulated node. The runner reports task states without starting any process. */
export class SimulatedTasks {
  readonly #changed: (status: TaskStatusReport) => void;
  /** Latest status of each task, by task ID. BOUNDED by the tasks in the node's assignments. */
  readonly #known = new Map<string, TaskStatusReport>();

  /** @param changed - Callback that receives each new task status. */
  constructor(changed: (status: TaskStatusReport) => void) {
    this.#changed = changed;
  }

  /** Returns the latest status of every task. */
  statuses(): readonly TaskStatusReport[] {
    return [...this.#known.values()];
  }

  /** Starts and stops simulated tasks to match the assignments. */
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
