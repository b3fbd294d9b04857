import type { Terminal } from '../common/terminal.ts';

/** Length below which a value would match unrelated text, such as a line number. */
const VALUE_CHARS_MIN = 4;

/** Values of a stack's variables, which a dry run must not print. */
export class VariableMask {
  /** Names by value, also in its quoted form. The map is BOUNDED by the variables in the files. */
  readonly #names = new Map<string, string>();

  add(name: string, value: string): void {
    if (value.length < VALUE_CHARS_MIN || name === 'COMPOSE_PROJECT_NAME') return;
    for (const form of [value, JSON.stringify(value).slice(1, -1)]) this.#names.set(form, name);
  }

  hasValue(text: string): boolean {
    return [...this.#names.keys()].some((value) => text.includes(value));
  }

  /** Replaces each value with a reference to its variable, also one that a message has cut with `…`. */
  apply(text: string): string {
    const values = [...this.#names.keys()].sort((a, b) => b.length - a.length);
    let masked = '';
    for (let at = 0; at < text.length; ) {
      const head = text.slice(at, Math.max(at, text.indexOf('…', at)));
      const isCut = (one: string) => head.length >= VALUE_CHARS_MIN && one.startsWith(head);
      const value = values.find((one) => text.startsWith(one, at) || isCut(one));
      masked += value === undefined ? text[at] : `\${${this.#names.get(value)}}`;
      if (value === undefined) at += 1;
      else at += text.startsWith(value, at) ? value.length : head.length;
    }
    return masked;
  }

  /** Runs `work`, and masks its warnings and its error. */
  async guard(terminal: Terminal, work: (terminal: Terminal) => Promise<void>): Promise<void> {
    try {
      await work({ ...terminal, writeError: (text) => terminal.writeError(this.apply(text)) });
    } catch (error) {
      if (error instanceof Error) error.message = this.apply(error.message);
      throw error;
    }
  }
}
