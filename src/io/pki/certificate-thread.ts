import { Worker } from 'node:worker_threads';
import { mallocTrim } from '../linux/ffi.ts';
import { workerUrl } from '../worker-url.ts';
import type {
  CertificateAnswer,
  CertificateTask,
  IssuedCertificate,
  NumberedTask,
} from './certificate-worker.ts';

interface Waiting {
  readonly resolve: (made: IssuedCertificate) => void;
  readonly reject: (error: Error) => void;
}

/**
 * Idle timeout of the thread that signs certificates. Nodes often join in small groups, so the
 * thread lingers to serve the next join.
 */
const IDLE_MS = 5_000;

/**
 * Signer of certificates that runs on a worker thread. The X.509 libraries take 28 MB and half a
 * second to load, and most hosts never need them. The thread starts on demand and exits when idle.
 * The thread keeps the process alive only while a certificate is being signed.
 */
export class CertificateThread {
  readonly #idleMs: number;
  #worker: Worker | undefined;
  #idle: NodeJS.Timeout | undefined;
  #nextId = 1;
  /**
   * Pending certificate signing operations, by ID. The map is BOUNDED by the number of concurrent
   * certificate requests.
   */
  readonly #waiting = new Map<number, Waiting>();

  constructor(idleMs: number = IDLE_MS) {
    this.#idleMs = idleMs;
  }

  /**
   * Creates and signs a certificate on the worker thread.
   *
   * @throws {Error} if the certificate cannot be issued
   */
  perform(task: CertificateTask): Promise<IssuedCertificate> {
    const worker = this.#start();
    const id = this.#nextId++;
    return new Promise((resolve, reject) => {
      this.#waiting.set(id, { resolve, reject });
      worker.postMessage({ id, task } satisfies NumberedTask);
    });
  }

  #start(): Worker {
    clearTimeout(this.#idle);
    const worker = this.#worker ?? this.#newWorker();
    worker.ref();
    this.#worker = worker;
    return worker;
  }

  #newWorker(): Worker {
    const worker = new Worker(workerUrl(import.meta.url, './certificate-worker'));
    worker.on('message', (answer: CertificateAnswer) => this.#settle(worker, answer));
    worker.on('error', (error: Error) => this.#fail(worker, error));
    worker.on('exit', () => {
      this.#fail(worker, new Error('Cannot create a certificate: the signing thread has exited'));
    });
    return worker;
  }

  #settle(worker: Worker, answer: CertificateAnswer): void {
    const waiting = this.#waiting.get(answer.id);
    this.#waiting.delete(answer.id);
    if ('made' in answer) waiting?.resolve(answer.made);
    else waiting?.reject(new Error(answer.message));
    if (this.#waiting.size > 0) return;
    worker.unref();
    this.#idle = setTimeout(() => void this.#end(worker), this.#idleMs).unref();
  }

  async #end(worker: Worker): Promise<void> {
    this.#worker = undefined; // The next certificate to sign starts a new worker thread.
    await worker.terminate();
    mallocTrim(0); // Return the thread's freed memory to the kernel.
  }

  /** Rejects all pending certificate signing operations after the worker thread has died. */
  #fail(worker: Worker, error: Error): void {
    if (this.#worker !== worker) return;
    this.#worker = undefined;
    for (const { reject } of this.#waiting.values()) reject(error);
    this.#waiting.clear();
  }
}
