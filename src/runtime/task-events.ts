import type { TaskExit, TaskHealth, TaskRuntime, UnhealthyTask } from './task-runtime.ts';

/** Event of a started task: its exit, a change of health, or the loss of a network interface. */
export type TaskEvent =
  | { readonly kind: 'ended'; readonly exit: TaskExit }
  | { readonly kind: 'healthy' }
  /** Deletion of one of the task's network interfaces. */
  | { readonly kind: 'cut-off' }
  | { readonly kind: 'unhealthy'; readonly task: UnhealthyTask };

/**
 * Merges the events of a started task: its exit, its health changes and the loss of a network
 * interface.
 */
export class TaskEvents {
  readonly #ended: Promise<TaskEvent>;
  readonly #health: TaskHealth | undefined;
  readonly #cutOff = Promise.withResolvers<TaskEvent>();

  /**
   * @param health - Monitor of the task's health checks. {@link TaskEvents.close} stops the
   *   monitor.
   */
  constructor(runtime: TaskRuntime, taskId: string, health: TaskHealth | undefined) {
    this.#ended = runtime.wait(taskId).then((exit) => ({ kind: 'ended', exit }));
    this.#health = health;
  }

  /**
   * Waits until the task exits, changes its health status or loses a network interface.
   *
   * @param isHealthy - True if the task is already known to be healthy, which suppresses the
   *   `healthy` event.
   * @param changed - Ends the wait when it resolves.
   * @returns undefined if `changed` resolves first
   */
  async next(isHealthy: boolean, changed: Promise<void>): Promise<TaskEvent | undefined> {
    const events: Promise<TaskEvent | undefined>[] = [
      this.#ended,
      this.#cutOff.promise,
      changed.then(() => undefined),
    ];
    if (this.#health !== undefined) {
      const { healthy, unhealthy } = this.#health;
      events.push(unhealthy.then((task) => ({ kind: 'unhealthy', task })));
      if (!isHealthy) events.push(healthy.then(() => ({ kind: 'healthy' })));
    }
    return await Promise.race(events);
  }

  /** Reports that a network interface of the task was deleted. */
  cutOff(): void {
    this.#cutOff.resolve({ kind: 'cut-off' });
  }

  /** Stops the task's health checks. */
  close(): void {
    this.#health?.close();
  }
}
