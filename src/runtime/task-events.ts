import type { TaskExit, TaskHealth, TaskRuntime, UnhealthyTask } from './task-runtime.ts';
import type { StatusChange } from './task-steps.ts';

/** Event of a started task: its exit, a change of health, or the loss of a network interface. */
export type TaskEvent =
  | { readonly kind: 'ended'; readonly exit: TaskExit }
  /** End of the start: the task is healthy, and listens on the ports of its service. */
  | { readonly kind: 'ready' }
  /** Deletion of a network interface or a socket of the task. */
  | { readonly kind: 'cut-off'; readonly status: StatusChange }
  | { readonly kind: 'unhealthy'; readonly task: UnhealthyTask };

/** Events of a started task: its exit, changes of health and the loss of an interface. */
export class TaskEvents {
  readonly #ended: Promise<TaskEvent>;
  readonly #health: TaskHealth | undefined;
  readonly #ready: Promise<unknown> | undefined;
  readonly #cutOff = Promise.withResolvers<TaskEvent>();

  /**
   * @param health - Monitor of the task's health checks. {@link TaskEvents.close} stops the
   *   monitor.
   * @param ready - Promise that ends the task's start. Undefined if the task runs already.
   */
  constructor(
    runtime: TaskRuntime,
    taskId: string,
    health: TaskHealth | undefined,
    ready: Promise<unknown> | undefined,
  ) {
    this.#ended = runtime.wait(taskId).then((exit) => ({ kind: 'ended', exit }));
    this.#health = health;
    this.#ready = ready;
  }

  /**
   * Waits until the task exits, changes its health status or loses a network interface.
   *
   * @param isRunning - True if the task's start has ended, which suppresses the `ready` event.
   * @param changed - Ends the wait when it resolves.
   * @returns undefined if `changed` resolves first
   */
  async next(isRunning: boolean, changed: Promise<void>): Promise<TaskEvent | undefined> {
    const events: Promise<TaskEvent | undefined>[] = [
      this.#ended,
      this.#cutOff.promise,
      changed.then(() => undefined),
    ];
    if (this.#health !== undefined) {
      events.push(this.#health.unhealthy.then((task) => ({ kind: 'unhealthy', task })));
    }
    if (!isRunning && this.#ready !== undefined) {
      events.push(this.#ready.then(() => ({ kind: 'ready' })));
    }
    return await Promise.race(events);
  }

  /** Reports that a network interface or a socket of the task was deleted. */
  cutOff(error: string): void {
    this.#cutOff.resolve({ kind: 'cut-off', status: { state: 'failed', error } });
  }

  /** Stops the task's health checks. */
  close(): void {
    this.#health?.close();
  }
}
