import { networkInterfaces } from 'node:os';
import { formatIpv4 } from '../../core/address.ts';
import { formatIp, ipFromWords, parseIp } from '../../core/ip.ts';
import { HEADER_BYTES, UDP_BYTES_MAX } from '../../dns/protocol.ts';
import { IOVEC_BYTES } from '../linux/arena.ts';
import { addressOf, EINTR, errno, recvmmsg, sendmmsg } from '../linux/ffi.ts';
import {
  MMSGHDR_BYTES,
  MSG_DONTWAIT,
  MSG_FLAGS,
  MSG_IOV,
  MSG_IOV_COUNT,
  MSG_NAME_LENGTH,
  MSG_TRUNC,
  MSGHDR_BYTES,
  SOCKADDR_IN_BYTES,
  SOCKADDR_IN6_BYTES,
  socketAddress,
} from '../linux/udp-socket.ts';

/** Datagrams that one call brings at most. */
const RECEIVED_MAX = 64;
/** Longest query that is read as a whole: with all options of EDNS that are in use none has half of it. */
const QUERY_BYTES_MAX = 2_048;
const NAME_STRIDE = 32;
/** Places of datagrams, and among them the first, for one that somebody else received. */
const PLACES = 1 + RECEIVED_MAX;
/** What a datagram takes: two messages with a piece of memory each, and the client's name. */
const PLACE_BYTES =
  2 * (MMSGHDR_BYTES + IOVEC_BYTES) + NAME_STRIDE + QUERY_BYTES_MAX + UDP_BYTES_MAX;

/**
 * Datagrams that one call brought (recvmmsg(2)), and their answers, which leave by one call (sendmmsg(2)). Each
 * has a place, until the next {@link DatagramBatch.receive}.
 *
 * BOUNDED by {@link RECEIVED_MAX} datagrams, and one that was received otherwise.
 */
export class DatagramBatch {
  readonly #clients = new ClientNames();
  /** Too large for V8's heap, where it would be moved: its address stays. */
  readonly #memory = new Uint8Array(PLACES * PLACE_BYTES);
  readonly #view = new DataView(this.#memory.buffer);
  readonly #base = addressOf(this.#memory);
  // Where each kind of thing begins.
  readonly #received = 0;
  readonly #sent: number = this.#received + PLACES * MMSGHDR_BYTES;
  readonly #vectors: number = this.#sent + PLACES * MMSGHDR_BYTES;
  readonly #names: number = this.#vectors + 2 * PLACES * IOVEC_BYTES;
  readonly #queries: number = this.#names + PLACES * NAME_STRIDE;
  readonly #answers: number = this.#queries + PLACES * QUERY_BYTES_MAX;
  #isIpv6 = false;
  /** Answers that wait. */
  #waiting = 0;

  constructor() {
    for (let place = 0; place < PLACES; place += 1) {
      const query = this.#queries + place * QUERY_BYTES_MAX;
      this.#prepare(this.#receivedAt(place), place, query, QUERY_BYTES_MAX);
      const answer = this.#answers + place * UDP_BYTES_MAX;
      this.#prepare(this.#sentAt(place), PLACES + place, answer, UDP_BYTES_MAX);
      this.#setPointer(this.#receivedAt(place), this.#nameAt(place));
      this.#allowName(place);
    }
  }

  /** Takes one over that was received otherwise: it has place 0. */
  begin(address: string, port: number, isIpv6: boolean): void {
    this.#isIpv6 = isIpv6;
    this.#memory.set(this.#clients.name(address), this.#nameAt(0));
    this.#view.setUint16(this.#nameAt(0) + 2, port);
  }

  /** Receives what there is. @returns how many datagrams: their places are from 1 to it */
  receive(fd: number, isIpv6: boolean): number {
    this.#isIpv6 = isIpv6;
    const messages = this.#base + this.#receivedAt(1);
    const count = Math.max(0, recvmmsg(fd, messages, RECEIVED_MAX, MSG_DONTWAIT, 0));
    for (let place = 1; place <= count; place += 1) this.#allowName(place); // for the next time
    return count;
  }

  /** The bytes of one that was received, as long as it has its place; of one that is too long no more than its header. */
  query(place: number): Uint8Array {
    const message = this.#receivedAt(place);
    const isCut = (this.#view.getUint32(message + MSG_FLAGS, true) & MSG_TRUNC) !== 0;
    const length = isCut ? HEADER_BYTES : this.#view.getUint32(message + MSGHDR_BYTES, true);
    const start = this.#queries + place * QUERY_BYTES_MAX;
    return new Uint8Array(this.#memory.buffer, start, length); // subarray() takes ten times as long
  }

  /** The address that it came from, without a zone. */
  address(place: number): string {
    return this.#clients.text(this.#view, this.#nameAt(place), this.#isIpv6);
  }

  /** The port that it came from. */
  port(place: number): number {
    return this.#view.getUint16(this.#nameAt(place) + 2);
  }

  /** A copy of the `sockaddr` that it came from. */
  name(place: number): Uint8Array {
    const start = this.#nameAt(place);
    return this.#memory.slice(start, start + nameBytes(this.#isIpv6));
  }

  /**
   * Lets an answer wait for {@link DatagramBatch.flush}. One for each place at most.
   *
   * @param bytes - No more than {@link UDP_BYTES_MAX}; they are copied.
   */
  answer(place: number, bytes: Uint8Array): void {
    const index = this.#waiting++;
    const message = this.#sentAt(index);
    this.#setPointer(message, this.#nameAt(place));
    this.#view.setUint32(message + MSG_NAME_LENGTH, nameBytes(this.#isIpv6), true);
    this.#view.setUint32(this.#vectorAt(PLACES + index) + 8, bytes.length, true);
    this.#memory.set(bytes, this.#answers + index * UDP_BYTES_MAX);
  }

  /** Sends what waits. @returns how many answers the kernel did not take */
  flush(fd: number): number {
    const count = this.#waiting;
    this.#waiting = 0;
    let unsent = 0;
    for (let next = 0; next < count; ) {
      const messages = this.#base + this.#sentAt(next);
      const sent = sendmmsg(fd, messages, count - next, MSG_DONTWAIT);
      if (sent > 0) next += sent;
      else if (errno() !== EINTR) {
        next += 1; // the one that it is about
        unsent += 1;
      }
    }
    return unsent;
  }

  /** Says how long a name may be that is received: the kernel has written how long one was. */
  #allowName(place: number): void {
    this.#view.setUint32(this.#receivedAt(place) + MSG_NAME_LENGTH, NAME_STRIDE, true);
  }

  /** What never changes in a message. */
  #prepare(message: number, vector: number, bytes: number, length: number): void {
    this.#setPointer(this.#vectorAt(vector), bytes);
    this.#view.setUint32(this.#vectorAt(vector) + 8, length, true);
    this.#setPointer(message + MSG_IOV, this.#vectorAt(vector));
    this.#view.setUint32(message + MSG_IOV_COUNT, 1, true);
  }

  #setPointer(offset: number, target: number): void {
    const address = this.#base + target;
    this.#view.setUint32(offset, address >>> 0, true);
    this.#view.setUint32(offset + 4, Math.floor(address / 0x1_0000_0000), true);
  }

  #receivedAt(place: number): number {
    return this.#received + place * MMSGHDR_BYTES;
  }

  #sentAt(index: number): number {
    return this.#sent + index * MMSGHDR_BYTES;
  }

  #vectorAt(index: number): number {
    return this.#vectors + index * IOVEC_BYTES;
  }

  #nameAt(place: number): number {
    return this.#names + place * NAME_STRIDE;
  }
}

/** Clients that are remembered: when they are more, all are forgotten. */
const CLIENTS_MAX = 4_096;

/**
 * The addresses of who asks, as texts and as the kernel has them (`struct sockaddr`). Those of IPv6 are costly
 * to translate, and few ask often: so translations are remembered.
 *
 * BOUNDED by {@link CLIENTS_MAX} each way.
 */
export class ClientNames {
  /** By the words of the address. */
  readonly #texts = new Map<string, string>();
  readonly #names = new Map<string, Uint8Array>();

  /** The text of the address in the `sockaddr` at `offset`. A zone is not in it. */
  text(view: DataView, offset: number, isIpv6: boolean): string {
    if (!isIpv6) return formatIpv4(view.getUint32(offset + 4));
    const word = (index: number): number => view.getInt32(offset + 8 + 4 * index);
    const [w0, w1, w2, w3] = [word(0), word(1), word(2), word(3)];
    const key = `${w0} ${w1} ${w2} ${w3}`;
    return remembered(this.#texts, key, () => formatIp(ipFromWords(w0, w1, w2, w3)));
  }

  /**
   * The `sockaddr` of an address, without a port. Not to be changed.
   *
   * @param address - As Node writes it: with a zone where it has one.
   */
  name(address: string): Uint8Array {
    // Interfaces come and go: which one a zone is, is looked up each time.
    if (address.includes('%')) return scopedName(address);
    return remembered(this.#names, address, () => socketAddress(parseIp(address), 0));
  }
}

/** Length of the `sockaddr` of a family. */
export function nameBytes(isIpv6: boolean): number {
  return isIpv6 ? SOCKADDR_IN6_BYTES : SOCKADDR_IN_BYTES;
}

/** Of an address of one link, as `fe80::1%eth0`: the number of its interface is in its last word. */
function scopedName(address: string): Uint8Array {
  const [text = '', zone = ''] = address.split('%');
  const name = socketAddress(parseIp(text), 0);
  const scope = networkInterfaces()[zone]?.find(({ scopeid }) => scopeid)?.scopeid ?? 0;
  new DataView(name.buffer).setUint32(SOCKADDR_IN6_BYTES - 4, scope, true);
  return name;
}

function remembered<Value>(map: Map<string, Value>, key: string, make: () => Value): Value {
  const known = map.get(key);
  if (known !== undefined) return known;
  if (map.size >= CLIENTS_MAX) map.clear();
  const made = make();
  map.set(key, made);
  return made;
}
