/**
 * Descriptors of other network namespaces, for the control thread. A socket, a TAP or a file of
 * /proc stays in the namespace in which it was opened, so only the opening needs another thread.
 */

import { statSync } from 'node:fs';
import { operationFailed } from '../../core/coded-error.ts';
import { invariant } from '../../core/invariant.ts';
import { Serial } from '../../core/serial.ts';
import { IdleThread } from '../threads/idle-thread.ts';
import { workerUrl } from '../worker-url.ts';
import { close } from './ffi.ts';
import type { NetnsAnswer, NetnsRequest } from './netns-worker.ts';
import { type Opened, openWanted, type Wanted, type WantedSocket } from './run-in-netns.ts';

/** Idle timeout of the thread. Tasks often start in bursts, which reuse it. */
const IDLE_MS = 3_000;
/** Number of sockets that {@link KeptDescriptors.take} opens at once. Each takes about 2 kB. */
const STOCK_SOCKETS = 64;

/** Thread that enters namespaces. Like Node's thread pool, it has no state and serves the process. */
const thread = new IdleThread<NetnsRequest, NetnsAnswer>(
  workerUrl(import.meta.url, './netns-worker'),
  IDLE_MS,
  'Cannot enter a network namespace: the thread has exited',
);

/** Starts the thread ahead of a request that should not wait for it. That request reports a failure. */
export function prepareNetnsThread(): void {
  thread.ask(null).catch(() => {});
}

/**
 * Opens descriptors in a namespace, for the caller to close. Without a path, opens them at once, in
 * the calling thread's namespace.
 *
 * @throws {Error} whose `code` names the errno, such as ENOENT if the namespace is gone
 */
export async function openIn(netnsPath: string | undefined, wanted: Wanted): Promise<Opened> {
  return netnsPath === undefined ? openWanted(wanted) : await askNetnsThread({ netnsPath, wanted });
}

/** Performs a request without real-time priority. Throws like {@link openIn}. */
export async function askNetnsThread(request: NetnsRequest): Promise<Opened> {
  const answer = await thread.ask(request);
  if ('fds' in answer) return answer;
  throw Object.assign(operationFailed(answer.message), { code: answer.code });
}

/** Runs `work` with a descriptor of a namespace, which `work` must not close. */
export type Lend = <Result>(
  netnsPath: string | undefined,
  wanted: Wanted,
  work: (fd: number) => Result | Promise<Result>,
) => Promise<Result>;

/** Lends a descriptor that it opens for this call alone. */
export const lendOnce: Lend = async (netnsPath, wanted, work) => {
  const fd = required((await openIn(netnsPath, wanted)).fds[0]);
  try {
    return await work(fd);
  } finally {
    close(fd);
  }
};

/**
 * Descriptors of one endpoint's namespace, for work that recurs and must not keep the thread alive.
 * They hold the namespace and its interfaces until {@link close}, or until a path leads elsewhere.
 */
export class KeptDescriptors {
  /** Descriptors by their request, as JSON. BOUNDED by the kinds of requests. */
  readonly #fds = new Map<string, number[]>();
  readonly #serial = new Serial();
  /** Inode of the namespace, which the kernel cannot reuse while a descriptor is open. */
  #inode: number | undefined;
  #isClosed = false;

  /** Lends the same descriptor to each call, one call at a time. */
  readonly lend: Lend = (netnsPath, wanted, work) =>
    this.#serial.run(async () => {
      if (this.#isClosed || netnsPath === undefined) return await lendOnce(netnsPath, wanted, work);
      return await work(required((await this.#open(netnsPath, wanted))[0]));
    });

  /** Returns the descriptor that {@link lend} has opened, if any, for synchronous use. */
  peek(netnsPath: string, wanted: Wanted): number | undefined {
    const fd = this.#fds.get(JSON.stringify(wanted))?.[0];
    return statSync(netnsPath).ino === this.#inode ? fd : undefined;
  }

  /** Hands out an unused socket, for the caller to close. A stream socket connects only once. */
  take(netnsPath: string, wanted: WantedSocket): Promise<number> {
    return this.#serial.run(async () => {
      if (this.#isClosed) return required((await openIn(netnsPath, wanted)).fds[0]);
      return required((await this.#open(netnsPath, { ...wanted, count: STOCK_SOCKETS })).pop());
    });
  }

  /** Closes the descriptors after the pending calls. Later calls keep none. */
  close(): void {
    void this.#serial.run(() => {
      this.#isClosed = true;
      this.#drop();
    });
  }

  async #open(netnsPath: string, wanted: Wanted): Promise<number[]> {
    let inode: number | undefined;
    try {
      inode = statSync(netnsPath).ino;
    } finally {
      if (inode !== this.#inode) this.#drop();
      this.#inode = inode;
    }
    const key = JSON.stringify(wanted);
    const fds = this.#fds.get(key) ?? [];
    if (fds.length === 0) fds.push(...(await openIn(netnsPath, wanted)).fds);
    this.#fds.set(key, fds);
    return fds;
  }

  #drop(): void {
    for (const fd of [...this.#fds.values()].flat()) close(fd);
    this.#fds.clear();
  }
}

/** Keeps the descriptors that `work` borrows open until it has ended. */
export async function keepingDescriptors<Result>(
  work: (lend: Lend) => Promise<Result>,
): Promise<Result> {
  const kept = new KeptDescriptors();
  return await work(kept.lend).finally(() => kept.close());
}

function required(fd: number | undefined): number {
  invariant(fd !== undefined, 'each request opens a descriptor');
  return fd;
}
