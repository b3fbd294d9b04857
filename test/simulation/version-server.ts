// Models version-server.mjs, and the clients that put load on it.
import { LOCAL_TTL_SECONDS } from '../../src/dns/answers.ts';
import type { ClientSockets } from '../faults/client-flows.ts';
import type { GuestStack } from './guest-stack.ts';
import type { Process } from './world.ts';

/** Command of the server. Each argument is `PORT`, or `PORT@MS` for a port that opens late. */
export const VERSION_SERVER = '/version-server';

/** Timeout of a request. It covers four retransmissions of a lost SYN. */
const TIMEOUT_MS = 40_000;
const SOURCE_PORTS = { first: 10_000, count: 50_000 };

/** Answers each message with `version`, after as many milliseconds as the message says. */
export function serveVersion(
  process: Process,
  stack: GuestStack,
  ports: readonly string[],
  version: string,
): void {
  for (const text of ports) {
    const [port = 0, lateMs = 0] = text.split('@').map(Number);
    process.after(lateMs, () =>
      stack.listeners.set(port, (socket) => {
        const close = () => socket.destroy();
        socket.on('data', (ms) => process.plainly(Number(ms), () => socket.write(version)));
        socket.on('end', close).on('error', close);
      }),
    );
  }
}

export interface LoadOptions {
  /** Requests per second. */
  readonly rate: number;
  /** Interval between further requests, which the server delays by `slowMs`. */
  readonly slowEveryMs?: number;
  readonly slowMs?: number;
}

export interface LoadReport {
  /** Version in each answer, in the order of arrival. */
  readonly versions: string[];
  readonly errors: string[];
}

/** Client of the server. A target is `HOST:PORT`, and each request has its own connection. */
export class VersionClient {
  readonly #sockets: ClientSockets;
  readonly #names = new Map<string, { addresses: readonly string[]; endMs: number }>();
  #connections = 0;

  constructor(sockets: ClientSockets) {
    this.#sockets = sockets;
  }

  /** Returns the version of the server that answers. */
  async ask(target: string, delayMs = 0): Promise<string> {
    const socket = await this.connect(target);
    const { promise, resolve, reject } = Promise.withResolvers<string>();
    const timer = setTimeout(() => reject(new Error('timed out')), TIMEOUT_MS);
    socket.on('connect', () => socket.write(String(delayMs)));
    socket.on('data', (version) => resolve(String(version)));
    socket.on('end', () => reject(new Error('closed without an answer'))).on('error', reject);
    return await promise.finally(() => {
      clearTimeout(timer);
      socket.destroy();
    });
  }

  async connect(target: string) {
    const [name = '', port] = target.split(':');
    const host = /^\d/.test(name) ? name : await this.#resolve(name);
    const localPort = SOURCE_PORTS.first + (this.#connections++ % SOURCE_PORTS.count);
    return this.#sockets.connect({ host, port: Number(port), localPort });
  }

  /**
   * Asks the targets in turn, on a fixed schedule.
   *
   * @returns the function that ends the load, and waits for the open requests
   */
  startLoad(targets: readonly string[], { rate, slowEveryMs, slowMs = 0 }: LoadOptions) {
    const report: LoadReport = { versions: [], errors: [] };
    const requests: Promise<void>[] = [];
    const send = (delayMs: number) =>
      requests.push(this.#record(report, targets[requests.length % targets.length]!, delayMs));
    const timers = [setInterval(() => send(0), 1_000 / rate)];
    if (slowEveryMs !== undefined) timers.push(setInterval(() => send(slowMs), slowEveryMs));
    return async (): Promise<LoadReport & { readonly requests: number }> => {
      for (const timer of timers) clearInterval(timer);
      await Promise.all(requests);
      return { ...report, requests: requests.length };
    };
  }

  /**
   * Keeps `count` requests open.
   *
   * @returns the function that ends the load, and waits for the open requests
   */
  keepAsking(target: string, delayMs: number, count: number): () => Promise<LoadReport> {
    const report: LoadReport = { versions: [], errors: [] };
    let isOver = false;
    const loops = Array.from({ length: count }, async () => {
      while (!isOver && report.errors.length === 0) await this.#record(report, target, delayMs);
    });
    return async () => {
      isOver = true;
      await Promise.all(loops);
      return report;
    };
  }

  async #record({ versions, errors }: LoadReport, target: string, delayMs: number): Promise<void> {
    const sentMs = Math.round(performance.now());
    await this.ask(target, delayMs).then(
      (version) => versions.push(version),
      (error: Error) => errors.push(`${target} at ${sentMs} ms: ${error.message}`),
    );
  }

  /** Uses each answer of the DNS for its whole TTL. */
  async #resolve(name: string): Promise<string> {
    let answer = this.#names.get(name);
    if (answer === undefined || answer.endMs <= performance.now()) {
      const endMs = performance.now() + LOCAL_TTL_SECONDS * 1_000;
      answer = { addresses: await this.#sockets.resolve(name, 4), endMs };
      this.#names.set(name, answer);
    }
    return answer.addresses[Math.floor(Math.random() * answer.addresses.length)]!;
  }
}
