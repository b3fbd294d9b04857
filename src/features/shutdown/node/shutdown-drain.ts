import { errorText, operationFailed } from '../../../core/coded-error.ts';
import type { Scope } from '../../../core/scope.ts';
import { HttpError } from '../../../io/http/http-client.ts';
import type { ShutdownReport } from '../../../protocol/messages/host-messages.ts';
import type { DrainProgress, TaskAssignment } from '../../../protocol/session-protocol.ts';

/** Timeout for the leader to move the tasks. It lets a task await a successor for 2 minutes. */
const MOVE_TIMEOUT_MS = 130_000;
/** Time without an answer after which no leader is expected. Covers an election and a reconnect. */
const LEADER_TIMEOUT_MS = 20_000;
/** Timeout for the other nodes to confirm the replacements. */
const CONFIRMATION_TIMEOUT_MS = 10_000;
/** Time for a stopping task's successors, confirmations and DNS answers, and for its release. */
const STOP_MARGIN_MS = 60_000;
const POLL_INTERVAL_MS = 100;
const NOT_FOUND = 404;

export interface ShutdownDrainDeps {
  readonly scope: Scope;
  /** Sends the node's description to the leader. */
  readonly announce: () => void;
  readonly progress: (signal: AbortSignal) => Promise<DrainProgress>;
  /** Checks that the node has adopted its tasks. With lost assignments, that needs a leader. */
  readonly hasAdopted: () => boolean;
  /** Begins to stop all tasks. */
  readonly halt: () => void;
  /** Lists this node's tasks that have not ended. */
  readonly tasks: () => readonly Pick<TaskAssignment, 'name' | 'stopGraceMs'>[];
  readonly handOver: () => Promise<void>;
}

/**
 * Drain of a node before its host's shutdown. The leader moves the tasks, and the node itself stops
 * any that remain. Nothing is saved, so the next agent takes tasks again.
 */
export class ShutdownDrain {
  readonly #deps: ShutdownDrainDeps;
  #drained: Promise<string | undefined> | undefined;
  #hasBegun = false;

  constructor(deps: ShutdownDrainDeps) {
    this.#deps = deps;
  }

  get hasBegun(): boolean {
    return this.#hasBegun;
  }

  /** Drains the node. Further calls share the first one's drain, unless it has failed. */
  async run(): Promise<ShutdownReport> {
    this.#hasBegun = true;
    this.#drained ??= this.#drain().catch((error: unknown) => {
      this.#drained = undefined;
      throw error;
    });
    const leaderError = await this.#drained;
    const runningTasks = this.#deps.tasks().map(({ name }) => name);
    return { runningTasks, ...(leaderError !== undefined && { leaderError }) };
  }

  /** Returns the reason if no leader has drained the node. */
  async #drain(): Promise<string | undefined> {
    const { scope, announce, hasAdopted, handOver } = this.#deps;
    scope.log.info({}, 'draining the node for a shutdown');
    announce();
    const leaderError = await this.#awaitLeader(MOVE_TIMEOUT_MS, ({ hasTasks }) => !hasTasks);
    if (leaderError !== undefined && !hasAdopted()) {
      throw operationFailed(
        `Cannot stop this node's tasks: it has lost its saved assignments, and needs a leader (${leaderError})`,
      );
    }
    await this.#stopTasks();
    // A `stop-first` successor is sent only now, and this host may have the only manager.
    if (leaderError === undefined)
      await this.#awaitLeader(CONFIRMATION_TIMEOUT_MS, ({ isInForce }) => isInForce);
    if (scope.isClosed) throw operationFailed('Cannot complete the drain: the node has stopped');
    await handOver();
    return leaderError;
  }

  /** Waits until `isDone` or the timeout. Returns the reason if no leader drains the node. */
  async #awaitLeader(
    timeoutMs: number,
    isDone: (progress: DrainProgress) => boolean,
  ): Promise<string | undefined> {
    const { scope, progress } = this.#deps;
    const { clock } = scope;
    let heardMs = clock.nowMs();
    const untilMs = heardMs + timeoutMs;
    while (!scope.isClosed && clock.nowMs() < untilMs) {
      const request = scope.child();
      request.at(Math.min(untilMs, heardMs + LEADER_TIMEOUT_MS), () => void request.close());
      try {
        if (isDone(await progress(request.signal))) break;
        heardMs = clock.nowMs();
      } catch (error) {
        if (isUnknownRoute(error)) return 'the leader runs an older weft';
        if (clock.nowMs() >= heardMs + LEADER_TIMEOUT_MS)
          return request.isClosed ? 'no leader answers' : errorText(error);
      } finally {
        void request.close();
      }
      await scope.pause(POLL_INTERVAL_MS);
    }
    return undefined;
  }

  async #stopTasks(): Promise<void> {
    const { scope, halt, tasks } = this.#deps;
    if (scope.isClosed) return;
    halt();
    // Connections get half of the grace period before the stop signal, and the program all of it.
    const graceMs = Math.max(0, ...tasks().map(({ stopGraceMs }) => stopGraceMs));
    const untilMs = scope.clock.nowMs() + 1.5 * graceMs + STOP_MARGIN_MS;
    while (tasks().length > 0 && !scope.isClosed && scope.clock.nowMs() < untilMs)
      await scope.pause(POLL_INTERVAL_MS);
  }
}

function isUnknownRoute(error: unknown): boolean {
  const detail = error instanceof HttpError ? error.detail : undefined;
  return detail?.code === 'STATUS' && detail.status === NOT_FOUND;
}
