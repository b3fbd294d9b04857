import type { ChildProcess } from 'node:child_process';
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';

const CLIENT = new URL('./concurrent-client.ts', import.meta.url).pathname;

/** Command of a task that answers `GET /?ms=N` on port 80, and dies at once on its stop signal. */
export const DELAYING_SERVER: readonly string[] = [
  process.execPath,
  new URL('./version-server.mjs', import.meta.url).pathname,
  '80',
];

/** Results of all requests so far. */
export interface Totals {
  readonly answered: number;
  /** Numbers of failed requests by error code. */
  readonly errors: Readonly<Record<string, number>>;
  readonly longestMs: number;
}

/** Client process that keeps a number of requests open. */
export class ConcurrentLoad {
  readonly #child: ChildProcess;
  readonly #lines: Lines;

  constructor(lab: Lab, netns: string | LabHost, urls: readonly string[]) {
    this.#child = lab.spawn(netns, [process.execPath, CLIENT, ...urls]);
    this.#lines = new Lines(this.#child);
  }

  /** Sets the number of open requests. For 0, waits until the last request has ended. */
  async set(requests: number): Promise<Totals> {
    this.#child.stdin?.write(`${requests}\n`);
    return JSON.parse(await this.#lines.next()) as Totals;
  }
}
