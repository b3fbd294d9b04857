import type { ChildProcess } from 'node:child_process';
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';

const CLIENT = new URL('./chat-client.ts', import.meta.url).pathname;

export interface BrokenConnection {
  /** Name of the task that has answered. Empty if the connection never had an answer. */
  readonly task: string;
  readonly error: string;
}

export interface ChatReport {
  /** Task of each open connection. */
  readonly tasks: readonly string[];
  readonly broken: readonly BrokenConnection[];
}

/** Client process with long, busy connections to the echo port of test-server.mjs. */
export class Chat {
  readonly #child: ChildProcess;
  readonly #lines: Lines;

  /** Starts the client. The first {@link report} opens the connections. */
  constructor(
    lab: Lab,
    from: string | LabHost,
    to: { readonly address: string; readonly port: number },
    count: number,
  ) {
    const args = [to.address, String(to.port), String(count)];
    this.#child = lab.spawn(from, [process.execPath, CLIENT, ...args]);
    this.#lines = new Lines(this.#child);
  }

  /** Checks each connection, and replaces those that broke since the previous call. */
  async report(): Promise<ChatReport> {
    this.#child.stdin?.write('\n');
    return JSON.parse(await this.#lines.next()) as ChatReport;
  }

  stop(): void {
    this.#child.stdin?.end();
  }
}
