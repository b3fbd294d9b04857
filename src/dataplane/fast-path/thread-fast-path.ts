import { PROTO_TCP, PROTO_UDP } from '../../core/net/packet.ts';
import type { Destination } from '../../io/linux/datagram-queue.ts';
import type { Epoll } from '../../io/linux/epoll.ts';
import { EAGAIN, errno, writeAt } from '../../io/linux/ffi.ts';
import { VNET_HEADER_BYTES } from '../../io/linux/tap.ts';
import type { Mesh } from '../../routing-mesh/mesh.ts';
import type { MissTap, ThreadPlace } from '../commands.ts';
import { type QueueShare, shareOfPort } from '../port.ts';
import { probeEntry, steerProbe } from './bpf/probe-frame.ts';
import type { TableChanges } from './bpf/table-changes.ts';
import { type EntryPlace, joinEntries } from './entry-maps.ts';
import { FastPathEntries } from './fast-path-entries.ts';
import { FastPathFlows } from './fast-path-flows.ts';
import { FastPathMisses, type FastPathMissesDeps } from './fast-path-misses.ts';
import { isOffloadProbe } from './offload-probe.ts';

/** Maximum consecutive reads of misses before the packet loop serves other descriptors. */
const MISSES_PER_TURN = 64;

export interface ThreadFastPathDeps extends Omit<FastPathMissesDeps, 'flows'> {
  readonly mesh: Mesh;
  readonly onResize: () => void;
  readonly epoll: Pick<Epoll, 'add' | 'remove'>;
}

export interface ThreadFastPathOptions {
  readonly place: ThreadPlace;
  readonly entries: EntryPlace;
  /** Epoll token of the TAP of the misses. */
  readonly token: number;
}

/** A packet thread's part of the fast path: the entries, and the TAP of the fast path port. */
export class ThreadFastPath {
  /** Observer of the switch, which adds the entries. */
  readonly flows: FastPathFlows;
  readonly entries: FastPathEntries;
  readonly #deps: ThreadFastPathDeps;
  readonly #options: ThreadFastPathOptions;
  readonly #misses: FastPathMisses;
  readonly #udpProbe = probeEntry(PROTO_UDP);
  readonly #tcpProbe = probeEntry(PROTO_TCP);
  /** This thread's queues of the TAP of the misses. */
  #tap: (QueueShare & { readonly ifindex: number }) | undefined;
  #isServing = false;
  /** Numbers of handshakes at the last sweep, and at the one before. */
  #sweptHandshakes = 0;
  #earlierHandshakes = 0;

  constructor(deps: ThreadFastPathDeps, options: ThreadFastPathOptions) {
    this.#deps = deps;
    this.#options = options;
    const table = joinEntries(options.entries);
    const entries = new FastPathEntries({ ...deps, table, writer: deps.mesh.tracker.writer });
    this.entries = entries;
    this.flows = new FastPathFlows({ ...deps, view: deps.arena.view, entries });
    this.#misses = new FastPathMisses({ ...deps, flows: this.flows });
  }

  /**
   * Takes over from the previous agent, whose entries have forwarded packets until now. This
   * agent's tables may differ, so it removes those entries. Active flows get new ones.
   */
  serve(nowMs: number): void {
    this.#isServing = true;
    this.entries.removeOutdated(nowMs);
    this.#watchTap();
  }

  /** Removes the entries that changes of the forwarding tables affect. */
  follow(changes: TableChanges, nowMs: number): void {
    if (this.#isServing && !changes.isEmpty) this.entries.removeOutdated(nowMs, changes);
  }

  /** True if the programs have lately got handshakes to follow, whose news should not wait. */
  get expectsNews(): boolean {
    return this.flows.handshakes !== this.#earlierHandshakes;
  }

  /** Passes the programs' notes on to the connections. */
  collectNews(nowMs: number): void {
    this.entries.collectNews(nowMs);
  }

  /** Passes the entries' traffic on to the counters and the connections. */
  collect(nowMs: number): void {
    if (this.#options.place.index === 0) this.entries.sweep(nowMs);
  }

  /** Does the periodic work. Call once per second. */
  sweep(nowMs: number): void {
    this.#earlierHandshakes = this.#sweptHandshakes;
    this.#sweptHandshakes = this.flows.handshakes;
    this.collect(nowMs);
  }

  setTap(tap: MissTap | undefined): void {
    for (const fd of this.#tap?.reads ?? []) this.#deps.epoll.remove(fd);
    this.#tap = tap && { ...shareOfPort(0, tap.fds, this.#options.place), ifindex: tap.ifindex };
    this.#watchTap();
  }

  /**
   * Forwards the waiting misses.
   *
   * @param frame - Arena offset of a buffer for one frame, behind `MISS_HEADROOM_BYTES`.
   */
  receive(frame: number, room: number, nowMs: number): void {
    for (let at = 0; this.#tap !== undefined && at < this.#tap.reads.length; at += 1) {
      this.#receiveFrom(this.#tap.reads[at] ?? -1, frame, room, nowMs);
    }
  }

  #receiveFrom(fd: number, frame: number, room: number, nowMs: number): void {
    for (let turn = 0; turn < MISSES_PER_TURN; turn += 1) {
      if (this.#misses.receive(fd, frame, room, nowMs)) continue;
      // Stop polling a deleted TAP. The host reconciler creates a new one.
      if (errno() !== EAGAIN) this.setTap(undefined);
      return;
    }
  }

  /**
   * Sends a probe frame to a VTEP through the program that sends the tasks' packets.
   *
   * @param frame - Arena offset of the frame, behind its virtio-net header.
   */
  sendProbe(to: Destination, sourcePort: number, frame: number, bytes: number): void {
    const { arena } = this.#deps;
    const tap = this.#tap;
    if (tap === undefined) return;
    const entry = isOffloadProbe(arena.view, frame, bytes) ? this.#tcpProbe : this.#udpProbe;
    entry.from.ifindex = tap.ifindex;
    entry.to.vtep.copy(to.words);
    entry.vtepPort = to.port;
    steerProbe(arena.view, frame, entry, sourcePort);
    const start = frame - VNET_HEADER_BYTES;
    // The kernel runs the program within the write.
    this.entries.withEntry(entry, () => {
      writeAt(tap.fd, arena.base + start, VNET_HEADER_BYTES + bytes);
    });
  }

  #watchTap(): void {
    if (!this.#isServing) return;
    for (const fd of this.#tap?.reads ?? []) this.#deps.epoll.add(fd, this.#options.token);
  }
}
