import { Worker } from 'node:worker_threads';
import { workerUrl } from '../worker-url.ts';
import { mallocTrim } from './ffi.ts';
import { SecretMountError, type SecretMounts } from './secret-mounts.ts';
import type { SecretMountsRequest, SecretMountsResponse } from './secret-mounts-worker.ts';

interface Waiting {
  readonly resolve: (namespace: number) => void;
  readonly reject: (error: Error) => void;
}

/**
 * Idle timeout of the thread that creates mount namespaces. Tasks often start in bursts, which
 * reuse the thread.
 */
const IDLE_MS = 3_000;

/**
 * Creator of mount namespaces that contain a task's secrets and configs. It uses a dedicated
 * thread, because the thread temporarily enters the new namespace. The thread takes about 10 MB, so
 * it starts on demand and exits when idle.
 */
export class SecretMountsOpener {
  #worker: Worker | undefined;
  #idle: NodeJS.Timeout | undefined;
  /**
   * Pending requests to create a mount namespace, in the order in which the worker thread responds.
   * The list is BOUNDED by the number of tasks that are being prepared.
   */
  #waiting: Waiting[] = [];

  /**
   * Creates a mount namespace with {@link createSecretMounts}.
   *
   * @param scratch - Existing directory for temporary use. The host sees no files in it.
   * @returns a descriptor of the namespace, which the caller must close. The namespace exists while
   *   the descriptor is open or a process runs in it.
   * @throws {SecretMountError} if a file cannot be placed at its path
   * @throws {Error} if the kernel refuses
   */
  open(scratch: string, view: SecretMounts): Promise<number> {
    const worker = this.#start();
    return new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      worker.postMessage({ scratch, view } satisfies SecretMountsRequest);
    });
  }

  /** Stops the thread that creates mount namespaces, and rejects pending requests. */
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
      this.#worker = undefined; // The next request starts a new worker thread.
      this.#fail(error);
    });
    this.#worker = worker;
    return worker;
  }

  #settle(answer: SecretMountsResponse): void {
    const waiting = this.#waiting.shift();
    if ('namespace' in answer) waiting?.resolve(answer.namespace);
    else if (answer.path === undefined) waiting?.reject(new Error(answer.message));
    else waiting?.reject(new SecretMountError({ path: answer.path, reason: answer.message }));
  }

  async #end(): Promise<void> {
    clearTimeout(this.#idle);
    const worker = this.#worker;
    this.#worker = undefined;
    await worker?.terminate();
    mallocTrim(0); // Return the exited thread's heap to the kernel.
  }

  #fail(error: Error): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const { reject } of waiting) reject(error);
  }
}
