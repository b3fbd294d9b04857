// Runs the real packet loop on a simulated kernel, without the fast path.

import { formatIpv4, type Ipv4 } from '../../src/core/net/address.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { parseIp } from '../../src/core/net/ip.ts';
import type {
  DataPlaneEvent,
  DataPlaneNotice,
  DataPlaneRequest,
  DataPlaneWorkerData,
} from '../../src/dataplane/commands.ts';
import { ARENA_BYTES, type PacketCalls, type PacketIo } from '../../src/dataplane/packet-io.ts';
import { PacketLoop } from '../../src/dataplane/packet-loop.ts';
import { PacketThread } from '../../src/dataplane/packet-thread.ts';
import type { TableFiles } from '../../src/dataplane/table-files.ts';
import type { ThreadLink } from '../../src/dataplane/worker-link.ts';
import { Arena, IOVEC_BYTES } from '../../src/io/linux/arena.ts';
import { EAGAIN } from '../../src/io/linux/ffi.ts';
import { MSG_IOV, MSG_IOV_COUNT } from '../../src/io/linux/kernel-constants.ts';
import { MMSGHDR_BYTES } from '../../src/io/linux/udp-socket.ts';
import { SYSTEM_CLOCK } from '../../src/io/system.ts';
import type { FastPath } from '../../src/node/underlay/fast-path.ts';
import type { QueueDrops } from '../../src/node/underlay/queue-drops.ts';
import type { DataPlaneIo } from '../../src/node/underlay/underlay.ts';
import { CLIENT_TABLE_BYTES } from '../../src/routing-mesh/client-table.ts';
import { connectionTableBytes } from '../../src/routing-mesh/connections/connection-table.ts';
import { TableClock } from '../../src/routing-mesh/connections/table-clock.ts';
import type { Machine } from './machine.ts';
import { type Process, standIn, type Timer } from './world.ts';

/** Length of a TAP's queue. A socket's buffer holds about as many small datagrams. */
const QUEUE_LENGTH = 4_096;
const DATAGRAM_BYTES_MAX = 65_536;
/** Time from an event to the turn of a packet thread, or of the control thread. */
const WAKE_UP_MS = 0.02;
const WAKE_FD = 0;
const EPHEMERAL_PORT = 50_000;

const nothing = async (): Promise<undefined> => {};

const NO_FAST_PATH = standIn<FastPath>({
  report: { isActive: false, reason: 'the kernel is simulated' },
  onChange() {},
  holds: () => false,
  serves: () => false,
  ...{ connect: nothing, yieldTo: nothing, remove: nothing, abandon: nothing, close: nothing },
});

interface Waiting {
  readonly bytes: Uint8Array;
  readonly from?: Machine;
  readonly sourcePort?: number;
}

/** TAP or UDP socket. Its packets wait while no agent reads them. */
export class Descriptor {
  readonly fd: number;
  readonly queue: Waiting[] = [];
  /** Takes a frame that the packet thread writes to a TAP. */
  receive: (frame: Uint8Array) => void = () => {};
  onReadable: (() => void) | undefined;

  constructor(fd: number) {
    this.fd = fd;
  }

  push(packet: Waiting): void {
    if (this.queue.length < QUEUE_LENGTH) this.queue.push(packet);
    this.onReadable?.();
  }
}

/** Descriptors and tables that outlive an agent, but no boot. */
export class KeptDataPlane {
  readonly machine: Machine;
  readonly descriptors: Map<number, Descriptor> = new Map();
  #tables: Uint8Array[] | undefined;
  #socket: Descriptor | undefined;
  /** Wall-clock time of the monotonic clock's origin, when the tables were made. */
  #originMs = 0;
  #lastFd = 2;

  constructor(machine: Machine) {
    this.machine = machine;
  }

  open(): Descriptor {
    const descriptor = new Descriptor(++this.#lastFd);
    this.descriptors.set(descriptor.fd, descriptor);
    return descriptor;
  }

  ioOf(process: Process): DataPlaneIo {
    let ownPort = 0;
    return {
      openFastPath: async () => NO_FAST_PATH,
      openRecorder() {
        throw new Error('Cannot record packets: the kernel is simulated');
      },
      openSockets: (_, port) => {
        ownPort = port;
        this.#socket ??= this.#bind(port);
        return [this.#socket.fd];
      },
      closeSocket() {},
      queueDrops: () => standIn<QueueDrops>({ read: () => ({}) }),
      threads: () => [new PacketThread(new SimThread(this, process, () => ownPort))],
      openTables: ({ capacity }) => this.#openTables(capacity),
      watchRoom() {},
      removeTables: async () => {
        this.#tables = undefined;
        this.#socket = undefined;
        this.machine.ports.delete(`udp/${ownPort}`);
      },
    };
  }

  table(index: number): Uint8Array {
    return this.#tables![index]!;
  }

  #bind(port: number): Descriptor {
    const socket = this.open();
    this.machine.ports.set(`udp/${port}`, (packet: Waiting) => socket.push(packet));
    return socket;
  }

  #openTables(capacity: number): TableFiles {
    const { nowMs } = this.machine.world;
    if (this.#tables === undefined) this.#originMs = Math.round(Date.now() - nowMs);
    const sizes = [connectionTableBytes(capacity), CLIENT_TABLE_BYTES];
    this.#tables ??= sizes.map((bytes) => new Uint8Array(bytes));
    const [connections, clients] = this.#tables.map((memory, fd) => ({
      memory,
      place: { address: 0, bytes: memory.length, fd, spareFd: -1 },
    }));
    const clock = new TableClock(SYSTEM_CLOCK, this.#originMs + nowMs - performance.now());
    return { connections: connections!, clients: clients!, clock, saveClock() {}, close() {} };
  }
}

/** Packet thread whose turns are events of its agent's process. */
class SimThread implements ThreadLink {
  readonly #kept: KeptDataPlane;
  readonly #process: Process;
  readonly #ownPort: () => number;
  readonly #inbox: (DataPlaneRequest | DataPlaneNotice)[] = [];
  readonly #tokens = new Map<number, number>();
  /** Watched descriptors that may have packets. */
  readonly #readable = new Set<number>();
  readonly #exit = Promise.withResolvers<void>();
  #loop: PacketLoop | undefined;
  #isWoken = false;
  #timeout: Timer | undefined;
  #timeoutAtMs = 0;

  constructor(kept: KeptDataPlane, process: Process, ownPort: () => number) {
    this.#kept = kept;
    this.#process = process;
    this.#ownPort = ownPort;
  }

  start(data: DataPlaneWorkerData, onEvent: (event: DataPlaneEvent) => void): void {
    this.#loop = new PacketLoop(data, this.#io(data, onEvent));
    this.#process.atExit.add(this.#end);
  }

  post(message: DataPlaneRequest | DataPlaneNotice): void {
    this.#inbox.push(structuredClone(message));
    this.#ready(WAKE_FD);
  }

  async exited(): Promise<void> {
    if (this.#loop !== undefined) await this.#exit.promise;
  }

  close(): void {}

  readonly #end = (): void => {
    this.#process.atExit.delete(this.#end);
    this.#loop?.close();
    this.#loop = undefined;
  };

  #ready(fd: number): void {
    this.#readable.add(fd);
    if (!this.#isWoken) this.#process.plainly(WAKE_UP_MS, this.#takeTurn);
    this.#isWoken = true;
  }

  readonly #takeTurn = (): void => {
    this.#isWoken = false;
    const loop = this.#loop;
    if (loop === undefined) return;
    loop.turn();
    if (!loop.isRunning) {
      this.#end();
      this.#process.after(2 * WAKE_UP_MS, this.#exit.resolve);
      return;
    }
    for (const fd of this.#readable) {
      if (this.#kept.descriptors.get(fd)?.queue.length) this.#ready(fd);
      else if (fd !== WAKE_FD || this.#inbox.length === 0) this.#readable.delete(fd);
    }
    this.#armTimeout(Math.max(WAKE_UP_MS, loop.timeoutMs));
  };

  /** Keeps an earlier timeout, because a turn too many is cheaper than a timer per packet. */
  #armTimeout(delayMs: number): void {
    const { nowMs } = this.#process.world;
    if (this.#timeoutAtMs > nowMs && this.#timeoutAtMs <= nowMs + delayMs) return;
    this.#timeout?.cancel();
    this.#timeoutAtMs = nowMs + delayMs;
    this.#timeout = this.#process.plainly(delayMs, this.#takeTurn);
  }

  #io({ sockets }: DataPlaneWorkerData, onEvent: (event: DataPlaneEvent) => void): PacketIo {
    const arena = new Arena(ARENA_BYTES);
    const { world } = this.#process;
    return {
      arena,
      epoll: this.#epoll(),
      receiver: receiverOf(arena, this.#kept.descriptors.get(sockets[0]!)!),
      sockets: { openSender: (_, index) => -2 - index, openUdp: () => -1, close() {} },
      calls: this.#calls(arena),
      control: {
        wakeFd: WAKE_FD,
        clearWakeUp() {},
        receive: () => this.#inbox.shift(),
        post: (event) => {
          const copy = structuredClone(event);
          this.#process.after(WAKE_UP_MS, () => onEvent(copy));
        },
      },
      tableAt: ({ fd }) => {
        const memory = this.#kept.table(fd);
        return { memory, reserve() {}, release: (at, bytes) => memory.fill(0, at, at + bytes) };
      },
      nowUs: () => (world.nowMs * 1_000) | 0,
      priority: { pace() {} },
      idle() {},
      close: () => arena.close(),
    };
  }

  #epoll(): PacketIo['epoll'] {
    const ready: number[] = [];
    return {
      add: (fd, token) => {
        this.#tokens.set(fd, token);
        const descriptor = this.#kept.descriptors.get(fd);
        if (descriptor === undefined) return;
        descriptor.onReadable = () => this.#tokens.has(fd) && this.#ready(fd);
        if (descriptor.queue.length > 0) this.#ready(fd);
      },
      remove: (fd) => {
        this.#readable.delete(fd);
        return this.#tokens.delete(fd);
      },
      wait: () => {
        ready.length = 0;
        for (const fd of this.#readable) ready.push(this.#tokens.get(fd)!);
        return ready.length;
      },
      token: (index) => ready[index]!,
    };
  }

  #calls({ base, bytes, view }: Arena): PacketCalls {
    const { descriptors, machine } = this.#kept;
    const at = (pointer: number): number => view.getUint32(pointer, true) - base;
    const copy = (start: number, length: number): Buffer => {
      const buffer = Buffer.allocUnsafe(length);
      for (let index = 0; index < length; index++) buffer[index] = bytes[start + index]!;
      return buffer;
    };
    const gather = (vectors: number, count: number): Uint8Array => {
      if (count === 1) return copy(at(vectors), view.getUint32(vectors + 8, true));
      const parts = Array.from({ length: count }, (_, index) => {
        const vector = vectors + index * IOVEC_BYTES;
        return bytes.subarray(at(vector), at(vector) + view.getUint32(vector + 8, true));
      });
      return Buffer.concat(parts);
    };
    const write = (fd: number, frame: Uint8Array): number => {
      machine.kernel.plainly(0, () => descriptors.get(fd)?.receive(frame));
      return frame.length;
    };
    const sendmsg = (fd: number, address: number): number => {
      const message = address - base;
      const name = at(message);
      const datagram = gather(at(message + MSG_IOV), view.getUint32(message + MSG_IOV_COUNT, true));
      const sourcePort = fd < 0 ? EPHEMERAL_PORT - fd : this.#ownPort();
      const to = formatIpv4(view.getUint32(name + 4) as Ipv4);
      const packet: Waiting = { bytes: datagram, from: machine, sourcePort };
      machine.send(to, `udp/${view.getUint16(name + 2)}`, packet);
      return datagram.length;
    };
    return {
      read(fd, address) {
        const frame = descriptors.get(fd)?.queue.shift()?.bytes;
        if (frame !== undefined) bytes.set(frame, address - base);
        return frame?.length ?? -1;
      },
      write: (fd, address, length) => write(fd, copy(address - base, length)),
      writev: (fd, vectors, count) => write(fd, gather(vectors - base, count)),
      sendmsg,
      sendmmsg(fd, messages, count) {
        for (let index = 0; index < count; index++) sendmsg(fd, messages + index * MMSGHDR_BYTES);
        return count;
      },
      errno: () => EAGAIN,
    };
  }
}

function receiverOf(arena: Arena, { fd, queue }: Descriptor): PacketIo['receiver'] {
  const sources = new Map<Machine, AddressWords>();
  const receiver = {
    fds: [fd],
    fd,
    hasGro: false,
    hasMore: false,
    buffer: arena.allocate(DATAGRAM_BYTES_MAX) + 2,
    source: new AddressWords(),
    sourcePort: 0,
    segmentBytes: 0,
    receive(): number {
      const { bytes, from, sourcePort = 0 } = queue.shift() ?? {};
      if (bytes === undefined || from === undefined) return -1;
      arena.bytes.set(bytes, receiver.buffer);
      if (!sources.has(from)) sources.set(from, AddressWords.of(parseIp(from.address)));
      receiver.source = sources.get(from)!;
      receiver.sourcePort = sourcePort;
      receiver.segmentBytes = bytes.length;
      return bytes.length;
    },
  };
  return receiver;
}
