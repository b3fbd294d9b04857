import { invariant } from '../../core/invariant.ts';
import { getLink, setLink } from '../routing/links.ts';
import type { FdStore } from './fd-store.ts';
import { openIn, prepareNetnsThread } from './netns-descriptors.ts';
import {
  adoptTap,
  closeTap,
  openTap,
  releaseTap,
  type TapOffloads,
  type TapQueues,
  tapName,
  withTapPlace,
} from './tap.ts';

type AdoptedTap = TapQueues & { readonly isSingle: boolean };

/**
 * Maximum number of unread frames in all queues of a TAP: the ACK and the request of 8,000 clients
 * that connect at once. The kernel cannot limit the bytes, so superframes can take 1 GB.
 */
const QUEUED_FRAMES_MAX = 16_384;
/** Length of a queue with eight packet threads, the maximum. weft has not sized a shorter queue. */
const QUEUE_FRAMES_MIN = QUEUED_FRAMES_MAX / 8;

/**
 * Returns the default name under which the descriptors of a TAP are stored for the next agent.
 * Without a path, the TAP is in the agent's own namespace.
 */
export function keptNameOf(netnsPath: string | undefined, device: string): string {
  return `tap ${device} in ${netnsPath ?? '/proc/self/ns/net'}`;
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
 * Opener of TAPs, in this and other network namespaces.
 *
 * A TAP that the previous agent left in the {@link FdStore} is adopted instead. That TAP never lost
 * its carrier and still holds the packets that its task sent.
 */
export class TapOpener {
  readonly #fdStore: FdStore | undefined;
  /** Stored names by each TAP's first descriptor. The map is BOUNDED by the open TAPs. */
  readonly #kept = new Map<number, string>();

  /** `fdStore` keeps the TAPs open for the next agent. */
  constructor(fdStore?: FdStore) {
    this.#fdStore = fdStore;
    // Forwarding resumes only after a look into the namespaces of the previous agent's endpoints.
    if (fdStore?.hasOffers === true) prepareNetnsThread();
  }

  /**
   * Opens or creates the persistent TAP `device` in the namespace at `netnsPath`, or in the
   * agent's own.
   *
   * @param queues - Number of queues: one per packet thread. An existing single-queue device always
   *   has one queue, and an adopted TAP keeps any further ones.
   * @param keptAs - Name in the descriptor store, for a TAP that may be moved or renamed. Must
   *   never be reused.
   * @throws {Error} naming the namespace or device that cannot be opened, and the reason
   */
  async open(
    netnsPath: string | undefined,
    device: string,
    queues: number,
    keptAs?: string,
  ): Promise<OpenedTap> {
    const name = keptAs ?? keptNameOf(netnsPath, device);
    const adopted = this.#adopt(name, keptAs === undefined ? device : undefined);
    return await this.#complete(name, adopted, queues, (more) =>
      openTapIn(netnsPath, device, more),
    );
  }

  /**
   * Adopts or creates a TAP in the agent's own namespace. It is not persistent: it exists only
   * while the agent or the descriptor store holds it.
   */
  async openTransient(device: string, queues: number): Promise<OpenedTap> {
    const name = keptNameOf(undefined, device);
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
      void sizeQueues(kept);
      return this.#opened(name, adopted, true);
    }
    try {
      const opened = await open(queues - kept.length);
      const fds = [...kept, ...opened.fds];
      this.#fdStore?.keepGroup(name, fds, kept.length);
      await sizeQueues(fds);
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
    if (adopted === undefined) return undefined;
    void sizeQueues(adopted.fds);
    return this.#opened(keptAs, adopted, true);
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
}

async function openTapIn(
  netnsPath: string | undefined,
  device: string,
  queues: number,
): Promise<TapQueues> {
  const { fds, offloads } = await openIn(netnsPath, { kind: 'tap', device, queues });
  invariant(offloads !== undefined, 'an open TAP has offloads');
  return { fds, offloads };
}

/**
 * Lengthens the queues of a TAP that weft has not sized yet. Any other keeps its length, because the
 * kernel drops frames during a change. Never rejects: if the kernel refuses, the old length stays.
 */
async function sizeQueues(fds: readonly number[]): Promise<void> {
  await withTapPlace(fds[0] ?? -1, async (name, netnsPath) => {
    const link = await getLink(name, netnsPath);
    if (link === undefined || link.queueFrames >= QUEUE_FRAMES_MIN) return;
    const queueFrames = Math.ceil(QUEUED_FRAMES_MAX / fds.length);
    await setLink(link.index, { queueFrames }, netnsPath);
  }).catch(() => {});
}
