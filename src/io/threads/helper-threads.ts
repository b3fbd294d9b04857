// Terminating a thread while it loads native code aborts the process, and `process.exit` terminates
// all threads. A helper thread therefore ends itself, between two messages.
import { parentPort, Worker, workerData } from 'node:worker_threads';
import { THREAD_PREFIX } from '../priority/process-threads.ts';
import { threadEntry } from '../program-files.ts';

interface Running {
  /** Shared flag, which overtakes the queued messages. */
  readonly stopping: Int32Array;
  readonly exited: Promise<unknown>;
}

/** BOUNDED by the threads' owners. */
const running = new Map<Worker, Running>();

/** Starts a thread whose module calls {@link serveMessages}. Its `workerData` includes `data`. */
export function startThread(url: URL, data?: object, name = `${THREAD_PREFIX}helper`): Worker {
  const stopping = new Int32Array(new SharedArrayBuffer(4));
  const worker = new Worker(threadEntry(url), { name, workerData: { ...data, stopping } });
  const exited = new Promise((resolve) => worker.once('exit', resolve));
  running.set(worker, { stopping, exited });
  return worker.once('exit', () => running.delete(worker));
}

/** Ends a thread, which drops its queued messages and its asynchronous work. */
export async function stopThread(worker: Worker): Promise<void> {
  const thread = running.get(worker);
  if (thread === undefined) return;
  Atomics.store(thread.stopping, 0, 1);
  worker.ref();
  worker.postMessage(null);
  await thread.exited;
}

/** Ends all helper threads, including those that start in the meantime. */
export async function stopThreads(): Promise<void> {
  for (const worker of running.keys()) await stopThread(worker);
}

/** Passes this thread's messages to `receive`, until its owner stops it. */
export function serveMessages<Message>(receive: (message: Message) => unknown): void {
  parentPort?.on('message', (message: Message) => {
    if (Atomics.load((workerData as Pick<Running, 'stopping'>).stopping, 0) !== 0) process.exit();
    receive(message);
  });
}
