import type { AgentClient } from './agent-client.ts';
import { refused } from './cli-error.ts';
import { assessConvergence, type Convergence, type SlotProgress } from './convergence.ts';
import type { Service } from './docker-types.ts';
import { waitForPorts } from './port-progress.ts';
import { isJob } from './service-mode.ts';
import type { Terminal } from './terminal.ts';

/** Interval between polls of a service's tasks. */
const POLL_MS = 250;
/**
 * Minimum number of consecutive polls (about a second) that must find a service converged before
 * the CLI reports success.
 */
const STABLE_POLLS = 4;
/** Maximum number of polls (2 s) to wait for the replacement of a failed task. */
const LOST_POLLS = 8;
/**
 * Maximum number of per-task progress lines. Larger services show only the total (Docker's
 * `maxProgressBars`).
 */
const TASK_LINES_MAX = 20;

/** Output options for the wait until a service converges. */
export interface WaitOptions {
  readonly quiet: boolean;
}

/**
 * Waits until a service's tasks match its spec and its published ports accept connections, and
 * shows the progress. Ctrl-C stops waiting and leaves the service running.
 *
 * @param id - ID of the service.
 * @throws {CliError} if a task failed and is not restarted, or keeps exiting
 */
export async function waitForService(
  client: AgentClient,
  terminal: Terminal,
  id: string,
  options: WaitOptions,
): Promise<void> {
  const display = new ProgressDisplay(terminal, options.quiet);
  const interrupt = new AbortController();
  const restore = terminal.onInterrupt(() => interrupt.abort());
  const loops = new RestartLoops();
  try {
    let stablePolls = 0;
    let lostPolls = 0;
    let service: Service = {};
    while (stablePolls < STABLE_POLLS) {
      const [now, tasks] = await Promise.all([client.service(id), client.tasks({ service: [id] })]);
      service = now;
      const progress = assessConvergence(service, tasks);
      display.noteRollback(service);
      display.show(progress);
      refuseIfStopped(service);
      const lost = progress.slots.find((slot) => slot.isLost);
      lostPolls = lost === undefined ? 0 : lostPolls + 1;
      if (lost !== undefined && lostPolls >= LOST_POLLS) {
        throw notConverged(service, lost, `${lost.state}: ${lost.error || 'no reason given'}`);
      }
      const looping = loops.record(progress.slots, isJob(service.Spec));
      if (looping !== undefined) {
        const reason = looping.error === '' ? '' : `: ${looping.error}`;
        throw notConverged(service, looping, `exits after every start${reason}`);
      }
      stablePolls = progress.isConverged ? stablePolls + 1 : 0;
      if (stablePolls < STABLE_POLLS) await terminal.sleep(POLL_MS, interrupt.signal);
      if (interrupt.signal.aborted) {
        display.note(
          `Operation continuing in background.\nUse \`weft service ps ${id}\` to check progress.`,
        );
        return;
      }
    }
    const pause = async (ms: number) => {
      await terminal.sleep(ms, interrupt.signal);
      return !interrupt.signal.aborted;
    };
    for (const late of await waitForPorts(client, service, pause)) display.note(late);
    display.note('verify: Service converged');
  } finally {
    restore();
  }
}

function notConverged({ ID, Spec }: Service, slot: SlotProgress, what: string): Error {
  return refused(
    `Service did not converge: task ${Spec?.Name ?? ID}.${slot.name} ${what}\n` +
      `See 'weft service ps --no-trunc ${ID}' and 'weft service logs ${ID}'`,
  );
}

/**
 * Stops the CLI's wait for convergence if the service's update or rollback is paused (docker/cli
 * `progress.go`).
 *
 * @throws {CliError} if the update or rollback is paused
 */
function refuseIfStopped(service: Service): void {
  const { State: state = '', Message: message = '' } = service.UpdateStatus ?? {};
  if (state === 'paused') throw refused(`Service update paused: ${message}`);
  if (state === 'rollback_paused') throw refused(`Service rollback paused: ${message}`);
}

/**
 * Display of a service's convergence progress. Redraws in place on a terminal, and otherwise prints
 * one line per change.
 */
class ProgressDisplay {
  readonly #terminal: Terminal;
  readonly #isQuiet: boolean;
  #shown = '';
  #errors: ReadonlySet<string> = new Set();
  #rollback = '';

  constructor(terminal: Terminal, isQuiet: boolean) {
    this.#terminal = terminal;
    this.#isQuiet = isQuiet;
  }

  show(progress: Convergence): void {
    if (this.#isQuiet) return;
    if (this.#terminal.isInteractive) this.#redraw(progress);
    else this.#append(progress);
  }

  /**
   * Reports that a failed update is being rolled back, with the wording of Docker's client
   * (`progress.go`).
   */
  noteRollback({ UpdateStatus }: Service): void {
    const { State = '', Message = '' } = UpdateStatus ?? {};
    const message = State.startsWith('rollback_')
      ? `rollback: ${Message || 'update rolled back'}`
      : '';
    if (message !== '' && message !== this.#rollback) {
      this.note(message);
      this.#shown = '';
    }
    this.#rollback = message;
  }

  note(text: string): void {
    if (!this.#isQuiet) this.#terminal.write(`${text}\n`);
  }

  #overall({ done, desired }: Convergence): string {
    const action = this.#rollback === '' ? '' : 'rolling back update: ';
    return `overall progress: ${action}${done} out of ${desired} tasks`;
  }

  #redraw(progress: Convergence): void {
    const text = [this.#overall(progress), ...taskLines(progress)]
      .map((line) => `${line}\n`)
      .join('');
    if (text === this.#shown) return;
    const linesBefore = this.#shown.split('\n').length - 1;
    if (linesBefore > 0) this.#terminal.writeRaw(`\x1b[${linesBefore}A\x1b[J`);
    this.#terminal.write(text);
    this.#shown = text;
  }

  #append(progress: Convergence): void {
    const text = this.#overall(progress);
    if (text !== this.#shown) this.#terminal.write(`${text}\n`);
    this.#shown = text;
    const errors = progress.slots
      .filter((slot) => slot.error !== '' && !slot.isDone)
      .map((slot) => `${slot.name}: ${slot.error}`);
    for (const error of errors) {
      if (!this.#errors.has(error)) this.#terminal.write(`${error}\n`);
    }
    this.#errors = new Set(errors);
  }
}

function taskLines(progress: Convergence): string[] {
  if (progress.slots.length > TASK_LINES_MAX) return [];
  return progress.slots.map(
    ({ name, state, error, isDone }) => `${name}: ${isDone || error === '' ? state : error}`,
  );
}

/**
 * Minimum number of task polls (five minutes in total) before the CLI reports a restart loop. Tasks
 * that depend on a slow database need this time.
 */
const POLLS_MIN = 1_200;
/**
 * Minimum number of task exits in one service slot that the waiting CLI reports as a restart loop.
 */
const ENDED_MIN = 3;
/**
 * Minimum number of task exits per five minutes that counts as a restart loop for a job. A job may
 * need several long attempts.
 */
const ENDED_MIN_OF_JOB = 15;

/**
 * Detector of service slots whose tasks exit after every start. The restart policy may replace such
 * tasks forever.
 */
export class RestartLoops {
  #polls = 0;
  /** IDs of the tasks that had exited before the CLI began to wait for convergence. */
  #earlier: ReadonlySet<string> | undefined;
  /**
   * IDs of the tasks that exited while the CLI waited for convergence, by slot. The manager's task
   * history is too short to count restarts. The map is BOUNDED by the tasks of one service during
   * one wait.
   */
  readonly #ended = new Map<string, Set<string>>();

  /**
   * Counts the task exits that one poll of a service's tasks found.
   *
   * @param isJob - True for a job, where only failures in quick succession count.
   * @returns a service slot that is in a restart loop, after five minutes of polling at the
   *   earliest
   */
  record(slots: readonly SlotProgress[], isJob: boolean): SlotProgress | undefined {
    this.#polls += 1;
    this.#earlier ??= new Set(slots.flatMap(({ ended }) => ended));
    for (const { name, ended } of slots) {
      const known = this.#ended.get(name) ?? new Set();
      for (const id of ended) if (!this.#earlier.has(id)) known.add(id);
      this.#ended.set(name, known);
    }
    if (this.#polls < POLLS_MIN) return undefined;
    const endedMin = isJob ? (ENDED_MIN_OF_JOB * this.#polls) / POLLS_MIN : ENDED_MIN;
    return slots.find(
      ({ name, isDone }) => !isDone && (this.#ended.get(name)?.size ?? 0) >= endedMin,
    );
  }
}
