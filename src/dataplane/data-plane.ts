import { release } from 'node:os';
import type { Random } from '../core/capabilities.ts';
import { invariant } from '../core/invariant.ts';
import type { Ip } from '../core/net/ip.ts';
import { Serial } from '../core/serial.ts';
import {
  CONNECTION_CAPACITY,
  HASH_KEY_BYTES,
} from '../routing-mesh/connections/connection-table.ts';
import { makeFlowEventMemory } from '../routing-mesh/connections/flow-event-ring.ts';
import { FRAGMENT_TABLE_BYTES } from '../routing-mesh/fragment-table.ts';
import { OPEN_FLOWS_BYTES } from '../routing-mesh/open-flows.ts';
import { type CaptureFilter, ringBytesFor } from './capture/capture-hooks.ts';
import type { RecorderPlace } from './capture/capture-memory.ts';
import { MergedCapture } from './capture/capture-merge.ts';
import { type CaptureRecords, CaptureRingReader, makeCaptureRing } from './capture/capture-ring.ts';
import type {
  DataPlaneCommand,
  DataPlaneStatus,
  DataPlaneWorkerData,
  PathEvent,
  SecureEvent,
} from './commands.ts';
import { ConnectionReader } from './connection-reader.ts';
import { Counters, makeCounterMemory } from './counters.ts';
import type { EntryTable } from './fast-path/bpf/entry-table.ts';
import type { EntryMaps } from './fast-path/entry-maps.ts';
import type { MembershipEvent } from './multicast/multicast-commands.ts';
import { reportOffloads } from './offload-report.ts';
import { PacketThread } from './packet-thread.ts';
import { makePeerCounterMemory, PeerCounters } from './peer-counters.ts';
import { SynHolder } from './syn-holder.ts';
import type { TableFiles, TableOptions, TablesIo } from './table-files.ts';

export interface DataPlaneOptions extends Omit<TableOptions, 'capacity' | 'hashKey'> {
  readonly io: TablesIo;
  /** This node's underlay address: the source and destination of its VXLAN traffic. */
  readonly vtepAddress: Ip;
  /** Sockets from `openSharedPort`, at least one per thread, in the VTEP's family. Takes ownership. */
  readonly sockets: readonly number[];
  /**
   * True to leave packets queued in the kernel until {@link DataPlane.serve}. Otherwise a restarted
   * agent would drop queued packets while its forwarding tables are incomplete. Default false.
   */
  readonly held?: boolean;
  /** MTU of the route to the other nodes, in bytes. Serves as the initial PMTU of every peer. */
  readonly linkMtuBytes: number;
  /** False to disable UDP segmentation offload (GSO). Default true. */
  readonly udpSegmentation?: boolean;
  /** Number of slots of the connection table, a multiple of 32. */
  readonly capacity?: number | undefined;
  /** Entries of the fast path, which must outlive the data plane. Absent without a fast path. */
  readonly entries?: EntryMaps | undefined;
  /** Called when the kernel refuses more entries. Further flows stay on the userspace path. */
  readonly onResizeFailure?: (error: unknown) => void;
  /** Rings of the recorder, which must outlive the data plane. Absent if the recorder is off. */
  readonly recorder?: RecorderPlace | undefined;
  /** Called when the TAP of a switch port has disappeared. */
  readonly onPortGone: (portId: number) => void;
  readonly onPath: (event: PathEvent) => void;
  readonly onSecureEvent: (event: SecureEvent) => void;
  /** Called when a packet thread rejects a command from {@link DataPlane.notify}. */
  readonly onNoticeRefused?: (message: string) => void;
  /** Called when a bug has killed a packet thread. The data plane is then unusable. */
  readonly onFailure: (error: Error) => void;
}

/** Startup parameters common to all packet threads. */
type SharedData = Omit<DataPlaneWorkerData, 'place' | 'sockets'>;

export interface RunningCapture {
  readonly ring: CaptureRecords;
  /** Stops the packet capture. Frames already in its ring buffer remain readable. */
  readonly stop: () => Promise<void>;
}

/** The control thread's handle for the packet threads, which have identical forwarding tables. */
export class DataPlane {
  /** Counters summed over all packet threads. */
  readonly counters: Counters;
  readonly peerCounters: PeerCounters;
  /** Entries of the fast path, for reading only. Undefined without a fast path. */
  readonly fastPathEntries: Pick<EntryTable, 'size' | 'capacity'> | undefined;
  readonly flows: ConnectionReader;
  /** Called with each event about the multicast groups of a switch port. */
  onMembership: (event: MembershipEvent) => void = () => {};
  /** Clients that wait for a backend. Only the first packet thread forwards released SYNs. */
  readonly waiting: SynHolder = new SynHolder((commands) => {
    void this.#updates.run(() => this.#threads[0]?.notify({ kind: 'notice', commands }));
  });
  readonly #files: TableFiles;
  readonly #options: DataPlaneOptions;
  readonly #threads: readonly PacketThread[];
  #nextCapture = 1;
  /** All packet threads must apply the updates in the same order. */
  readonly #updates = new Serial();
  /** True if {@link notify} has sent commands since the last {@link apply}. */
  #hasNotices = false;
  #started = false;
  #isServing: boolean;
  #closed = false;
  #hasFailed = false;

  private constructor(
    options: DataPlaneOptions,
    shared: SharedData,
    threads: readonly PacketThread[],
    files: TableFiles,
  ) {
    invariant(threads.length <= options.sockets.length, 'each packet thread has a socket');
    this.#options = options;
    this.#threads = threads;
    this.#files = files;
    this.#isServing = options.held !== true;
    this.counters = new Counters(shared.counters);
    this.peerCounters = new PeerCounters(shared.peerCounters);
    this.flows = new ConnectionReader(
      shared.flowEvents,
      { ...shared, memory: files.connections.memory },
      options.entries?.table,
      async () => threads[0]?.request({ kind: 'status' }),
      files.clock,
    );
    this.fastPathEntries = options.entries?.table;
  }

  /**
   * Starts the packet threads and waits until all are ready.
   *
   * @param threads - Threads created in advance. The data plane takes ownership.
   * @throws {Error} if the kernel refuses an operation that a thread needs; the error names the
   *   operation
   */
  static async start(
    random: Random,
    options: DataPlaneOptions,
    threads: readonly PacketThread[] = options.sockets.map(() => new PacketThread()),
  ): Promise<DataPlane> {
    const { vtepAddress, linkMtuBytes, held = false } = options;
    const { udpSegmentation = true, capacity = CONNECTION_CAPACITY } = options;
    const hashKey = random.bytes(HASH_KEY_BYTES);
    const files = options.io.openTables({ ...options, capacity, hashKey });
    const { connections, clients } = files;
    const shared: SharedData = {
      vtepAddress,
      held,
      linkMtuBytes,
      udpSegmentation,
      counters: makeCounterMemory(threads.length),
      peerCounters: makePeerCounterMemory(threads.length),
      hashKey,
      capacity,
      entries: options.entries?.place,
      tables: { connections: connections.place, clients: clients.place },
      tableClockOffsetMs: files.clock.offsetMs,
      recorder: options.recorder,
      flowEvents: makeFlowEventMemory(),
      fragments: new SharedArrayBuffer(FRAGMENT_TABLE_BYTES),
      openFlows: new SharedArrayBuffer(OPEN_FLOWS_BYTES),
    };
    const dataPlane = new DataPlane(options, shared, threads, files);
    try {
      await dataPlane.#begin(shared);
      return dataPlane;
    } catch (error) {
      await dataPlane.close();
      throw error;
    }
  }

  get threads(): number {
    return this.#threads.length;
  }

  /**
   * Updates the forwarding tables and resolves when all packet threads have applied the commands.
   * Each thread applies the commands together, between packets.
   *
   * Thread 0 applies them last, because it sends the PMTU probes and handshakes. A peer's reply may
   * reach any thread, so the other threads must be ready.
   *
   * @throws {Error} if a command refers to something that does not exist; earlier commands stay in
   *   effect
   */
  apply(commands: readonly DataPlaneCommand[]): Promise<void> {
    if (commands.length === 0 && !this.#hasNotices) return this.#updates.idle;
    this.#hasNotices = false;
    const applied = this.#updates.run(() => this.#applyToAll(commands));
    this.waiting.follow(commands);
    return applied;
  }

  /**
   * Updates the forwarding tables without waiting for the packet threads to respond, which saves
   * the control thread a wake-up. The commands are in effect when a later {@link apply} resolves.
   * That call may have an empty list of commands.
   */
  notify(commands: readonly DataPlaneCommand[]): void {
    this.#hasNotices = true;
    void this.#updates.run(() => {
      for (const thread of this.#threads) thread.notify({ kind: 'notice', commands });
    });
    this.waiting.follow(commands);
  }

  /** True once the packet threads have started forwarding traffic. */
  get isServing(): boolean {
    return this.#isServing;
  }

  /** Starts forwarding packets, if the data plane was started paused (`held`). */
  async serve(): Promise<void> {
    this.#isServing = true;
    await Promise.all(this.#threads.map((thread) => thread.request({ kind: 'serve' })));
  }

  /** Reads the table sizes and the offload status from the packet threads. */
  async status(): Promise<DataPlaneStatus> {
    const answers = await Promise.all(
      this.#threads.map((thread) => thread.request({ kind: 'status' })),
    );
    const threads = answers.filter((status) => status !== undefined);
    // One thread's sizes suffice: all have identical forwarding tables and share the connection table.
    const [first] = threads;
    if (first === undefined) throw new Error('The packet threads returned no status');
    const facts = threads.map(({ offloads }) => offloads);
    return { ...first, offloads: reportOffloads(facts, release()) };
  }

  /** @throws {Error} if `CAPTURES_MAX` other captures are running */
  async capture(filter: CaptureFilter): Promise<RunningCapture> {
    const id = this.#nextCapture++;
    const rings = this.#threads.map(() => makeCaptureRing(ringBytesFor(filter)));
    const clockOffsetMs = Date.now() - performance.now(); // All threads share the monotonic clock.
    await this.apply([{ kind: 'setCapture', id, filter: { ...filter, clockOffsetMs }, rings }]);
    const stop = async (): Promise<void> => {
      // A capture needs no stopping once the packet threads have exited.
      if (!this.#hasFailed && !this.#closed) await this.apply([{ kind: 'clearCapture', id }]);
    };
    return { ring: new MergedCapture(rings.map((ring) => new CaptureRingReader(ring))), stop };
  }

  /** Stops the packet threads and closes their sockets. Leaves the TAPs open. */
  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.flows.close();
    this.waiting.close();
    await this.#updates.idle;
    await Promise.all(this.#threads.map((thread) => thread.stop()));
    this.#closeSockets();
    this.#files.close();
  }

  /** Starts the first thread, which initializes the shared tables, and then the others. */
  async #begin(shared: SharedData): Promise<void> {
    const {
      sockets,
      onPortGone,
      onPath,
      onSecureEvent,
      onNoticeRefused = () => {},
    } = this.#options;
    const onFailure = (error: Error): void => {
      const isFirst = !this.#hasFailed;
      this.#hasFailed = true;
      if (this.#started && isFirst) this.#options.onFailure(error);
    };
    const onMembership = (event: MembershipEvent): void => this.onMembership(event);
    const onHold = this.waiting.receive.bind(this.waiting);
    const { entries, onResizeFailure = () => {} } = this.#options;
    const events = {
      onResizeEntries: () => void entries?.resize().catch(onResizeFailure),
      onHold,
      onMembership,
      onPortGone,
      onPath,
      onSecureEvent,
      onNoticeRefused,
      onFailure,
    };
    for (const [index, thread] of this.#threads.entries()) {
      const place = { index, count: this.#threads.length };
      const own = sockets.filter((_, at) => at % place.count === index);
      thread.start(events, { ...shared, place, sockets: own });
      if (index === 0) await thread.request({ kind: 'status' });
    }
    await this.status();
    this.#files.saveClock();
    this.#started = true;
  }

  async #applyToAll(commands: readonly DataPlaneCommand[]): Promise<void> {
    const [first, ...others] = this.#threads.map(
      (thread) => () => thread.request({ kind: 'apply', commands }),
    );
    const answers = await Promise.allSettled(others.map((apply) => apply()));
    await first?.();
    for (const answer of answers) if (answer.status === 'rejected') throw answer.reason;
  }

  #closeSockets(): void {
    for (const socket of this.#options.sockets) this.#options.io.closeSocket(socket);
  }
}
