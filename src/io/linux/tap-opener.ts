import { operationFailed } from '../../core/coded-error.ts';
import { IdleThread } from '../threads/idle-thread.ts';
import { workerUrl } from '../worker-url.ts';
import type { FdStore } from './fd-store.ts';
import {
  adoptTap,
  closeTap,
  openTap,
  releaseTap,
  sizeQueues,
  type TapOffloads,
  type TapQueues,
  tapName,
} from './tap.ts';
import type { TapAnswer, TapRequest } from './tap-opener-worker.ts';

type AdoptedTap = TapQueues & { readonly isSingle: boolean };

/** Idle timeout of the thread. Tasks often start in bursts, which reuse it. */
const IDLE_MS = 3_000;

/**
 * The agent's own namespace, in which TAPs are opened without the helper thread. The path is part
 * of the names in the descriptor store. Only the control thread may open it, and only synchronously.
 */
export const OWN_NETNS = '/proc/self/ns/net';

/** Returns the default name under which the descriptors of a TAP are stored for the next agent. */
export function keptNameOf(netnsPath: string, device: string): string {
  return `tap ${device} in ${netnsPath}`;
}

export interface OpenedTap {
  /** One per queue, valid on every thread. A single-queue device has one, whatever was asked. */
  readonly fds: readonly number[];
  /** Segmentation offloads negotiated for this TAP. */
  readonly offloads: TapOffloads;
  /** True if the TAP stayed open since the previous agent, and so is configured and in use. */
  readonly isKept: boolean;
}

/**
 * Opener of TAPs in other network namespaces. It uses a dedicated thread, because the creation of a
 * TAP blocks. The thread takes about 10 MB, so it starts on demand and exits when idle.
 *
 * A TAP that the previous agent left in the {@link FdStore} is adopted instead. That TAP never lost
 * its carrier and still holds the packets that its task sent.
 */
export class TapOpener {
  readonly #thread: IdleThread<TapRequest, TapAnswer>;
  readonly #fdStore: FdStore | undefined;
  /** Stored names by each TAP's first descriptor. The map is BOUNDED by the open TAPs. */
  readonly #kept = new Map<number, string>();

  /** `fdStore` keeps the TAPs open for the next agent. `idleMs` is the thread's idle timeout. */
  constructor(fdStore?: FdStore, idleMs: number = IDLE_MS) {
    this.#fdStore = fdStore;
    const exited = 'Cannot open a TAP: the opener was closed';
    this.#thread = new IdleThread(
      workerUrl(import.meta.url, './tap-opener-worker'),
      idleMs,
      exited,
    );
  }

  /**
   * Opens or creates the persistent TAP `device` in the namespace at `netnsPath`.
   *
   * @param queues - Number of queues: one per packet thread. An existing single-queue device always
   *   has one queue, and an adopted TAP keeps any further ones.
   * @param keptAs - Name in the descriptor store, for a TAP that may be moved or renamed. Must
   *   never be reused.
   * @throws {Error} naming the namespace or device that cannot be opened, and the reason
   */
  async open(
    netnsPath: string,
    device: string,
    queues: number,
    keptAs?: string,
  ): Promise<OpenedTap> {
    const name = keptAs ?? keptNameOf(netnsPath, device);
    const adopted = this.#adopt(name, keptAs === undefined ? device : undefined);
    return await this.#complete(name, adopted, queues, (more) =>
      this.#open(netnsPath, device, more),
    );
  }

  /**
   * Adopts or creates a TAP in the agent's own namespace. It is not persistent: it exists only
   * while the agent or the descriptor store holds it.
   */
  async openTransient(device: string, queues: number): Promise<OpenedTap> {
    const name = keptNameOf(OWN_NETNS, device);
    const adopted = this.#adopt(name, device, false);
    return await this.#complete(name, adopted, queues, (more) => openTap(device, more, false));
  }

  /** Checks whether the previous agent stored a TAP under `keptAs` that is not yet adopted. */
  hasKept(keptAs: string): boolean {
    return this.#fdStore?.offers(keptAs) === true;
  }

  /** Opens the queues that an adopted TAP lacks, or all queues, and stores their descriptors. */
  async #complete(
    name: string,
    adopted: AdoptedTap | undefined,
    queues: number,
    open: (queues: number) => TapQueues | Promise<TapQueues>,
  ): Promise<OpenedTap> {
    const kept = adopted?.fds ?? [];
    if (adopted !== undefined && (adopted.isSingle || kept.length >= queues)) {
      return this.#opened(name, adopted, true);
    }
    try {
      const opened = await open(queues - kept.length);
      const fds = [...kept, ...opened.fds];
      this.#fdStore?.keepGroup(name, fds, kept.length);
      return this.#opened(name, { fds, offloads: opened.offloads }, kept.length > 0);
    } catch (error) {
      closeTap(kept);
      this.#fdStore?.dropGroup(name, kept.length);
      throw error;
    }
  }

  /** Adopts the previous agent's TAP, in whichever namespace it is now, if it still exists. */
  adopt(keptAs: string): OpenedTap | undefined {
    const adopted = this.#adopt(keptAs, undefined);
    return adopted === undefined ? undefined : this.#opened(keptAs, adopted, true);
  }

  /** Closes a TAP, including the duplicates for the next agent. The device itself remains. */
  discard(fds: readonly number[]): void {
    this.forget(fds);
    closeTap(fds);
  }

  /** Closes only the duplicates of a TAP's descriptors that are stored for the next agent. */
  forget(fds: readonly number[]): void {
    const [first = -1] = fds;
    const name = this.#kept.get(first);
    this.#kept.delete(first);
    if (name !== undefined) this.#fdStore?.dropGroup(name, fds.length);
  }

  #opened(name: string, { fds, offloads }: TapQueues, isKept: boolean): OpenedTap {
    const [first] = fds;
    if (first !== undefined) this.#kept.set(first, name);
    sizeQueues(fds);
    return { fds, offloads, isKept };
  }

  /** Adopts all queues, with their frames. Returns undefined if none is stored, or the TAP is gone. */
  #adopt(name: string, device: string | undefined, isPersistent = true): AdoptedTap | undefined {
    const fds = this.#fdStore?.takeGroup(name) ?? [];
    const adopted = fds.map((fd) => adoptTap(fd, device, isPersistent));
    const [first] = adopted;
    if (first !== undefined && !adopted.includes(undefined)) return { fds, ...first };
    if (fds.length === 0) return undefined;
    // The TAP was deleted or renamed. Clear the persistent flag of a renamed TAP, which would
    // otherwise keep its addresses and routes.
    for (const fd of fds) if (device !== undefined && tapName(fd) !== device) releaseTap(fd);
    closeTap(fds);
    this.#fdStore?.dropGroup(name, fds.length);
    return undefined;
  }

  async #open(netnsPath: string, device: string, queues: number): Promise<TapQueues> {
    if (netnsPath === OWN_NETNS) return openTap(device, queues);
    const { tap, message = '', code } = await this.#thread.ask({ netnsPath, device, queues });
    if (tap === undefined) throw Object.assign(operationFailed(message), { code });
    return tap;
  }

  /** Stops the thread that opens TAPs, and rejects pending requests. */
  close(): Promise<void> {
    return this.#thread.close();
  }
}
