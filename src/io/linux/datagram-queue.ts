import type { AddressWords } from '../../core/net/address-words.ts';
import { type Arena, IOVEC_BYTES } from './arena.ts';
import { EINTR, EINVAL, EIO, EMSGSIZE, errno, sendmmsg, sendmsg } from './ffi.ts';
import {
  AF_INET,
  AF_INET6,
  MSG_CONTROL,
  MSG_CONTROL_LENGTH,
  MSG_IOV,
  MSG_IOV_COUNT,
  MSG_NAME_LENGTH,
} from './kernel-constants.ts';
import {
  CMSGHDR_BYTES,
  MMSGHDR_BYTES,
  SOCKADDR_IN_BYTES,
  SOCKADDR_IN6_BYTES,
  SOL_UDP,
  UDP_PAYLOAD_BYTES_MAX,
  UDP_SEGMENT,
  UDP_SEGMENTS_MAX,
} from './udp-socket.ts';

/** Messages per `sendmmsg` call. A message is one datagram or a `UDP_SEGMENT` batch. */
const MESSAGES_MAX = 64;
/** Maximum number of iovecs in all messages queued for one `sendmmsg` call. */
const IOVECS_MAX = 1024;
const NAME_BYTES = 32;
const CONTROL_BYTES = 32;
/** Size of the `UDP_SEGMENT` control message (cmsg), whose 16-bit value is padded to 8 bytes. */
const SEGMENT_CONTROL_BYTES = CMSGHDR_BYTES + 8;

/** Address and port. The queue compares destinations by object identity. */
export interface Destination {
  readonly words: AddressWords;
  readonly port: number;
  /**
   * Errno with which the kernel refused `UDP_SEGMENT` for this destination; otherwise 0 or absent.
   * {@link DatagramQueue} sets the field and then sends datagrams individually.
   */
  segmentError?: number;
}

/** Callback for outgoing datagrams that the kernel accepted for sending. */
export type SendReport = (destination: Destination, datagrams: number, bytes: number) => void;
/** Callback for refused datagrams. `error` is EMSGSIZE if any exceeded the path MTU. */
export type SendFailure = (destination: Destination, datagrams: number, error: number) => void;

/** System calls that send datagrams. Tests replace them to simulate the errors of some kernels. */
export interface SendCalls {
  readonly sendmsg: (fd: number, message: number, flags: number) => number;
  readonly sendmmsg: (fd: number, messages: number, count: number, flags: number) => number;
  /** Returns the errno of the last failed system call. */
  readonly errno: () => number;
}

const LINUX_CALLS: SendCalls = { sendmsg, sendmmsg, errno };

export interface DatagramQueueOptions {
  readonly onFailure: SendFailure;
  readonly onSent?: SendReport;
  /** False if `UDP_SEGMENT` must not be used. Default true. */
  readonly segmentation?: boolean;
  readonly calls?: SendCalls;
}

/**
 * Send queue of one UDP socket. Consecutive equal-sized datagrams to one destination form a batch,
 * which becomes one `UDP_SEGMENT` message. A shorter datagram ends the batch. One `sendmmsg` call
 * sends all messages. The queue does not copy data, so buffers must stay unchanged until
 * {@link DatagramQueue.flush}.
 *
 * The kernel refuses `UDP_SEGMENT` with EIO on IPsec routes and, before Linux 6.11, on devices
 * without checksum offload. The queue then immediately resends the datagrams individually.
 */
export class DatagramQueue {
  readonly fd: number;
  /** Total numbers of send system calls, sent datagrams and sent bytes, for metrics. */
  sends = 0;
  datagrams = 0;
  bytes = 0;
  readonly #arena: Arena;
  readonly #isIpv6: boolean;
  readonly #onFailure: SendFailure;
  readonly #onSent: SendReport;
  readonly #segmentation: boolean;
  readonly #calls: SendCalls;
  readonly #messages: number;
  readonly #names: number;
  readonly #controls: number;
  readonly #iovecs: number;
  /** Arena offset of the iovec for resending one datagram of a refused batch. */
  readonly #single: number;
  readonly #destinations: (Destination | undefined)[] = new Array(MESSAGES_MAX).fill(undefined);
  readonly #counts = new Int32Array(MESSAGES_MAX);
  readonly #sizes = new Int32Array(MESSAGES_MAX);
  #messageCount = 0;
  #iovecCount = 0;
  // Destination of the last batch. Undefined if no further datagram may join it.
  #tail: Destination | undefined;
  #tailSegmentBytes = 0;
  #tailSegments = 0;
  #tailBytes = 0;
  #tailIovecs = 0;
  /** End offset and length of the buffer in the most recently queued iovec. */
  #tailEnd = 0;
  #tailLength = 0;

  constructor(arena: Arena, fd: number, isIpv6: boolean, options: DatagramQueueOptions) {
    const { onFailure, onSent = () => {}, segmentation = true, calls = LINUX_CALLS } = options;
    this.#arena = arena;
    this.fd = fd;
    this.#isIpv6 = isIpv6;
    this.#onFailure = onFailure;
    this.#onSent = onSent;
    this.#segmentation = segmentation;
    this.#calls = calls;
    this.#messages = arena.allocate(MMSGHDR_BYTES * MESSAGES_MAX);
    this.#names = arena.allocate(NAME_BYTES * MESSAGES_MAX);
    this.#controls = arena.allocate(CONTROL_BYTES * MESSAGES_MAX);
    this.#iovecs = arena.allocate(IOVEC_BYTES * IOVECS_MAX);
    this.#single = arena.allocate(IOVEC_BYTES);
    for (let index = 0; index < MESSAGES_MAX; index += 1) this.#prepare(index);
  }

  /** Queues for sending the datagram at offsets [start, start + length) of the memory arena. */
  add(destination: Destination, start: number, length: number): void {
    this.#begin(destination, length);
    if (this.#tailIovecs > 0 && start === this.#tailEnd) this.#extendIovec(length);
    else this.#addIovec(start, length);
  }

  flush(): void {
    const count = this.#messageCount;
    if (count === 0) return;
    this.#endTail();
    this.#messageCount = 0;
    this.#iovecCount = 0;
    if (count === 1) this.#sendOne(0);
    else this.#sendAll(count);
  }

  /** Reserves space for a datagram in the last `UDP_SEGMENT` batch, or starts a new batch. */
  #begin(destination: Destination, bytes: number): void {
    const joins =
      this.#tail === destination &&
      bytes <= this.#tailSegmentBytes &&
      this.#tailSegments < UDP_SEGMENTS_MAX &&
      this.#tailBytes + bytes <= UDP_PAYLOAD_BYTES_MAX &&
      this.#iovecCount < IOVECS_MAX;
    if (!joins) this.#beginMessage(destination, bytes);
    this.#tailSegments += 1;
    this.#tailBytes += bytes;
    // In a `UDP_SEGMENT` batch, only the last datagram may be shorter.
    if (bytes < this.#tailSegmentBytes) this.#tail = undefined;
  }

  #beginMessage(destination: Destination, bytes: number): void {
    if (this.#messageCount === MESSAGES_MAX || this.#iovecCount === IOVECS_MAX) this.flush();
    this.#endTail();
    const index = this.#messageCount++;
    this.#destinations[index] = destination;
    this.#writeName(this.#names + index * NAME_BYTES, destination);
    const vectors = this.#iovecs + this.#iovecCount * IOVEC_BYTES;
    this.#arena.setPointer(this.#messages + index * MMSGHDR_BYTES + MSG_IOV, vectors);
    const mayJoin = this.#segmentation && (destination.segmentError ?? 0) === 0;
    this.#tail = mayJoin ? destination : undefined;
    this.#tailSegmentBytes = bytes;
    this.#tailSegments = 0;
    this.#tailBytes = 0;
    this.#tailIovecs = 0;
  }

  /** Completes the `msghdr` of the last queued message with its iovec count and segment size. */
  #endTail(): void {
    const index = this.#messageCount - 1;
    this.#tail = undefined;
    if (index < 0) return;
    const message = this.#messages + index * MMSGHDR_BYTES;
    const isRun = this.#tailSegments > 1;
    this.#arena.setSize(message + MSG_IOV_COUNT, this.#tailIovecs);
    this.#arena.setSize(message + MSG_CONTROL_LENGTH, isRun ? SEGMENT_CONTROL_BYTES : 0);
    if (isRun) {
      const at = this.#controls + index * CONTROL_BYTES + CMSGHDR_BYTES;
      this.#arena.view.setUint16(at, this.#tailSegmentBytes, true);
    }
    this.#counts[index] = this.#tailSegments;
    this.#sizes[index] = this.#tailBytes;
  }

  #addIovec(start: number, length: number): void {
    this.#arena.setIovec(this.#iovecs + this.#iovecCount * IOVEC_BYTES, start, length);
    this.#iovecCount += 1;
    this.#tailIovecs += 1;
    this.#tailEnd = start + length;
    this.#tailLength = length;
  }

  /** Extends the last iovec by data that directly follows its buffer. */
  #extendIovec(length: number): void {
    const vector = this.#iovecs + (this.#iovecCount - 1) * IOVEC_BYTES;
    this.#tailEnd += length;
    this.#tailLength += length;
    this.#arena.setSize(vector + 8, this.#tailLength);
  }

  #sendOne(index: number): void {
    const message = this.#arena.base + this.#messages + index * MMSGHDR_BYTES;
    this.sends += 1;
    if (this.#calls.sendmsg(this.fd, message, 0) < 0) this.#failed(index);
    else this.#sent(index, this.#counts[index] ?? 0, this.#sizes[index] ?? 0);
  }

  #sendAll(count: number): void {
    let done = 0;
    while (done < count) {
      const messages = this.#arena.base + this.#messages + done * MMSGHDR_BYTES;
      this.sends += 1;
      const sent = this.#calls.sendmmsg(this.fd, messages, count - done, 0);
      for (let index = done; index < done + sent; index += 1) {
        this.#sent(index, this.#counts[index] ?? 0, this.#sizes[index] ?? 0);
      }
      if (sent > 0) done += sent;
      else if (this.#calls.errno() !== EINTR) this.#failed(done++);
    }
  }

  #sent(index: number, datagrams: number, bytes: number): void {
    this.datagrams += datagrams;
    this.bytes += bytes;
    const destination = this.#destinations[index];
    if (destination !== undefined) this.#onSent(destination, datagrams, bytes);
  }

  #failed(index: number): void {
    const destination = this.#destinations[index];
    const datagrams = this.#counts[index] ?? 0;
    const error = this.#calls.errno();
    if (destination === undefined) return;
    // Before Linux 6.14, a batch of datagrams that exceed the path MTU fails with EINVAL.
    const isRefused = error === EIO || error === EINVAL || error === EMSGSIZE;
    if (datagrams > 1 && isRefused) this.#sendSingly(index, destination, error);
    else this.#onFailure(destination, datagrams, error);
  }

  /** Resends the datagrams one by one, after the kernel refused their batch with `error`. */
  #sendSingly(index: number, destination: Destination, error: number): void {
    const { base, view } = this.#arena;
    const message = this.#messages + index * MMSGHDR_BYTES;
    const control = this.#controls + index * CONTROL_BYTES;
    const segmentBytes = view.getUint16(control + CMSGHDR_BYTES, true);
    const total = this.#sizes[index] ?? 0;
    let vector = view.getUint32(message + MSG_IOV, true) - base;
    /** Number of bytes of the current iovec that have been sent. */
    let offset = 0;
    let sent = 0;
    let sentBytes = 0;
    let failed = 0;
    let failure = 0;
    this.#arena.setPointer(message + MSG_IOV, this.#single);
    this.#arena.setSize(message + MSG_IOV_COUNT, 1);
    this.#arena.setSize(message + MSG_CONTROL_LENGTH, 0);
    for (let done = 0; done < total; done += segmentBytes) {
      const bytes = Math.min(segmentBytes, total - done);
      this.#arena.setIovec(this.#single, view.getUint32(vector, true) - base + offset, bytes);
      offset += bytes;
      if (offset === view.getUint32(vector + 8, true)) {
        vector += IOVEC_BYTES;
        offset = 0;
      }
      this.sends += 1;
      if (this.#calls.sendmsg(this.fd, base + message, 0) < 0) {
        failed += 1;
        if (failure !== EMSGSIZE) failure = this.#calls.errno();
      } else {
        sent += 1;
        sentBytes += bytes;
      }
    }
    if (sent > 0) this.#sent(index, sent, sentBytes);
    if (failed > 0) this.#onFailure(destination, failed, failure);
    const isTooLarge = error === EMSGSIZE || failure === EMSGSIZE;
    if (sent > 0 && !isTooLarge) destination.segmentError = error;
  }

  /** Initializes the constant fields of one `mmsghdr`, its address and its control message. */
  #prepare(index: number): void {
    const { view } = this.#arena;
    const message = this.#messages + index * MMSGHDR_BYTES;
    const control = this.#controls + index * CONTROL_BYTES;
    this.#arena.setPointer(message, this.#names + index * NAME_BYTES);
    const nameBytes = this.#isIpv6 ? SOCKADDR_IN6_BYTES : SOCKADDR_IN_BYTES;
    view.setUint32(message + MSG_NAME_LENGTH, nameBytes, true);
    this.#arena.setPointer(message + MSG_CONTROL, control);
    this.#arena.setSize(control, CMSGHDR_BYTES + 2);
    view.setInt32(control + 8, SOL_UDP, true);
    view.setInt32(control + 12, UDP_SEGMENT, true);
    const family = this.#isIpv6 ? AF_INET6 : AF_INET;
    view.setUint16(this.#names + index * NAME_BYTES, family, true);
  }

  #writeName(name: number, destination: Destination): void {
    const { view } = this.#arena;
    const { words } = destination;
    view.setUint16(name + 2, destination.port);
    if (!this.#isIpv6) {
      view.setInt32(name + 4, words.w3);
      return;
    }
    view.setInt32(name + 8, words.w0);
    view.setInt32(name + 12, words.w1);
    view.setInt32(name + 16, words.w2);
    view.setInt32(name + 20, words.w3);
  }
}
