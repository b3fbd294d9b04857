import { MessageChannel, Worker } from 'node:worker_threads';
import { WakeUp } from '../io/linux/epoll.ts';
import { startFavored } from '../io/priority/agent-priority.ts';
import { PACKET_THREAD_NAME } from '../io/priority/process-threads.ts';
import { threadEntry } from '../io/program-files.ts';
import { workerUrl } from '../io/worker-url.ts';
import type {
  DataPlaneEvent,
  DataPlaneNotice,
  DataPlaneRequest,
  DataPlaneWorkerData,
} from './commands.ts';
import type { WorkerStart } from './packet-io.ts';

/** Link of the control thread to one packet thread. */
export interface ThreadLink {
  /** @param onEnd - Called if the thread dies, and also when it exits after a `stop` request. */
  start(
    data: DataPlaneWorkerData,
    onEvent: (event: DataPlaneEvent) => void,
    onEnd: (error: Error) => void,
  ): void;
  post(message: DataPlaneRequest | DataPlaneNotice): void;
  /** Waits for the exit after a `stop` request. Ends a thread that was never started. */
  exited(): Promise<void>;
  close(): void;
}

/** Link to a new worker, which loads its code at once. */
export class WorkerLink implements ThreadLink {
  readonly #worker = startFavored(
    () =>
      new Worker(threadEntry(workerUrl(import.meta.url, './worker')), { name: PACKET_THREAD_NAME }),
  );
  readonly #channel = new MessageChannel();
  readonly #wakeUp = new WakeUp();
  #isStarted = false;

  start(
    data: DataPlaneWorkerData,
    onEvent: (event: DataPlaneEvent) => void,
    onEnd: (error: Error) => void,
  ): void {
    const { port1, port2 } = this.#channel;
    this.#isStarted = true;
    port1.on('message', onEvent);
    this.#worker.on('error', onEnd);
    this.#worker.on('exit', () => onEnd(new Error('The packet thread exited unexpectedly')));
    const start: WorkerStart = { ...data, wakeFd: this.#wakeUp.fd, channel: port2 };
    this.#worker.postMessage(start, [port2]);
  }

  post(message: DataPlaneRequest | DataPlaneNotice): void {
    this.#channel.port1.postMessage(message);
    this.#wakeUp.signal();
  }

  async exited(): Promise<void> {
    const ended = new Promise((resolve) => this.#worker.once('exit', resolve));
    // Ask the worker to exit: terminating it while it loads native code crashes the process.
    if (!this.#isStarted) this.#worker.postMessage(null);
    await ended;
  }

  close(): void {
    this.#channel.port1.close();
    this.#wakeUp.close();
  }
}
