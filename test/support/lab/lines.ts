import type { ChildProcess } from 'node:child_process';
import { createInterface } from 'node:readline';

/** On-demand line reader for a child process's stdout. */
export class Lines {
  readonly #iterator: AsyncIterator<string>;
  readonly #errors: string[] = [];

  constructor(child: ChildProcess) {
    if (child.stdout === null) throw new Error('The child has no standard output to read');
    this.#iterator = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    child.stderr?.on('data', (chunk) => this.#errors.push(String(chunk)));
  }

  /** Returns the next line. @throws {Error} with the child's stderr if the output has ended */
  async next(): Promise<string> {
    const { value, done } = await this.#iterator.next();
    if (done === true) throw new Error(`The child's output has ended: ${this.#errors.join('')}`);
    return value;
  }

  /** Skips lines until a line matches `pattern`, and returns that line. */
  async until(pattern: RegExp): Promise<string> {
    for (;;) {
      const line = await this.next();
      if (pattern.test(line)) return line;
    }
  }
}
