import { invariant } from '../core/invariant.ts';
import { type Ipv4, type Mac, type MacWords, macWords } from '../core/net/address.ts';
import { AddressWords, linkLocalOf } from '../core/net/address-words.ts';
import type { Ipv6 } from '../core/net/ip.ts';
import { PROTO_TCP } from '../core/net/packet.ts';
import { TokenBucket } from '../core/token-bucket.ts';
import type { TapOffloads } from '../io/linux/tap.ts';
import type { ThreadPlace } from './commands.ts';

/** Rate limit and burst size for ICMP errors to one switch port (RFC 4443 section 2.4 (f)). */
const ERRORS_PER_SECOND = 100;
const ERRORS_BURST = 50;

/** Rate limit for ARP and ND replies. Senders retry after 1 s, and refresh every 30 s. */
const NEIGHBOR_ANSWERS_PER_SECOND = 100;
const NEIGHBOR_ANSWERS_BURST = 200;

/**
 * Rate limit for DNS queries. The burst is far smaller than the server's socket buffer, which all
 * tasks of a network share.
 */
const QUERIES_PER_SECOND = 20_000;
const QUERIES_BURST = 2_000;

export interface PortFields {
  /** Assigned by the control thread, and never reused while the data plane runs. */
  readonly id: number;
  /** File descriptor of the TAP queue that this thread writes to. */
  readonly fd: number;
  /** Queues that this thread reads. Default: `fd`. */
  readonly reads?: readonly number[];
  /** VNI of the port's network, or HOST_SCOPE for the host interface. */
  readonly scope: number;
  readonly address: Ipv4;
  /** IPv6 address. Set only on a dual-stack network. */
  readonly address6?: Ipv6;
  readonly mac: Mac;
  /** Types of GSO superframes that the TAP accepts. Default: all. */
  readonly offloads?: TapOffloads;
  /** Index of the interface whose BPF program sees the port's frames. Default 0: no fast path. */
  readonly ifindex?: number;
}

/** Switch port: one TAP, which is either a task's interface or the host interface. */
export class Port implements PortFields, MacWords {
  readonly id: number;
  readonly fd: number;
  readonly reads: readonly number[];
  readonly ifindex: number;
  readonly scope: number;
  readonly address: Ipv4;
  readonly address6?: Ipv6;
  /** Per-packet code uses the halves `macHigh` and `macLow` instead. */
  readonly mac: Mac;
  readonly macHigh: number;
  readonly macLow: number;
  /** Maximum number of frames to read from this switch port per epoll event. Adapts to the load. */
  burst = 1;
  /** Rate limiter for "too big" errors sent to this switch port. */
  readonly errors: TokenBucket = new TokenBucket(ERRORS_PER_SECOND, ERRORS_BURST);
  /** Rate limiter for "port unreachable". A flood of such errors must not stop path MTU discovery. */
  readonly refusals: TokenBucket = new TokenBucket(ERRORS_PER_SECOND, ERRORS_BURST);
  /** Rate limiter for ARP and ND replies sent to this switch port. */
  readonly neighborAnswers: TokenBucket = new TokenBucket(
    NEIGHBOR_ANSWERS_PER_SECOND,
    NEIGHBOR_ANSWERS_BURST,
  );
  readonly queries: TokenBucket = new TokenBucket(QUERIES_PER_SECOND, QUERIES_BURST);
  #takesTcp: boolean;
  #takesUdp: boolean;
  readonly #address: AddressWords;
  readonly #address6: AddressWords | undefined;
  readonly #linkLocal: AddressWords;

  constructor(fields: PortFields) {
    this.id = fields.id;
    this.fd = fields.fd;
    this.reads = fields.reads ?? [fields.fd];
    this.ifindex = fields.ifindex ?? 0;
    this.scope = fields.scope;
    this.address = fields.address;
    if (fields.address6 !== undefined) this.address6 = fields.address6;
    this.mac = fields.mac;
    const { macHigh, macLow } = macWords(fields.mac);
    this.macHigh = macHigh;
    this.macLow = macLow;
    this.#takesTcp = fields.offloads?.tcp ?? true;
    this.#takesUdp = fields.offloads?.udp ?? true;
    this.#address = AddressWords.of(fields.address);
    this.#address6 = fields.address6 === undefined ? undefined : AddressWords.of(fields.address6);
    this.#linkLocal = linkLocalOf(fields.mac);
  }

  /** Checks whether the TAP accepts superframes of `protocol`, which is TCP or UDP. */
  takesSuperframes(protocol: number): boolean {
    return protocol === PROTO_TCP ? this.#takesTcp : this.#takesUdp;
  }

  /** Disables GSO superframes of `protocol` (TCP or UDP) on this switch port's TAP. */
  refuseSuperframes(protocol: number): void {
    if (protocol === PROTO_TCP) this.#takesTcp = false;
    else this.#takesUdp = false;
  }

  /** Checks whether `address` is the port's, including the link-local address of its MAC. */
  has(address: AddressWords): boolean {
    if (address.isIpv4) return this.#address.equals(address);
    return this.#address6?.equals(address) === true || this.#linkLocal.equals(address);
  }
}

/** Queue that a packet thread writes to, and the queues that it reads. */
export type QueueShare = Required<Pick<PortFields, 'fd' | 'reads'>>;

/**
 * Returns a packet thread's share of a switch port's queues. Each queue has one reader. If the TAP
 * has fewer queues than there are threads, several threads write to one queue.
 */
export function shareOfPort(id: number, fds: readonly number[], place: ThreadPlace): QueueShare {
  const fd = fds[place.index % fds.length];
  invariant(fd !== undefined, `port ${id} has a queue`);
  const firstReader = fds.length < place.count ? id : 0;
  return { fd, reads: fds.filter((_, at) => (firstReader + at) % place.count === place.index) };
}
