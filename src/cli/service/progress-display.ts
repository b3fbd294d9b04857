import { countOf } from '../../core/phrases.ts';
import type { Terminal } from '../common/terminal.ts';
import type { Convergence } from './convergence.ts';
import { pullProgressOf } from './task-references.ts';

/** Maximum number of tasks or services that get a line each (Docker's `maxProgressBars`). */
const LINES_MAX = 20;

/** State of one service at a poll. */
export interface ServiceView {
  readonly name: string;
  readonly progress: Convergence;
  /** Time for which the running tasks must still run. */
  readonly verifyMs: number;
  /** Manager's message about a rollback. */
  readonly rollback: string | undefined;
  readonly notes: readonly string[];
}

/** Redraws the progress in place on a terminal, or else prints one line per change. */
export class ProgressDisplay {
  readonly #terminal: Terminal;
  readonly #isQuiet: boolean;
  readonly #isList: boolean;
  /** Lines at the end of the terminal that the next poll replaces. */
  #drawn = '';
  /** Messages of the previous poll, which are not repeated. */
  #messages: ReadonlySet<string> = new Set();

  /** @param isList - True to name the service in each line, and to omit the states of tasks. */
  constructor(terminal: Terminal, isQuiet: boolean, isList: boolean) {
    this.#terminal = terminal;
    this.#isQuiet = isQuiet;
    this.#isList = isList;
  }

  show(views: readonly ServiceView[]): void {
    if (this.#isQuiet) return;
    const messages = new Set(views.flatMap((view) => this.#messagesOf(view)));
    for (const message of messages) if (!this.#messages.has(message)) this.note(message);
    this.#messages = messages;
    if (this.#terminal.isInteractive) this.#draw(this.#linesOf(views));
  }

  /** Prints a line that stays. On a terminal, it takes the place of the progress. */
  note(text: string): void {
    if (this.#isQuiet) return;
    this.#draw([]);
    this.#terminal.write(`${text}\n`);
  }

  /** Leaves the last progress on the terminal. */
  end(): void {
    this.#drawn = '';
  }

  /** Returns lasting lines, in the words of Docker's client (`progress.go`). */
  #messagesOf(view: ServiceView): string[] {
    const { name, progress, rollback, notes } = view;
    const { isInteractive } = this.#terminal;
    const [prefix, taskPrefix] = this.#isList ? [`${name}: `, `${name}.`] : ['', ''];
    const errors = progress.slots
      .filter(({ error, isDone }) => error !== '' && !isDone)
      .map((slot) => `${taskPrefix}${slot.name}: ${slot.error}`);
    const pulls = pullLines(progress).map((line) => taskPrefix + line);
    const isVerifying = countdownOf(view) !== undefined && !isInteractive;
    return [
      ...(rollback === undefined ? [] : [`${prefix}rollback: ${rollback}`]),
      ...(isInteractive ? [] : [this.#overall(view)]),
      ...(isInteractive && !this.#isList ? [] : [...errors, ...pulls]),
      ...(isVerifying ? [`${prefix}verify: Waiting to verify that tasks are stable...`] : []),
      ...notes.map((note) => prefix + note),
    ];
  }

  #linesOf(views: readonly ServiceView[]): string[] {
    const shown =
      views.length > LINES_MAX ? views.filter(({ progress }) => !progress.isConverged) : views;
    return shown.slice(0, LINES_MAX).flatMap((view) => {
      const [overall, countdown] = [this.#overall(view), countdownOf(view)];
      if (this.#isList) return countdown ? `${overall}. ${countdown}` : overall;
      const verify = countdown ? [`verify: ${countdown} that tasks are stable...`] : [];
      return [overall, ...taskLines(view.progress), ...verify];
    });
  }

  #overall({ name, rollback, progress: { done, desired } }: ServiceView): string {
    const action = rollback === undefined ? '' : 'rolling back update: ';
    return `${this.#isList ? name : 'overall progress'}: ${action}${done} out of ${desired} tasks`;
  }

  #draw(lines: readonly string[]): void {
    const text = lines.map((line) => `${line}\n`).join('');
    if (text === this.#drawn) return;
    const linesBefore = this.#drawn.split('\n').length - 1;
    if (linesBefore > 0) this.#terminal.writeRaw(`\x1b[${linesBefore}A\x1b[J`);
    this.#terminal.write(text);
    this.#drawn = text;
  }
}

function countdownOf({ progress, verifyMs }: ServiceView): string | undefined {
  if (!progress.isConverged || verifyMs === 0) return undefined;
  return `Waiting ${countOf(Math.ceil(verifyMs / 1_000), 'second')} to verify`;
}

function taskLines(progress: Convergence): string[] {
  if (progress.slots.length > LINES_MAX) return [];
  return progress.slots.map(
    ({ name, state, error, isDone, task }) =>
      `${name}: ${pullProgressOf(task) ?? (isDone || error === '' ? state : error)}`,
  );
}

/** Describes only the first slot that pulls, because each of these lines stays in the output. */
function pullLines({ slots }: Convergence): string[] {
  const slot = slots.find(({ task }) => pullProgressOf(task) !== undefined);
  return slot === undefined ? [] : [`${slot.name}: ${pullProgressOf(slot.task)}`];
}
