import { AddressWords } from '../../core/net/address-words.ts';
import { type Ip, isIpv6 } from '../../core/net/ip.ts';
import { type Arena, IOVEC_BYTES } from './arena.ts';
import { DatagramQueue, type DatagramQueueOptions, type Destination } from './datagram-queue.ts';
import { close, recvmmsg, setsockopt } from './ffi.ts';
import {
  MSG_CONTROL,
  MSG_CONTROL_LENGTH,
  MSG_IOV,
  MSG_IOV_COUNT,
  MSG_NAME_LENGTH,
  MSGHDR_BYTES,
} from './kernel-constants.ts';
import { openSender } from './shared-port.ts';
import {
  CMSGHDR_BYTES,
  MMSGHDR_BYTES,
  ON,
  openUdp,
  SOCKADDR_IN6_BYTES,
  SOL_UDP,
  UDP_GRO,
} from './udp-socket.ts';

const RECEIVE_BYTES = 65_536;
/** Messages per `recvmmsg` call. After one above `SMALL_BYTES`, the next call reads only one. */
const BATCH = 8;
const SMALL_BYTES = 2048;
/** Distances between the data buffers, source addresses and control messages of a batch. */
const BUFFER_STRIDE = RECEIVE_BYTES + 64;
const NAME_STRIDE = 32;
const CONTROL_STRIDE = 64;

/**
 * Reader of datagrams from a VXLAN socket. With `UDP_GRO`, the kernel coalesces many datagrams of
 * one flow into one message. If the messages are small instead, the reader fetches several with one
 * `recvmmsg` call.
 */
export class VxlanReceiver {
  /** Sockets of one port, which the reader takes in turn. */
  readonly fds: readonly number[];
  /** First socket, from which replies can leave. */
  readonly fd: number;
  /** True if the kernel supports `UDP_GRO`. Otherwise each read returns one datagram. */
  readonly hasGro: boolean;
  /** Arena offset of the datagrams of the last {@link receive}. */
  buffer: number;
  /** Underlay source address of these datagrams. */
  readonly source: AddressWords = new AddressWords();
  sourcePort = 0;
  /** Size of each of these datagrams. The final one may be shorter. */
  segmentBytes = 0;
  readonly #arena: Arena;
  readonly #isIpv6: boolean;
  readonly #messages: number;
  readonly #names: number;
  readonly #controls: number;
  readonly #buffers: number;
  /** Number of messages from the last `recvmmsg` call, and index of the next message to return. */
  #count = 0;
  #next = 0;
  #isSmall = false;
  /** Index of the socket that was read last. */
  #turn = 0;

  /** The caller keeps the bound `fds`. Tests replace `setOption` to withhold `UDP_GRO`. */
  constructor(
    arena: Arena,
    fds: readonly number[],
    isIpv6: boolean,
    setOption: typeof setsockopt = setsockopt,
  ) {
    this.#arena = arena;
    this.#isIpv6 = isIpv6;
    this.fds = fds;
    this.fd = fds[0] ?? -1;
    this.hasGro = fds.every((fd) => setOption(fd, SOL_UDP, UDP_GRO, ON, 4) >= 0);
    this.#buffers = arena.allocate(BUFFER_STRIDE * BATCH) + 2; // +2 aligns inner IP headers to 4 bytes.
    this.#names = arena.allocate(NAME_STRIDE * BATCH);
    this.#controls = arena.allocate(CONTROL_STRIDE * BATCH);
    this.#messages = arena.allocate(MMSGHDR_BYTES * BATCH);
    const vectors = arena.allocate(IOVEC_BYTES * BATCH);
    this.buffer = this.#buffers;
    for (let index = 0; index < BATCH; index += 1) {
      const message = this.#messages + index * MMSGHDR_BYTES;
      const vector = vectors + index * IOVEC_BYTES;
      arena.setIovec(vector, this.#buffers + index * BUFFER_STRIDE, RECEIVE_BYTES);
      arena.setPointer(message, this.#names + index * NAME_STRIDE);
      arena.setPointer(message + MSG_IOV, vector);
      arena.setSize(message + MSG_IOV_COUNT, 1);
      arena.setPointer(message + MSG_CONTROL, this.#controls + index * CONTROL_STRIDE);
    }
  }

  /** True if messages of the last `recvmmsg` call are unread. The socket may still be empty. */
  get hasMore(): boolean {
    return this.#next < this.#count;
  }

  /**
   * Receives the next VXLAN datagram, or several that `UDP_GRO` coalesced. Returns the total size,
   * or a negative number if nothing is pending.
   */
  receive(): number {
    if (this.hasMore) return this.#take(this.#next++);
    const wanted = this.#isSmall ? BATCH : 1;
    for (let index = 0; index < wanted; index += 1) this.#prepare(index);
    const messages = this.#arena.base + this.#messages;
    let count = 0;
    for (let left = this.fds.length; left > 0 && count <= 0; left -= 1) {
      this.#turn = (this.#turn + 1) % this.fds.length;
      count = recvmmsg(this.fds[this.#turn] ?? -1, messages, wanted, 0, 0);
    }
    this.#count = Math.max(0, count);
    this.#next = 1;
    return count > 0 ? this.#take(0) : -1;
  }

  #prepare(index: number): void {
    const message = this.#messages + index * MMSGHDR_BYTES;
    this.#arena.view.setUint32(message + MSG_NAME_LENGTH, SOCKADDR_IN6_BYTES, true);
    this.#arena.setSize(message + MSG_CONTROL_LENGTH, CONTROL_STRIDE);
  }

  #take(index: number): number {
    const { view } = this.#arena;
    const message = this.#messages + index * MMSGHDR_BYTES;
    const control = this.#controls + index * CONTROL_STRIDE;
    const received = view.getInt32(message + MSGHDR_BYTES, true);
    this.buffer = this.#buffers + index * BUFFER_STRIDE;
    this.#isSmall = received <= SMALL_BYTES;
    this.#readSource(this.#names + index * NAME_STRIDE);
    const hasSize =
      view.getUint32(message + MSG_CONTROL_LENGTH, true) >= CMSGHDR_BYTES + 4 &&
      view.getInt32(control + 8, true) === SOL_UDP &&
      view.getInt32(control + 12, true) === UDP_GRO;
    this.segmentBytes = hasSize ? view.getInt32(control + CMSGHDR_BYTES, true) : received;
    return received;
  }

  #readSource(name: number): void {
    const { view } = this.#arena;
    this.sourcePort = view.getUint16(name + 2);
    if (this.#isIpv6) this.source.read(view, name + 8, 6);
    else this.source.read(view, name + 4, 4);
  }
}

/** Calls that open and close the sockets from which a packet thread sends. */
export interface SendingSockets {
  readonly openSender: typeof openSender;
  readonly openUdp: typeof openUdp;
  readonly close: (fd: number) => unknown;
}

export const LINUX_SOCKETS: SendingSockets = { openSender, openUdp, close };

export interface SenderOptions extends DatagramQueueOptions {
  readonly sockets?: SendingSockets;
}

/**
 * Sockets that send VXLAN datagrams, all bound to the node's VTEP address. Several sockets give the
 * outer source port some flow entropy (RFC 7348 section 5). Each socket queues its datagrams until
 * {@link VxlanSender.flush}.
 */
export class VxlanSender {
  /** All queues, including {@link fragmenting}, for metrics. */
  readonly queues: readonly DatagramQueue[];
  /** Queue of datagrams that the kernel may fragment. Flush each one, to avoid `UDP_SEGMENT`. */
  readonly fragmenting: DatagramQueue;
  readonly #flowMask: number;
  readonly #sockets: SendingSockets;

  /** `count` is the number of source ports on the VTEP `address`, and a power of two. */
  constructor(arena: Arena, address: Ip, count: number, options: SenderOptions) {
    const { sockets = LINUX_SOCKETS } = options;
    this.#sockets = sockets;
    const queue = (fd: number): DatagramQueue =>
      new DatagramQueue(arena, fd, isIpv6(address), options);
    const flows = Array.from({ length: count }, (_, index) =>
      queue(sockets.openSender(address, index, count)),
    );
    this.fragmenting = queue(sockets.openUdp(address, 0, { oversize: 'fragmented' }));
    this.queues = [...flows, this.fragmenting];
    this.#flowMask = count - 1;
  }

  /** @param entropy - Flow hash. Must be equal for all packets of a flow, to keep their order. */
  queue(entropy: number): DatagramQueue {
    return this.queues[entropy & this.#flowMask] as DatagramQueue;
  }

  flush(): void {
    for (let index = 0; index < this.queues.length; index += 1) this.queues[index]?.flush();
  }

  close(): void {
    for (const { fd } of this.queues) this.#sockets.close(fd);
  }
}

export type { Destination };
