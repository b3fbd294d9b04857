import type { Worker } from 'node:worker_threads';
import { operationFailed } from '../../core/coded-error.ts';
import { mallocTrim } from '../linux/ffi.ts';
import { startThread, stopThread } from './helper-threads.ts';
import type { Numbered } from './serve-requests.ts';

/**
 * Worker thread that starts on demand and exits when idle, because a thread takes at least 10 MB.
 * It keeps the process alive only while a request is pending. Its module calls `serveRequests`.
 */
export class IdleThread<Request, Answer> {
  readonly #url: URL;
  readonly #idleMs: number;
  readonly #exited: string;
  /** Pending requests by id. BOUNDED by the concurrent calls of {@link ask}. */
  readonly #waiting = new Map<number, PromiseWithResolvers<Answer>>();
  #worker: Worker | undefined;
  #idle: NodeJS.Timeout | undefined;
  #nextId = 1;

  /** @param exited - Error message for the requests that are pending when the thread exits. */
  constructor(url: URL, idleMs: number, exited: string) {
    this.#url = url;
    this.#idleMs = idleMs;
    this.#exited = exited;
  }

  ask(request: Request): Promise<Answer> {
    clearTimeout(this.#idle);
    this.#worker ??= this.#start();
    this.#worker.ref();
    const id = this.#nextId++;
    this.#worker.postMessage({ id, body: request } satisfies Numbered<Request>);
    const answer = Promise.withResolvers<Answer>();
    this.#waiting.set(id, answer);
    return answer.promise;
  }

  /** Stops the thread, and rejects the pending requests. */
  async close(): Promise<void> {
    await this.#end();
    this.#fail(operationFailed(this.#exited));
  }

  #start(): Worker {
    const worker = startThread(this.#url);
    worker.on('message', ({ id, body }: Numbered<Answer>) => {
      this.#waiting.get(id)?.resolve(body);
      this.#waiting.delete(id);
      if (this.#waiting.size > 0 || this.#worker !== worker) return;
      worker.unref();
      this.#idle = setTimeout(() => void this.#end(), this.#idleMs).unref();
    });
    const died = (error: Error): void => {
      if (this.#worker !== worker) return;
      this.#worker = undefined;
      this.#fail(error);
    };
    return worker.on('error', died).on('exit', () => died(operationFailed(this.#exited)));
  }

  async #end(): Promise<void> {
    clearTimeout(this.#idle);
    const worker = this.#worker;
    this.#worker = undefined;
    if (worker !== undefined) await stopThread(worker);
    mallocTrim(0); // Return the exited thread's heap to the kernel.
  }

  #fail(error: Error): void {
    for (const { reject } of this.#waiting.values()) reject(error);
    this.#waiting.clear();
  }
}
