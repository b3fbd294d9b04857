import { Worker } from 'node:worker_threads';
import { workerUrl } from '../worker-url.ts';
import type { FdStore } from './fd-store.ts';
import { mallocTrim } from './ffi.ts';
import {
  adoptTap,
  closeTap,
  openTap,
  releaseTap,
  type TapOffloads,
  type TapQueues,
  tapName,
} from './tap.ts';
import type { TapAnswer, TapRequest } from './tap-opener-worker.ts';

interface Waiting {
  readonly resolve: (tap: TapQueues) => void;
  readonly reject: (error: Error) => void;
}

/** A thread that has had nothing to do for so long ends. Tasks often start a few at a time. */
const IDLE_MS = 3_000;

/** Path of the agent's own network namespace. A TAP there needs no thread. */
export const OWN_NETNS = '/proc/self/ns/net';

/** An open TAP. */
export interface OpenedTap {
  /** One per queue: as many as were wanted, or one. Valid on every thread of this process. */
  readonly fds: readonly number[];
  /** Superframes that the kernel exchanges with this TAP. */
  readonly offloads: TapOffloads;
  /** Whether the last agent had it open, and it stayed so: its interface is set up and in use. */
  readonly isKept: boolean;
}

/**
 * Opens TAPs in other network namespaces, on a thread that exists for nothing else: `setns` changes
 * the namespace of the whole thread, and neither the control nor the packet thread may ever be
 * elsewhere. The thread takes some 10 MB: it starts with a request, and ends when it is idle. A TAP that
 * the last agent's keeper still has open is taken from there: it never lost its carrier, and what its
 * task sent meanwhile waits in it.
 */
export class TapOpener {
  readonly #idleMs: number;
  #worker: Worker | undefined;
  #idle: NodeJS.Timeout | undefined;
  #nextId = 1;
  /** BOUNDED by the callers: one entry per attachment being made. */
  readonly #waiting = new Map<number, Waiting>();
  readonly #keeper: FdStore | undefined;
  /** What open TAPs are kept as, by their first descriptor. BOUNDED by the callers: one entry per port. */
  readonly #kept = new Map<number, string>();

  /**
   * @param keeper - Keeps what is opened, for the next agent.
   * @param idleMs - How long the thread outlives the last request, in milliseconds.
   */
  constructor(keeper?: FdStore, idleMs: number = IDLE_MS) {
    this.#keeper = keeper;
    this.#idleMs = idleMs;
  }

  /**
   * Opens (or makes) the persistent TAP `device` in the namespace at `netnsPath`.
   *
   * @param queues - How many are wanted: one per packet thread. A device has one for good, or any number.
   * @param keptAs - Names it for the next agent, if it may be moved and renamed; no other TAP ever has that name.
   * @throws {Error} if the namespace or the device cannot be opened, saying which and why
   */
  async open(
    netnsPath: string,
    device: string,
    queues: number,
    keptAs?: string,
  ): Promise<OpenedTap> {
    const name = keptAs ?? `tap ${device} in ${netnsPath}`;
    const expected = keptAs === undefined ? device : undefined;
    const adopted = this.#adopt(name, expected, queues);
    const kept = adopted?.fds ?? [];
    if (adopted !== undefined && (adopted.isSingle || kept.length === queues)) {
      return this.#opened(name, adopted, true);
    }
    try {
      const opened = await this.#open(netnsPath, device, queues - kept.length);
      const fds = [...kept, ...opened.fds];
      this.#keeper?.keepGroup(name, fds, kept.length);
      return this.#opened(name, { fds, offloads: opened.offloads }, kept.length > 0);
    } catch (error) {
      closeTap(kept);
      this.#keeper?.dropGroup(name, 0, kept.length);
      throw error;
    }
  }

  /**
   * Takes the TAP over that the last agent kept under a name, wherever it is by now.
   *
   * @returns undefined if it kept none, or the device is gone
   */
  adopt(keptAs: string, queues: number): OpenedTap | undefined {
    const adopted = this.#adopt(keptAs, undefined, queues);
    return adopted === undefined ? undefined : this.#opened(keptAs, adopted, true);
  }

  /** Closes a TAP for good: it is not kept for the next agent. The device itself stays. */
  discard(fds: readonly number[]): void {
    const [first = -1] = fds;
    const name = this.#kept.get(first);
    this.#kept.delete(first);
    closeTap(fds);
    if (name !== undefined) this.#keeper?.dropGroup(name, 0, fds.length);
  }

  #opened(name: string, { fds, offloads }: TapQueues, isKept: boolean): OpenedTap {
    const [first] = fds;
    if (first !== undefined) this.#kept.set(first, name);
    return { fds, offloads, isKept };
  }

  /**
   * Takes up to `queues` queues of the device over from the last agent.
   *
   * @returns undefined if that agent kept none, or the device is gone
   */
  #adopt(
    name: string,
    device: string | undefined,
    queues: number,
  ): (TapQueues & { readonly isSingle: boolean }) | undefined {
    const fds = this.#keeper?.takeGroup(name, queues) ?? [];
    const adopted = fds.map((fd) => adoptTap(fd, device));
    const [first] = adopted;
    if (first !== undefined && !adopted.includes(undefined)) return { fds, ...first };
    if (fds.length === 0) return undefined;
    // The device is gone or has another name, under which it would keep its addresses and routes.
    for (const fd of fds) if (device !== undefined && tapName(fd) !== device) releaseTap(fd);
    closeTap(fds);
    this.#keeper?.dropGroup(name, 0, fds.length);
    return undefined;
  }

  async #open(netnsPath: string, device: string, queues: number): Promise<TapQueues> {
    if (netnsPath === OWN_NETNS) return openTap(device, queues);
    const worker = this.#start();
    const id = this.#nextId++;
    return await new Promise((resolve, reject) => {
      this.#waiting.set(id, { resolve, reject });
      worker.postMessage({ id, netnsPath, device, queues } satisfies TapRequest);
    });
  }

  /** Ends the thread. Requests under way are refused. */
  async close(): Promise<void> {
    await this.#end();
    this.#fail(new Error('Cannot open a TAP: the opener was closed'));
  }

  async #end(): Promise<void> {
    clearTimeout(this.#idle);
    const worker = this.#worker;
    this.#worker = undefined; // the next request has a thread of its own
    await worker?.terminate();
    mallocTrim(0); // what the thread had allocated is free, and nobody else would ask for it
  }

  #start(): Worker {
    clearTimeout(this.#idle);
    if (this.#worker !== undefined) return this.#worker;
    const worker = new Worker(workerUrl(import.meta.url, './tap-opener-worker'));
    worker.unref();
    worker.on('message', (answer: TapAnswer) => {
      const waiting = this.#waiting.get(answer.id);
      this.#waiting.delete(answer.id);
      if (answer.tap !== undefined) waiting?.resolve(answer.tap);
      else waiting?.reject(Object.assign(new Error(answer.message), { code: answer.code }));
      if (this.#waiting.size > 0) return;
      this.#idle = setTimeout(() => void this.#end(), this.#idleMs).unref();
    });
    worker.on('error', (error: Error) => {
      if (this.#worker !== worker) return;
      this.#worker = undefined;
      this.#fail(error);
    });
    this.#worker = worker;
    return worker;
  }

  #fail(error: Error): void {
    for (const waiting of this.#waiting.values()) waiting.reject(error);
    this.#waiting.clear();
  }
}
