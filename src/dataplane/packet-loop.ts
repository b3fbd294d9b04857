import type { Clock } from '../core/capabilities.ts';
import { errorText } from '../core/coded-error.ts';
import { type ChecksumKernel, loadChecksumKernel } from '../core/net/checksum.ts';
import { isIpv6 } from '../core/net/ip.ts';
import type { Arena } from '../io/linux/arena.ts';
import { DatagramQueue } from '../io/linux/datagram-queue.ts';
import { EAGAIN } from '../io/linux/ffi.ts';
import { VNET_HEADER_BYTES } from '../io/linux/tap.ts';
import { ClientTable } from '../routing-mesh/client-table.ts';
import { LAG_TICKS_MAX, SYN_RETRY_TICKS } from '../routing-mesh/connections/connection-status.ts';
import type { Sharing } from '../routing-mesh/connections/connection-table.ts';
import { FlowEventRing } from '../routing-mesh/connections/flow-event-ring.ts';
import { TableClock } from '../routing-mesh/connections/table-clock.ts';
import { toTicks } from '../routing-mesh/connections/ticks.ts';
import { Mesh } from '../routing-mesh/mesh.ts';
import { OpenFlows } from '../routing-mesh/open-flows.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import { CaptureHooks, CROSSING_PORT_IN } from './capture/capture-hooks.ts';
import { openRecorder } from './capture/capture-recorder.ts';
import type {
  DataPlaneCommand,
  DataPlaneEvent,
  DataPlaneRequest,
  DataPlaneWorkerData,
  ThreadPlace,
} from './commands.ts';
import { Counters, dropIndex, trafficIndex } from './counters.ts';
import type { Decision } from './decision.ts';
import { Egress } from './egress.ts';
import { ThreadFastPath } from './fast-path/thread-fast-path.ts';
import { makeFrameOutlet } from './frame-outlet.ts';
import { Ingress } from './ingress.ts';
import { isMulticastCommand } from './multicast/multicast-commands.ts';
import { Offload, readOffload, writePlain } from './offload.ts';
import type { PacketIo } from './packet-io.ts';
import { PathProbes } from './path-probes.ts';
import { PeerCounters } from './peer-counters.ts';
import { Peers } from './peers.ts';
import type { Port } from './port.ts';
import { PortWriter } from './port-writer.ts';
import { QueueLag } from './queue-lag.ts';
import { REST_MS, RestingPorts } from './resting-ports.ts';
import { type KeptSegment, SEARCH_CHECK_MS, SearchData } from './search-data.ts';
import { aeadProviders, chooseAead } from './secure/choose.ts';
import { isSecureCommand, SecureControl } from './secure/secure-control.ts';
import { SecureSessions } from './secure/secure-sessions.ts';
import { ANSWER_BYTES_MAX, Switch } from './switch.ts';
import { type PortListener, Tables } from './tables.ts';
import { ThreadMulticast } from './thread-multicast.ts';
import { RETRY_QUEUE_BYTES, ThreadRetries } from './thread-retries.ts';
import { ThreadTracking } from './thread-tracking.ts';

/** Maximum size of a frame: an Ethernet header with a VLAN tag, and 64 KiB of IP. */
const FRAME_BYTES_MAX = 18 + 65_535;
/** Maximum size of a TAP read. */
const READ_BYTES = VNET_HEADER_BYTES + FRAME_BYTES_MAX;
/** Size at which the underlay's send queue is flushed. A single superframe can reach it. */
const WAITING_BYTES = 32 * 1024;
/** Room for encapsulation or for the headers of a fast path miss, plus 2 bytes to align IP. */
const HEADROOM_BYTES = 34;
/** Alignment of consecutive frames in the read buffer, in bytes. */
const FRAME_ALIGNMENT = 64;
/** Timeout of `epoll_wait`, and interval between sweeps for expired flows. */
const IDLE_MS = 1_000;
/** Timeout of `epoll_wait` after new connections, whose next segments only the programs see. */
const NEWS_MS = 50;
/**
 * Maximum epoll events per second at which the thread collects the garbage of its commands. The
 * pause then delays only a few packets. A busier thread leaves that to V8, which takes an hour or more.
 */
const IDLE_EVENTS_MAX = 200;
/**
 * Time at real-time priority that a completed handshake and a segment of an open connection earn:
 * more than a small one costs. A flood earns nothing, because its sender waits for no replies.
 */
const HANDSHAKE_US = 200;
const SEGMENT_US = 25;
/** Interval between retries of a refused `UDP_SEGMENT`. Routes and devices can change. */
const SEGMENT_RETRY_MS = 600_000;
/** Maximum consecutive reads from one file descriptor before the loop serves the others. */
const BURST_MAX = 64;
/** Maximum bytes read from one TAP per turn, so that superframes cannot starve other sources. */
const BURST_BYTES_MAX = 256 * 1024;

/** Monotonic clock and wall clock of a packet thread. */
const CLOCK: Clock = { nowMs: () => performance.now(), epochMs: () => Date.now() };

const TOKEN_WAKE_UP = 0;
const TOKEN_UNDERLAY = 1;
const TOKEN_MISSES = 2;
/** Base of the epoll tokens of switch ports. A port's token is this value plus its ID. */
const TOKEN_PORTS = 3;

const FRAMES_IN = trafficIndex('port-frames-in');
const BYTES_IN = trafficIndex('port-bytes-in');
const WAKEUPS = trafficIndex('wakeups');
const EVICTED = trafficIndex('flows-evicted');
const UNTRACKED = trafficIndex('untracked-packets');
const RUNT = dropIndex('runt');
const QUERY_LIMITED = dropIndex('query-limited');
const SYN_LIMITED = dropIndex('syn-limited');
const TOO_BIG = dropIndex('too-big');
const SEND_FAILED = dropIndex('send-failed');

/**
 * Main loop of a packet thread. Blocks in `epoll_wait`, reads its TAP queues and underlay socket,
 * and forwards the frames.
 * The loop never returns to Node's event loop. It fetches messages when the control thread wakes
 * it. Each thread has its own forwarding tables, but all threads share the connection table.
 */
export class PacketLoop {
  readonly #place: ThreadPlace;
  readonly #clock: TableClock;
  readonly #io: PacketIo;
  readonly #arena: Arena;
  readonly #epoll: PacketIo['epoll'];
  readonly #counters: Counters;
  readonly #receiver: PacketIo['receiver'];
  readonly #egress: Egress;
  readonly #ingress: Ingress;
  readonly #probes: PathProbes;
  readonly #ports: PortWriter;
  readonly #hooks: CaptureHooks;
  readonly #switch: Switch;
  readonly #mesh: Mesh;
  readonly #tables: Tables;
  readonly #peers: Peers;
  readonly #secure: SecureSessions;
  readonly #secureControl: SecureControl;
  /** This thread's part of the fast path. Undefined without a fast path. */
  readonly #fastPath: ThreadFastPath | undefined;
  readonly #tracking: ThreadTracking;
  readonly #multicast: ThreadMulticast;
  readonly #retries: ThreadRetries;
  readonly #searchData: SearchData;
  readonly #resting: RestingPorts;
  readonly #offload = new Offload();
  readonly #lag = new QueueLag(1.5 * IDLE_MS);
  #hasStandby = false;
  /** Time at which the previous agent has last served packets. */
  readonly #servedBefore: number;
  /** Start of the buffer for TAP reads, and its next position. Earlier frames wait to be sent. */
  readonly #frames: number;
  #frame: number;
  readonly #scratch: number;
  #underlayBurst = 1;
  #nextSweepMs = 0;
  #nextSegmentRetryMs = 0;
  /** Number of epoll events since the packet loop's last periodic cleanup. */
  #events = 0;
  /** True if the current burst has met a limit of its sender. */
  #isLimited = false;
  #running = true;
  #isServing = false;

  constructor(data: DataPlaneWorkerData, io: PacketIo) {
    const { arena, calls, sockets } = io;
    const { place } = data;
    this.#place = place;
    this.#clock = new TableClock(CLOCK, data.tableClockOffsetMs);
    this.#io = io;
    this.#arena = arena;
    this.#counters = new Counters(data.counters, place.index);
    const checksum = loadChecksumKernel(arena.memory);
    this.#receiver = io.receiver;
    this.#hooks = new CaptureHooks(arena, CLOCK, openRecorder(arena.view, data.recorder));
    this.#peers = new Peers(data.linkMtuBytes, new PeerCounters(data.peerCounters, place.index));
    const peers = this.#peers;
    const secure = this.#makeSessions(peers);
    this.#secure = secure;
    this.#egress = this.#makeEgress(data, checksum);
    this.#frames = arena.allocate(WAITING_BYTES + READ_BYTES + FRAME_ALIGNMENT) + HEADROOM_BYTES;
    this.#frame = this.#frames;
    this.#scratch = arena.allocate(ANSWER_BYTES_MAX + 64) + HEADROOM_BYTES;
    this.#mesh = makeMesh(data, io);
    this.#servedBefore = this.#mesh.table.served;
    this.#probes = new PathProbes({
      arena,
      peers,
      calls,
      sockets,
      address: data.vtepAddress,
      post: (event) => this.#post(event),
    });
    const mesh = this.#mesh;
    this.#switch = new Switch({ view: arena.view, mesh, peers, scratch: this.#scratch });
    this.#ports = new PortWriter({
      arena,
      calls,
      checksum,
      counters: this.#counters,
      hooks: this.#hooks,
    });
    this.#ingress = new Ingress({
      arena,
      checksum,
      counters: this.#counters,
      receiver: this.#receiver,
      vswitch: this.#switch,
      ports: this.#ports,
      egress: this.#egress,
      hooks: this.#hooks,
      peers,
      probes: this.#probes,
      secure,
    });
    this.#epoll = io.epoll;
    this.#epoll.add(io.control.wakeFd, TOKEN_WAKE_UP);
    this.#resting = new RestingPorts(this.#epoll, (port) => this.#watch(port));
    this.#tables = new Tables({
      vswitch: this.#switch,
      mesh,
      peers,
      secure,
      listener: this.#portListener(),
      probes: this.#probes,
      hooks: this.#hooks,
      place,
      underlay: { segmentation: data.udpSegmentation, gro: this.#receiver.hasGro },
    });
    this.#secureControl = this.#makeSecureControl(data);
    this.#retries = this.#makeRetries();
    this.#tracking = this.#makeTracking(data);
    this.#multicast = this.#makeMulticast();
    this.#searchData = this.#makeSearchData();
    this.#fastPath = this.#makeFastPath(data);
    this.#wire();
    if (!data.held) this.#startServing();
  }

  /**
   * Connects the parts that call a part which is made after them. All other links are arguments of
   * constructors, and no constructor changes the links of another part.
   */
  #wire(): void {
    this.#switch.hook = this.#tracking.hook;
    this.#switch.retries = this.#retries;
    this.#switch.multicast = this.#multicast;
    this.#mesh.tracker.writer.fastPath = this.#fastPath?.entries;
    this.#ingress.fastPath = this.#fastPath?.flows;
    this.#probes.fastPath = this.#fastPath;
  }

  #makeEgress(data: DataPlaneWorkerData, checksum: ChecksumKernel): Egress {
    const { arena, calls, sockets } = this.#io;
    return new Egress({
      arena,
      checksum,
      counters: this.#counters,
      hooks: this.#hooks,
      vtepAddress: data.vtepAddress,
      secure: this.#secure,
      threads: data.place.count,
      onTooBig: (destination) => this.#probes.refused(destination, this.#clock.nowMs()),
      sending: { segmentation: data.udpSegmentation, calls, sockets },
    });
  }

  #makeSecureControl({ vtepAddress, place }: DataPlaneWorkerData): SecureControl {
    const arena = this.#arena;
    const queue = new DatagramQueue(arena, this.#receiver.fd, isIpv6(vtepAddress), {
      calls: this.#io.calls,
      onFailure: (_to, datagrams) => this.#counters.dropMany(SEND_FAILED, datagrams),
    });
    return new SecureControl({
      arena,
      peers: this.#peers,
      sessions: this.#secure,
      egress: this.#egress,
      queue,
      boundQueue: this.#probes.queue,
      place,
    });
  }

  #makeTracking({ place }: DataPlaneWorkerData): ThreadTracking {
    const { view } = this.#arena;
    const deps = {
      view,
      vswitch: this.#switch,
      mesh: this.#mesh,
      scratch: this.#scratch,
      outlet: makeFrameOutlet(view, this.#ports, this.#egress),
      judge: this.#tables.rules,
      retries: this.#retries,
    };
    return new ThreadTracking(deps, place.index === 0);
  }

  #makeMulticast(): ThreadMulticast {
    const { view } = this.#arena;
    return new ThreadMulticast(
      {
        view,
        vswitch: this.#switch,
        scratch: this.#scratch,
        outlet: makeFrameOutlet(view, this.#ports, this.#egress),
        post: (event) => this.#post(event),
        counters: this.#counters,
        hooks: this.#hooks,
        judge: this.#tables.rules,
        peers: this.#peers,
        ports: this.#ports,
        egress: this.#egress,
        allPorts: () => this.#tables.ports(),
      },
      this.#place.index === 0,
    );
  }

  #makeRetries(): ThreadRetries {
    return new ThreadRetries({
      view: this.#arena.view,
      queue: this.#arena.allocate(RETRY_QUEUE_BYTES),
      vswitch: this.#switch,
      counters: this.#counters,
      post: (event) => this.#post({ kind: 'hold', event }),
    });
  }

  #makeSearchData(): SearchData {
    return new SearchData({ view: this.#arena.view, mesh: this.#mesh, vswitch: this.#switch });
  }

  #makeFastPath({ entries, place }: DataPlaneWorkerData): ThreadFastPath | undefined {
    if (entries === undefined) return undefined;
    return new ThreadFastPath(
      {
        arena: this.#arena,
        counters: this.#counters,
        vswitch: this.#switch,
        mesh: this.#mesh,
        onResize: () => this.#post({ kind: 'resizeEntries' }),
        ports: this.#ports,
        peers: this.#peers,
        hooks: this.#hooks,
        probes: this.#probes,
        ingress: this.#ingress,
        encryptedVnis: this.#secure.encryptedVnis,
        epoll: this.#epoll,
      },
      { place, entries, token: TOKEN_MISSES },
    );
  }

  #portListener(): PortListener {
    return {
      added: (port) => {
        this.#multicast.portAdded(port, this.#clock.nowMs());
        if (this.#isServing) this.#watch(port);
      },
      removed: (port) => {
        this.#multicast.snooping.remove(port);
        this.#resting.forget(port);
        for (const fd of port.reads) this.#epoll.remove(fd);
      },
    };
  }

  #makeSessions(peers: Peers): SecureSessions {
    const arena = this.#arena;
    return new SecureSessions({
      arena,
      aead: chooseAead(aeadProviders(arena), arena),
      lane: this.#place.index,
      counters: this.#counters,
      peers,
      post: (event) => this.#post(event),
      nowMs: () => performance.now(),
    });
  }

  /** Forwards packets until a `stop` request arrives. */
  run(): void {
    while (this.#running) this.turn();
    this.close();
  }

  /** False after a `stop` request. */
  get isRunning(): boolean {
    return this.#running;
  }

  /** Waits for at most {@link timeoutMs}, and serves all sources that are ready. */
  turn(): void {
    const ready = this.#epoll.wait(this.timeoutMs);
    const nowMs = this.#clock.nowMs();
    this.#setLag(this.#lag.turn(toTicks(nowMs), ready > 0));
    this.#counters.add(WAKEUPS, 1);
    this.#events += ready;
    for (let index = 0; index < ready; index += 1) this.#serve(this.#epoll.token(index), nowMs);
    this.#fastPath?.collectNews(nowMs); // No waiting SYN should pay for earlier connections.
    if (!this.#searchData.isEmpty) this.#searchData.release(nowMs, this.#resend);
    if (!this.#resting.isEmpty) this.#resting.wake(nowMs);
    if (nowMs >= this.#nextSweepMs) this.#sweep(nowMs);
    this.#io.priority.pace(nowMs | 0, this.#earnedUs());
  }

  close(): void {
    this.#probes.close();
    this.#egress.close();
    this.#secure.close();
    this.#io.close();
  }

  get timeoutMs(): number {
    if (this.#lag.isChecking) return 0;
    if (!this.#resting.isEmpty) return REST_MS;
    if (!this.#searchData.isEmpty) return SEARCH_CHECK_MS;
    return this.#fastPath?.expectsNews === true ? NEWS_MS : IDLE_MS;
  }

  #earnedUs(): number {
    const { segments, writer } = this.#mesh.tracker;
    return (Math.imul(writer.handshakes, HANDSHAKE_US) + Math.imul(segments, SEGMENT_US)) | 0;
  }

  #setLag(lagTicks: number): void {
    this.#mesh.tracker.synRetryTicks = SYN_RETRY_TICKS + lagTicks;
    this.#switch.dropsSyns = lagTicks > LAG_TICKS_MAX;
    this.#switch.dropsHostSyns = this.#hasStandby && this.#lag.followsPause;
  }

  #startServing(): void {
    if (this.#isServing) return;
    this.#isServing = true;
    const now = toTicks(this.#clock.nowMs());
    this.#lag.begin(this.#servedBefore || now, now);
    this.#fastPath?.serve(this.#clock.nowMs());
    this.#tracking.serve(this.#clock.nowMs());
    this.#multicast.snooping.serve(this.#clock.nowMs());
    for (const fd of this.#receiver.fds) this.#epoll.add(fd, TOKEN_UNDERLAY);
    for (const port of this.#tables.ports()) this.#watch(port);
  }

  #watch({ id, reads }: Port): void {
    for (const fd of reads) this.#epoll.add(fd, id + TOKEN_PORTS);
  }

  #serve(token: number, nowMs: number): void {
    if (token === TOKEN_UNDERLAY) this.#serveUnderlay(nowMs);
    else if (token === TOKEN_WAKE_UP) this.#serveControl();
    else if (token === TOKEN_MISSES) this.#fastPath?.receive(this.#frames, FRAME_BYTES_MAX, nowMs);
    else {
      const port = this.#tables.port(token - TOKEN_PORTS);
      if (port !== undefined) this.#servePort(port, nowMs);
    }
    if (!this.#retries.isEmpty) this.#repeatRefused(nowMs);
  }

  /** Forwards refused and unanswered segments, as if their clients had repeated them. */
  #repeatRefused(nowMs: number): void {
    while (!this.#retries.isEmpty) {
      const port = this.#tables.port(this.#retries.nextPortId);
      const length = this.#retries.take(this.#frame);
      writePlain(this.#arena.view, this.#frame - VNET_HEADER_BYTES);
      if (port !== undefined) this.#forward(port, length, nowMs);
    }
    this.#flush();
  }

  readonly #resend = ({ portId, bytes }: KeptSegment): void => {
    const port = this.#tables.port(portId);
    if (port === undefined) return;
    this.#arena.bytes.set(bytes, this.#frame - VNET_HEADER_BYTES);
    this.#forward(port, bytes.length - VNET_HEADER_BYTES, this.#clock.nowMs());
    this.#flush();
  };

  #serveUnderlay(nowMs: number): void {
    // Process all datagrams that were already read, because epoll will not report them again.
    for (let turn = 0; turn < this.#underlayBurst || this.#receiver.hasMore; turn += 1) {
      if (this.#ingress.receive(nowMs)) continue;
      this.#underlayBurst = Math.max(1, this.#underlayBurst >> 1);
      return;
    }
    this.#underlayBurst = Math.min(BURST_MAX >> 3, this.#underlayBurst * 2);
  }

  #servePort(port: Port, nowMs: number): void {
    let most = 0;
    this.#isLimited = false;
    for (let at = 0; at < port.reads.length; at += 1) {
      most = Math.max(most, this.#serveQueue(port, port.reads[at] ?? -1, nowMs));
    }
    this.#flush();
    if (most < port.burst) port.burst = Math.max(1, port.burst >> 1);
    else port.burst = Math.min(BURST_MAX, port.burst * 2);
    // All outside clients share the queues of the host interface.
    const isFlood = this.#isLimited && most === BURST_MAX && port.scope !== HOST_SCOPE;
    if (isFlood) this.#resting.add(port, nowMs);
  }

  /** Forwards a burst from one queue of a port, and returns the number of frames. */
  #serveQueue(port: Port, fd: number, nowMs: number): number {
    const { calls } = this.#io;
    let bytes = 0;
    let turn = 0;
    while (turn < port.burst && bytes <= BURST_BYTES_MAX) {
      const read = calls.read(fd, this.#arena.base + this.#frame - VNET_HEADER_BYTES, READ_BYTES);
      if (read < 0) {
        if (calls.errno() !== EAGAIN) this.#portGone(port, fd);
        break;
      }
      this.#forward(port, read - VNET_HEADER_BYTES, nowMs);
      bytes += read;
      turn += 1;
    }
    return turn;
  }

  /** Sends all queued frames and frees the TAP read buffer for reuse. */
  #flush(): void {
    this.#egress.flush();
    this.#frame = this.#frames;
  }

  /** Keeps the frame just read from being overwritten until the send queue is flushed. */
  #keepFrame(length: number): void {
    const used = HEADROOM_BYTES + length + FRAME_ALIGNMENT - 1;
    this.#frame += used - (used % FRAME_ALIGNMENT);
    if (this.#frame - this.#frames > WAITING_BYTES) this.#flush();
  }

  #forward(port: Port, length: number, nowMs: number): void {
    const { view } = this.#arena;
    const frame = this.#frame;
    this.#counters.add(FRAMES_IN, 1);
    if (length <= 0) {
      this.#counters.drop(RUNT);
      return;
    }
    this.#counters.add(BYTES_IN, length);
    this.#hooks.arrived(CROSSING_PORT_IN, port.scope, frame, length, nowMs);
    if (this.#hooks.active) {
      this.#hooks.frame(CROSSING_PORT_IN, port.scope, port.id, frame, length);
    }
    const offload = this.#offload;
    readOffload(view, frame - VNET_HEADER_BYTES, offload);
    const flows = port.ifindex === 0 ? undefined : this.#fastPath?.flows;
    flows?.arriving(frame);
    const decision = this.#switch.fromPort(port, frame, length, offload.needsChecksum, nowMs);
    this.#hooks.decided(decision);
    this.#searchData.observe(port, nowMs);
    flows?.fromPort(port);
    switch (decision.action) {
      case 'port':
        if (decision.port !== undefined) {
          this.#ports.forward(decision.port, this.#switch.packet, offload);
        }
        return;
      case 'vtep': {
        if (decision.peer === undefined) return;
        const { packet } = this.#switch;
        const mtuBytes = this.#egress.send(packet, offload, decision.vni, decision.peer);
        if (mtuBytes === 0) this.#keepFrame(length);
        else {
          this.#hooks.dropped(TOO_BIG, this.#switch.tooBig(port, mtuBytes, nowMs));
          this.#answer(port, decision);
        }
        return;
      }
      case 'group': {
        const mtuBytes = this.#multicast.replicate(offload, nowMs);
        if (mtuBytes === 0) return;
        this.#hooks.dropped(TOO_BIG, this.#switch.tooBig(port, mtuBytes, nowMs));
        this.#answer(port, decision);
        return;
      }
      case 'back':
        this.#answer(port, decision);
        return;
      case 'drop':
        this.#counters.drop(decision.drop);
        this.#isLimited ||= decision.drop === QUERY_LIMITED || decision.drop === SYN_LIMITED;
        if (this.#switch.refuseDatagram(port, nowMs)) this.#answer(port, decision);
        return;
    }
  }

  /** Writes a generated reply to the sender's port. Counts a drop if there is no reply. */
  #answer(port: Port, decision: Decision): void {
    if (decision.action !== 'back') {
      this.#counters.drop(decision.drop);
      return;
    }
    this.#ports.countAnswer(decision.answer);
    writePlain(this.#arena.view, decision.answerStart - VNET_HEADER_BYTES);
    this.#ports.write(port, decision.answerStart, decision.answerBytes);
  }

  /** Stops polling a port whose TAP has disappeared. Further reads would fail in a busy loop. */
  #portGone(port: Port, fd: number): void {
    const wasWatched = this.#epoll.remove(fd);
    // Every thread that reads the TAP gets an error, but only one reports it.
    const isReporter = port.id % this.#place.count === this.#place.index;
    if (isReporter && wasWatched && fd === port.fd) this.#post({ kind: 'portGone', id: port.id });
  }

  #serveControl(): void {
    const { control } = this.#io;
    control.clearWakeUp();
    for (;;) {
      const message = control.receive();
      if (message === undefined) return;
      if (message.kind === 'notice') this.#asBatch(() => this.#applyEach(message.commands));
      else this.#handle(message);
    }
  }

  /** Runs `apply`, and then updates the flows and the fast path's entries once for all changes. */
  #asBatch(apply: () => void): void {
    const { changes } = this.#tables;
    try {
      this.#mesh.together(apply);
    } finally {
      this.#fastPath?.follow(changes, this.#clock.nowMs());
      this.#tracking.follow(changes, this.#clock.nowMs());
      changes.clear();
    }
  }

  #applyEach(commands: readonly DataPlaneCommand[]): void {
    for (const command of commands) {
      try {
        this.#apply([command]);
      } catch (error) {
        this.#post({ kind: 'noticeRefused', message: String(error) });
      }
    }
  }

  #handle(request: DataPlaneRequest): void {
    const { sequence } = request;
    switch (request.kind) {
      case 'stop':
        this.#running = false;
        this.#post({ kind: 'done', sequence });
        return;
      case 'serve':
        this.#startServing();
        this.#post({ kind: 'done', sequence });
        return;
      case 'status':
        this.#fastPath?.collect(this.#clock.nowMs()); // Callers read the counters next.
        this.#post({ kind: 'done', sequence, status: this.#tables.status() });
        return;
      case 'apply':
        try {
          this.#asBatch(() => this.#apply(request.commands));
          this.#post({ kind: 'done', sequence });
        } catch (error) {
          const message = errorText(error);
          this.#post({ kind: 'refused', sequence, message });
        }
        return;
    }
  }

  #apply(commands: readonly DataPlaneCommand[]): void {
    for (const command of commands) {
      if (isSecureCommand(command)) this.#secureControl.apply(command);
      else if (command.kind === 'setMissTap') this.#fastPath?.setTap(command.tap);
      else if (command.kind === 'inject' || command.kind === 'deliver') this.#inject(command);
      else if (command.kind === 'setStandby') this.#hasStandby = command.exists;
      else if (command.kind === 'endHostFlows')
        this.#tracking.endHostFlows(command.flows, this.#clock.nowMs());
      else if (isMulticastCommand(command)) this.#multicast.apply(command, this.#clock.nowMs());
      else this.#tables.apply(command);
    }
  }

  #inject(command: Extract<DataPlaneCommand, { kind: 'inject' | 'deliver' }>): void {
    const { portId, frame } = command;
    const port = this.#tables.port(portId);
    if (port === undefined || this.#place.index !== 0) return;
    const { view } = this.#arena;
    writePlain(view, this.#frame - VNET_HEADER_BYTES);
    new Uint8Array(view.buffer).set(frame, this.#frame);
    if (command.kind === 'deliver') {
      this.#ports.write(port, this.#frame, frame.length);
      return;
    }
    this.#mesh.path.release = command.release ?? 'none';
    this.#forward(port, frame.length, this.#clock.nowMs());
    this.#mesh.path.release = 'none';
    this.#flush();
  }

  #sweep(nowMs: number): void {
    this.#nextSweepMs = nowMs + IDLE_MS;
    this.#fastPath?.sweep(nowMs); // Refresh the flows of the fast path before they can expire.
    if (this.#isServing) this.#mesh.table.served = toTicks(nowMs);
    this.#tracking.sweep(nowMs);
    if (!this.#retries.isEmpty) this.#repeatRefused(nowMs);
    this.#multicast.snooping.sweep(nowMs);
    this.#counters.set(UNTRACKED, this.#mesh.tracker.untracked);
    this.#counters.set(EVICTED, this.#mesh.tracker.writer.evictions);
    this.#secure.sweep();
    if (nowMs >= this.#nextSegmentRetryMs) {
      this.#nextSegmentRetryMs = nowMs + SEGMENT_RETRY_MS;
      this.#peers.retrySegmentation();
    }
    if (this.#events <= IDLE_EVENTS_MAX) this.#io.idle();
    this.#events = 0;
  }

  #post(event: DataPlaneEvent): void {
    this.#io.control.post(event);
  }
}

function makeMesh(data: DataPlaneWorkerData, io: PacketIo): Mesh {
  const { tables, hashKey, place, fragments, openFlows } = data;
  const clients = io.tableAt(tables.clients);
  return new Mesh({
    ...io.tableAt(tables.connections),
    capacity: data.capacity,
    hashKey,
    sharing: sharingOf(place),
    events: new FlowEventRing(data.flowEvents),
    nowUs: io.nowUs,
    fragments,
    openFlows: new OpenFlows(openFlows),
    clients: new ClientTable(clients.memory, hashKey, () =>
      clients.reserve(0, tables.clients.bytes),
    ),
  });
}

/** Returns a thread's role in sharing the connection table. The first thread initializes the table. */
function sharingOf({ index, count }: ThreadPlace): Sharing {
  if (count === 1) return 'alone';
  return index === 0 ? 'first' : 'further';
}
