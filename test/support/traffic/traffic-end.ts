import type { ChildProcess } from 'node:child_process';
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';

const SERVER = new URL('./traffic-server.ts', import.meta.url).pathname;

/** Count and digest of the data, as the sender and the receiver saw it. */
export interface Transfer {
  readonly sent: string;
  readonly received: string;
}

/**
 * Process in a network namespace that exchanges random data with other such processes. One process
 * serves many transfers, because each start of Node takes seconds in an emulated machine.
 */
export class TrafficEnd {
  readonly #child: ChildProcess;
  readonly #lines: Lines;
  readonly #port: number;

  private constructor(child: ChildProcess, port: number) {
    this.#child = child;
    this.#lines = new Lines(child);
    this.#port = port;
  }

  /** Starts an end that listens on `port`, and sends to that port of other ends. */
  static async start(lab: Lab, netns: string | LabHost, port = 5000): Promise<TrafficEnd> {
    const end = new TrafficEnd(lab.spawn(netns, [process.execPath, SERVER, `${port}`]), port);
    await end.#lines.until(/^listening$/);
    return end;
  }

  /** Sends `bytes` over a new TCP connection. */
  async stream(address: string, bytes: number): Promise<Transfer> {
    return await this.#run('stream', address, this.#port, bytes);
  }

  /** Sends `bursts` bursts of `count` UDP datagrams, each of `bytes`. */
  async bursts(address: string, bursts: number, count: number, bytes: number): Promise<Transfer> {
    return await this.#run('bursts', address, this.#port, bursts, count, bytes);
  }

  async #run(...words: readonly (string | number)[]): Promise<Transfer> {
    this.#child.stdin?.write(`${words.join(' ')}\n`);
    return JSON.parse(await this.#lines.next()) as Transfer;
  }
}
