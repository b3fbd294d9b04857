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

/** A thread that has had nothing to do for so long ends. Nodes often join a few at a time. */
const IDLE_MS = 5_000;

/**
 * Signs certificates on a thread of its own: what that needs takes 28 MB and half a second to load, and most
 * hosts never need it. The thread starts with a task, and ends when it is idle. It keeps the process alive
 * while somebody waits for it, and not otherwise.
 */
export class CertificateThread {
  readonly #idleMs: number;
  #worker: Worker | undefined;
  #idle: NodeJS.Timeout | undefined;
  #nextId = 1;
  /** BOUNDED by the callers: one entry per certificate that somebody waits for. */
  readonly #waiting = new Map<number, Waiting>();

  constructor(idleMs: number = IDLE_MS) {
    this.#idleMs = idleMs;
  }

  /** @throws {Error} if the certificate is refused */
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
      this.#fail(worker, new Error('Cannot make a certificate: the thread that signs has ended'));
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
    this.#worker = undefined; // the next task has a thread of its own
    await worker.terminate();
    mallocTrim(0); // what the thread had allocated is free, and nobody else would ask for it
  }

  /** A thread that has died takes the tasks with it that it had. */
  #fail(worker: Worker, error: Error): void {
    if (this.#worker !== worker) return;
    this.#worker = undefined;
    for (const { reject } of this.#waiting.values()) reject(error);
    this.#waiting.clear();
  }
}
