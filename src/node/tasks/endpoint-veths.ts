import { setImmediate } from 'node:timers/promises';
import type { Log, Public } from '../../core/capabilities.ts';
import { Serial } from '../../core/serial.ts';
import { keptNameOf, type TapOpener } from '../../io/linux/tap-opener.ts';
import { watchInterfaces } from '../../io/routing/interface-watch.ts';
import { deleteLinks, type Link, listLinks } from '../../io/routing/links.ts';
import type { HostDifference, HostPart } from '../host-network/host-reconciler.ts';
import type { FastPath } from '../underlay/fast-path.ts';
import type { QueueDrops } from '../underlay/queue-drops.ts';
import { hostEndOf, isHostTap, type VethNames, VethPair } from './veth-pair.ts';

/** Interval that makes the reconciler check the changed interfaces at each of its polls. */
const CHECK_INTERVAL_MS = 500;

export interface EndpointVethsDeps {
  readonly log: Log;
  readonly opener: TapOpener;
  /** Number of queues of a TAP: one per packet thread. */
  readonly queues: number;
  readonly fastPath: Pick<FastPath, 'programs'>;
  readonly queueDrops: Public<QueueDrops>;
}

/** Callbacks to the user of a veth. Each receives the index of the host's end. */
export interface VethEvents {
  /** Called once if another process deletes the veth, or the task's namespace vanishes. */
  readonly onGone: (ifindex: number) => void;
  /** Moves the switch port to the veth's new TAP, because another process deleted the previous one. */
  readonly onNewTap: (ifindex: number) => Promise<void>;
}

/** Pairs whose interfaces one request will delete. */
interface Batch {
  readonly pairs: VethPair[];
  readonly indexes: number[];
  readonly done: Promise<void>;
}

/**
 * Veths of this node's endpoints. Repairs their interfaces in the host's namespace, and deletes
 * those interfaces in the background. A check costs time only for interfaces that have changed.
 */
export class EndpointVeths implements HostPart {
  readonly name = 'interfaces of endpoints';
  readonly intervalMs: number = CHECK_INTERVAL_MS;
  readonly #deps: EndpointVethsDeps;
  /** Veths in use. This map and the other collections are BOUNDED by the number of endpoints. */
  readonly #pairs = new Map<VethPair, VethEvents>();
  /** Indexes of changed interfaces. Each check empties the set. */
  #changed = new Set<number | undefined>();
  /** Veths that had a difference at the last check. */
  readonly #faulty = new Set<VethPair>();
  /** Deletions in progress, keyed by the name of the host's end. */
  readonly #deleting = new Map<string, Promise<void>>();
  #batch: Batch | undefined;
  readonly #serial = new Serial();
  #unwatch: (() => void) | undefined;

  constructor(deps: EndpointVethsDeps) {
    this.#deps = deps;
  }

  /** Waits until the interfaces of an earlier endpoint with these names are deleted. */
  async whenFree({ veth }: VethNames): Promise<void> {
    await this.#deleting.get(veth);
  }

  /** Connects a veth to its TAP, and repairs both. Throws if refused, or without programs. */
  async connect(names: VethNames, end: Link, events: VethEvents): Promise<VethPair> {
    const { opener, queues, fastPath } = this.#deps;
    const { programs } = fastPath;
    this.#unwatch ??= watchInterfaces((index) => this.#changed.add(index));
    const pair = await VethPair.connect({ opener, queues, programs }, names, end);
    this.#pairs.set(pair, events);
    this.#changed.add(pair.index); // A check may have consumed an event of this veth.
    return pair;
  }

  /** Deletes the TAP, which no thread may use, and optionally the veth, in the background. */
  remove(pair: VethPair, withVeth: boolean): void {
    this.#pairs.delete(pair);
    this.#faulty.delete(pair);
    this.#batch ??= { pairs: [], indexes: [], done: this.#serial.run(() => this.#deleteBatch()) };
    this.#batch.pairs.push(pair);
    if (withVeth) this.#batch.indexes.push(pair.index);
    this.#deleting.set(pair.names.veth, this.#batch.done);
  }

  async #deleteBatch(): Promise<void> {
    const { pairs = [], indexes = [] } = this.#batch ?? {};
    this.#batch = undefined;
    try {
      for (const pair of pairs) pair.unlink();
      this.#deps.queueDrops.sampleHost();
      // Closing the last descriptor would also delete a TAP, but would block this thread.
      await deleteLinks([...indexes, ...pairs.map(({ tap }) => tap.index)]);
      this.#deps.queueDrops.sampleHost(); // A successor may get the same names.
    } catch (error) {
      this.#deps.log.warn({ error: String(error) }, 'cannot delete the interfaces of endpoints');
    }
    for (const { tap, names } of pairs) {
      this.#deps.opener.discard(tap.fds);
      this.#deleting.delete(names.veth);
      await setImmediate(); // Each change of a large fd store takes milliseconds.
    }
  }

  /**
   * Removes the TAPs and links of ended endpoints, after all others are restored. An unused veth
   * stays, because its container may still be found; it goes with the container's namespace.
   */
  async sweep(): Promise<void> {
    const { opener, fastPath } = this.#deps;
    const linked = fastPath.programs?.linked() ?? [];
    if (linked.length === 0) return;
    const links = await listLinks();
    const taps = links.filter(
      ({ name }) => isHostTap(name) && opener.hasKept(keptNameOf(undefined, name)),
    );
    const unused = new Set(taps.flatMap(({ name }) => [name, hostEndOf(name)]));
    const used = new Set(links.filter(({ name }) => !unused.has(name)).map(({ index }) => index));
    for (const index of linked) if (!used.has(index)) fastPath.programs?.unlink(index);
    await deleteLinks(taps.map(({ index }) => index));
  }

  async differences(): Promise<readonly HostDifference[]> {
    const changed = this.#changed;
    if (changed.size === 0 && this.#faulty.size === 0) return [];
    this.#changed = new Set();
    for (const pair of this.#pairs.keys()) {
      const indexes = [undefined, pair.index, pair.tap.index];
      if (indexes.some((index) => changed.has(index))) this.#faulty.add(pair);
    }
    const all: HostDifference[] = [];
    for (const pair of [...this.#faulty]) {
      const found = await pair.differences();
      const events = this.#pairs.get(pair);
      if (found === undefined || found.length === 0) this.#faulty.delete(pair);
      else if (events !== undefined) all.push(...found);
      if (found === undefined && this.#pairs.delete(pair)) events?.onGone(pair.index);
    }
    return all;
  }

  async restore(): Promise<void> {
    const repairs = [...this.#faulty].map((pair) =>
      this.#serial.run(async () => {
        const events = this.#pairs.get(pair);
        if (events !== undefined) await pair.restore(() => events.onNewTap(pair.index));
      }),
    );
    await Promise.all(repairs);
  }

  /** Stops watching the interfaces, and waits for the deletions in progress. */
  async close(): Promise<void> {
    this.#unwatch?.();
    this.#unwatch = undefined;
    this.#pairs.clear();
    await this.#serial.idle;
  }
}
