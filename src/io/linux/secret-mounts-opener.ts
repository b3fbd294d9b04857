import { Worker } from 'node:worker_threads';
import { workerUrl } from '../worker-url.ts';
import { mallocTrim } from './ffi.ts';
import { PrivateFileError, type SecretMounts } from './secret-mounts.ts';
import type { SecretMountsRequest, SecretMountsResponse } from './secret-mounts-worker.ts';

interface Waiting {
  readonly resolve: (namespace: number) => void;
  readonly reject: (error: Error) => void;
}

/** A thread that has had nothing to do for so long ends. Tasks often start a few at a time. */
const IDLE_MS = 3_000;

/**
 * Makes mount namespaces with files of their own, on a thread that exists for nothing else: it is
 * elsewhere meanwhile. The thread takes some 10 MB: it starts with a request, and ends when it is idle.
 */
export class SecretMountsOpener {
  #worker: Worker | undefined;
  #idle: NodeJS.Timeout | undefined;
  /** In the order of their answers. BOUNDED by the callers: one entry per task that is prepared. */
  #waiting: Waiting[] = [];

  /**
   * Makes a namespace, as {@link makePrivateFiles} does.
   *
   * @param scratch - An existing directory, used meanwhile; the host sees nothing in it.
   * @returns a descriptor of the namespace, to be closed by the caller: the namespace lives as long as
   *   it, or a process in it
   * @throws {PrivateFileError} if a file cannot be where it is to be
   * @throws {Error} if the kernel refuses
   */
  open(scratch: string, view: SecretMounts): Promise<number> {
    const worker = this.#start();
    return new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      worker.postMessage({ scratch, view } satisfies SecretMountsRequest);
    });
  }

  /** Ends the thread. Requests under way are refused. */
  async close(): Promise<void> {
    await this.#end();
    this.#fail(new Error('Cannot make a mount namespace: the agent stops'));
  }

  #start(): Worker {
    clearTimeout(this.#idle);
    if (this.#worker !== undefined) return this.#worker;
    const worker = new Worker(workerUrl(import.meta.url, './secret-mounts-worker'));
    worker.unref();
    worker.on('message', (answer: SecretMountsResponse) => {
      this.#settle(answer);
      if (this.#waiting.length > 0) return;
      this.#idle = setTimeout(() => void this.#end(), IDLE_MS).unref();
    });
    worker.on('error', (error: Error) => {
      if (this.#worker !== worker) return;
      this.#worker = undefined; // the next request has a thread of its own
      this.#fail(error);
    });
    this.#worker = worker;
    return worker;
  }

  #settle(answer: SecretMountsResponse): void {
    const waiting = this.#waiting.shift();
    if ('namespace' in answer) waiting?.resolve(answer.namespace);
    else if (answer.path === undefined) waiting?.reject(new Error(answer.message));
    else waiting?.reject(new PrivateFileError({ path: answer.path, reason: answer.message }));
  }

  async #end(): Promise<void> {
    clearTimeout(this.#idle);
    const worker = this.#worker;
    this.#worker = undefined;
    await worker?.terminate();
    mallocTrim(0); // what the thread had allocated is free, and nobody else would ask for it
  }

  #fail(error: Error): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const { reject } of waiting) reject(error);
  }
}
