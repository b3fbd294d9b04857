import type { Service } from '../common/docker-types.ts';
import type { Terminal } from '../common/terminal.ts';
import type { Convergence } from './convergence.ts';

/** Services with more tasks show only the total (Docker's `maxProgressBars`). */
const TASK_LINES_MAX = 20;

/** Redraws a service's progress in place on a terminal, or else prints one line per change. */
export class ProgressDisplay {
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

  /** Reports the rollback of a failed update, in the words of Docker's client (`progress.go`). */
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
