import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { type AgentClient, isUnavailable } from '../common/agent-client.ts';
import { isExpected } from '../common/cli-error.ts';
import { interruptible, type Terminal } from '../common/terminal.ts';

const POLL_MS = 250;
/** Time for which the agent or the leader may be away, as during a restart or an election. */
const ABSENCE_MS = 60_000;

export interface WaitDeps {
  readonly client: AgentClient;
  readonly terminal: Terminal;
  readonly clock: WaitClock;
}

/** Runs a command's wait, which Ctrl-C interrupts. `timeoutNs` is the value of `--wait-timeout`. */
export async function runWait(
  client: AgentClient,
  terminal: Terminal,
  wait: (deps: WaitDeps) => Promise<void>,
  timeoutNs?: number,
): Promise<void> {
  await interruptible(terminal, (interrupt) =>
    wait({ client, terminal, clock: new WaitClock(terminal, timeoutNs, interrupt) }),
  );
}

/** Time of one command's wait, which all its services and steps share. */
export class WaitClock {
  /** Value of `--wait-timeout`, if the user has set one. Infinite for 0. */
  readonly limitMs: number | undefined;
  readonly #terminal: Terminal;
  readonly #interrupt: AbortSignal;
  #sleep: Promise<void> | undefined;
  #lastPauseAtMs: number;
  /** Value of {@link elapsedMs} at the end of the last pause. */
  #pausedMs = 0;
  #awaySinceMs: number | undefined;

  constructor(terminal: Terminal, timeoutNs: number | undefined, interrupt: AbortSignal) {
    this.limitMs = timeoutNs === 0 ? Infinity : timeoutNs && timeoutNs / NANOSECONDS_PER_MS;
    this.#terminal = terminal;
    this.#interrupt = interrupt;
    this.#lastPauseAtMs = terminal.nowMs();
  }

  /** Time of the pauses and of the requests between them. */
  get elapsedMs(): number {
    return this.#pausedMs + this.#terminal.nowMs() - this.#lastPauseAtMs;
  }

  get isLate(): boolean {
    return this.elapsedMs >= (this.limitMs ?? Infinity);
  }

  get isInterrupted(): boolean {
    return this.#interrupt.aborted;
  }

  /** Sleeps for `ms`, or joins a running sleep. Returns false if the user has interrupted the wait. */
  async pause(ms: number = POLL_MS): Promise<boolean> {
    this.#sleep ??= this.#terminal.sleep(ms, this.#interrupt).then(() => {
      this.#pausedMs = Math.max(this.#pausedMs + ms, this.elapsedMs);
      this.#lastPauseAtMs = this.#terminal.nowMs();
      this.#sleep = undefined;
    });
    await this.#sleep;
    return !this.isInterrupted;
  }

  /** Repeats `request` while the agent or the leader is away, unless the wait is over. */
  async patiently<Answer>(request: () => Promise<Answer>): Promise<Answer> {
    for (;;) {
      try {
        const answer = await request();
        this.#awaySinceMs = undefined;
        return answer;
      } catch (error) {
        if (!isAbsence(error)) throw error;
        this.#awaySinceMs ??= this.elapsedMs;
        const isOver = this.isLate || this.elapsedMs - this.#awaySinceMs >= ABSENCE_MS;
        if (isOver || !(await this.pause())) throw error;
      }
    }
  }
}

/** Excludes a lost ssh connection, because each further attempt would be a login. */
function isAbsence(error: unknown): boolean {
  if (!isExpected(error)) return false;
  const { code, systemCode } = error.detail;
  return isUnavailable(error) || (code === 'UNREACHABLE' && systemCode !== 'SSH');
}
