import type { TaskExit, TaskHealth, TaskRuntime, UnhealthyTask } from './task-runtime.ts';

/** What happens to a started task. */
export type TaskEvent =
  | { readonly kind: 'ended'; readonly exit: TaskExit }
  | { readonly kind: 'healthy' }
  /** An interface of the task was deleted. */
  | { readonly kind: 'cut-off' }
  | { readonly kind: 'unhealthy'; readonly task: UnhealthyTask };

/** What there is to hear of a task that was started: its end, and its health if that is checked. */
export class TaskEvents {
  readonly #ended: Promise<TaskEvent>;
  readonly #health: TaskHealth | undefined;
  readonly #cutOff = Promise.withResolvers<TaskEvent>();

  /** @param health - Closed with this. */
  constructor(runtime: TaskRuntime, taskId: string, health: TaskHealth | undefined) {
    this.#ended = runtime.wait(taskId).then((exit) => ({ kind: 'ended', exit }));
    this.#health = health;
  }

  /**
   * Waits for the next thing that is to be acted upon.
   *
   * @param isHealthy - Whether that is known already.
   * @param changed - Ends the wait.
   * @returns undefined if `changed` came first
   */
  async next(isHealthy: boolean, changed: Promise<void>): Promise<TaskEvent | undefined> {
    const news: Promise<TaskEvent | undefined>[] = [
      this.#ended,
      this.#cutOff.promise,
      changed.then(() => undefined),
    ];
    if (this.#health !== undefined) {
      const { healthy, unhealthy } = this.#health;
      news.push(unhealthy.then((task) => ({ kind: 'unhealthy', task })));
      if (!isHealthy) news.push(healthy.then(() => ({ kind: 'healthy' })));
    }
    return await Promise.race(news);
  }

  /** Tells that an interface of the task was deleted. */
  cutOff(): void {
    this.#cutOff.resolve({ kind: 'cut-off' });
  }

  /** Makes no more checks. */
  close(): void {
    this.#health?.close();
  }
}
