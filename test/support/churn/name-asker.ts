import type { ChildProcess } from 'node:child_process';
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';

/** DNS query for the A records of `name`, addressed to `server`. */
export interface NameQuestion {
  readonly server: string;
  readonly name: string;
}

/** Result of a query: the sorted addresses or an error. The list is empty for an unknown name. */
export type NameAnswer = { readonly addresses: readonly string[] } | { readonly error: string };

const SCRIPT = new URL('./name-asker-process.ts', import.meta.url).pathname;

/** DNS client that runs on a lab host and supports concurrent queries. */
export class NameAsker {
  readonly #child: ChildProcess;
  /** Callbacks of pending queries, by ID. BOUNDED by the number of concurrent queries. */
  readonly #waiting = new Map<number, (answer: NameAnswer) => void>();
  #nextId = 1;
  /** Error that ended the client process. Undefined while the process runs. */
  #end: string | undefined;

  private constructor(child: ChildProcess) {
    this.#child = child;
  }

  /** Starts the client process on a host. The process exits when the lab closes. */
  static async start(lab: Lab, host: LabHost): Promise<NameAsker> {
    const child = lab.spawn(host, [process.execPath, SCRIPT]);
    const asker = new NameAsker(child);
    const lines = new Lines(child);
    await lines.until(/^ready$/);
    void asker.#read(lines);
    return asker;
  }

  /** Sends one query and waits for the result. */
  async ask(question: NameQuestion): Promise<NameAnswer> {
    if (this.#end !== undefined) return { error: this.#end };
    const id = this.#nextId++;
    return await new Promise((resolve) => {
      this.#waiting.set(id, resolve);
      this.#child.stdin?.write(`${JSON.stringify({ id, ...question })}\n`);
    });
  }

  async #read(lines: Lines): Promise<void> {
    try {
      for (;;) {
        const { id, ...answer } = JSON.parse(await lines.next()) as NameAnswer & { id: number };
        this.#waiting.get(id)?.(answer);
        this.#waiting.delete(id);
      }
    } catch (error) {
      this.#end = String(error);
      for (const resolve of this.#waiting.values()) resolve({ error: this.#end });
    }
  }
}
