import type { Clock } from '../../core/capabilities.ts';
import type { HealthResult, RunState } from '../../io/docker/run-objects.ts';
import type { TaskExit, TaskHealth, UnhealthyTask } from '../task-runtime.ts';

/** States of a container whose process has exited. */
const ENDED: ReadonlySet<string> = new Set(['exited', 'dead', 'removing']);

/** Placeholder result for an unhealthy container that has no recorded health checks. */
const NO_OUTPUT: HealthResult = { exitCode: 1, output: '' };

/** Observed state of one task's container, from the engine's events and inspect responses. */
export class DockerTask {
  readonly id: string;
  /** Name of both the task and its container. */
  readonly name: string;
  /** Promise that resolves when the started container exits or disappears. */
  readonly ended: Promise<TaskExit>;
  /** Id of the container. Undefined until the container is created or found. */
  containerId: string | undefined;
  /** Ids of the overlay networks whose Docker networks the task still uses. */
  networkIds: readonly string[] = [];
  /** Names of the volumes that turned out not to be on this node's disk. */
  remoteVolumes: readonly string[] = [];
  /** True if the secret files and networks await their release, which a reconnect retries. */
  isReleasePending = false;
  /** Origin of the container's stop, once one has begun. */
  stoppedBy: 'weft' | 'engine' | undefined;
  readonly #clock: Clock;
  #isStarted = false;
  #hasEnded = false;
  #state: RunState | undefined;
  #end: (exit: TaskExit) => void = () => {};
  /**
   * Callbacks that wait for the container's next state change. The list is BOUNDED to one callback
   * per log reader, plus one for health monitoring. Every state change empties the list.
   */
  #waiting: (() => void)[] = [];

  constructor(clock: Clock, { id, name }: { readonly id: string; readonly name: string }) {
    this.#clock = clock;
    this.id = id;
    this.name = name;
    this.ended = new Promise((resolve) => {
      this.#end = resolve;
    });
  }

  /** True if the container has ever run. */
  get isStarted(): boolean {
    return this.#isStarted;
  }

  /** True if the task's container has exited, or the agent has stopped tracking the task. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Container state that the Docker Engine last reported. */
  get state(): RunState | undefined {
    return this.#state;
  }

  /** Marks the task as started without the engine's confirmation, as after an agent restart. */
  assumeStarted(): void {
    this.#isStarted = true;
  }

  /**
   * Updates the task from an inspection, which can overtake the event of the engine's stop signal.
   * An exit of unknown origin therefore waits for {@link conclude}.
   */
  observe(state: RunState): void {
    this.#state = state;
    this.containerId = state.id;
    this.#isStarted ||= state.status !== 'created';
    if (this.stoppedBy !== undefined) this.#finishIfEnded(state);
    this.#wake();
  }

  /** Updates the task from an inspection for which no earlier event is outstanding. */
  conclude(state: RunState): void {
    this.#finishIfEnded(state);
    this.observe(state);
  }

  /** Records a signal from the engine. `docker kill` is no stop, and counts like a crash. */
  signaled(signal: number): void {
    if (signal === this.#state?.stopSignal) this.stoppedBy ??= 'engine';
  }

  /** Records an exit. The task has ended even if the container was restarted since. */
  died(exitCode: number): void {
    this.#finish({ exitCode, endedAtMs: this.#clock.epochMs() });
    this.#wake();
  }

  /** Records that the container does not exist. A started task then ends without an exit code. */
  gone(): void {
    this.containerId = undefined;
    const reason = `No such container: ${this.name}`;
    const endedAtMs = this.#clock.epochMs();
    if (this.#isStarted) this.#finish({ exitCode: undefined, endedAtMs, reason });
    this.#wake();
  }

  /** Returns undefined if the engine reports that the container has no health check. */
  watchHealth(): TaskHealth | undefined {
    if (this.#state !== undefined && this.#state.health === undefined) return undefined;
    let isClosed = false;
    const until = <Found>(find: () => Found | undefined): Promise<Found> =>
      new Promise((resolve) => {
        const check = (): void => {
          if (isClosed) return;
          const found = find();
          if (found === undefined) this.#waiting.push(check);
          else resolve(found);
        };
        check();
      });
    return {
      // The engine may be unreachable now. A container that turns out to have no check is healthy.
      healthy: until(() => (this.#isHealthy() ? true : undefined)).then(() => undefined),
      unhealthy: until(() => this.#unhealthy()),
      close: () => {
        isClosed = true;
      },
    };
  }

  /** Waits until the task has started or ended. `signal` ends the wait without an error. */
  async waitForStart(signal: AbortSignal | undefined): Promise<void> {
    const wake = (): void => this.#wake();
    signal?.addEventListener('abort', wake);
    while (!this.#isStarted && !this.#hasEnded && signal?.aborted !== true) {
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
    signal?.removeEventListener('abort', wake);
  }

  /** Marks the task as ended, so that log readers stop waiting for its start. */
  abandon(): void {
    this.#hasEnded = true;
    this.#wake();
  }

  #isHealthy(): boolean {
    const state = this.#state;
    return state !== undefined && (state.health === undefined || state.health.status === 'healthy');
  }

  #unhealthy(): UnhealthyTask | undefined {
    const health = this.#state?.health;
    if (health?.status !== 'unhealthy') return undefined;
    return { output: (health.results.at(-1) ?? NO_OUTPUT).output, results: health.results };
  }

  #finishIfEnded(state: RunState): void {
    if (ENDED.has(state.status)) this.#finish(exitOf(state, this.#clock.epochMs()));
  }

  #finish(exit: TaskExit): void {
    this.#isStarted = true;
    this.#hasEnded = true;
    const { stoppedBy } = this;
    this.#end(stoppedBy === 'engine' ? { ...exit, stoppedBy } : exit);
  }

  #wake(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const wake of waiting) wake();
  }
}

/** Converts the state of an exited container to a {@link TaskExit}. */
function exitOf({ exitCode, endedAtMs, outOfMemory }: RunState, nowMs: number): TaskExit {
  return {
    exitCode,
    endedAtMs: endedAtMs ?? nowMs,
    ...(outOfMemory ? { outOfMemory } : {}),
  };
}
