import { type Packet, PROTO_UDP, TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../core/net/packet.ts';
import { toTicks } from './ticks.ts';

/** Flow states. The flow table stores these numbers in one byte: never renumber them. */
export const FLOW_SYN_SENT = 1;
export const FLOW_ESTABLISHED = 2;
export const FLOW_CLOSING = 3;
/** Connection tracking state for UDP and every other protocol except TCP and ICMP. */
export const FLOW_DATAGRAM = 4;
export const FLOW_ICMP = 5;
/** State of a fragmented IP datagram. Used only in the fragment table. */
export const FLOW_FRAGMENTS = 6;

/** Names of the connection tracking states, indexed by `FLOW_` constant. */
export const FLOW_STATE_NAMES = [
  'free',
  'syn-sent',
  'established',
  'closing',
  'datagram',
  'icmp',
  'fragments',
] as const;
export type FlowStateName = (typeof FLOW_STATE_NAMES)[number];

/** Timeout of an unconfirmed TCP flow, equal to Linux's `nf_conntrack_tcp_timeout_syn_recv`. */
const SYN_SENT_IDLE_TICKS: number = toTicks(60_000);
/**
 * Timeout of an established TCP flow, equal to Linux's `nf_conntrack_tcp_timeout_established`.
 * Shorter timeouts, such as IPVS's 900 s, break idle connections.
 */
const ESTABLISHED_IDLE_TICKS: number = toTicks(5 * 24 * 3600 * 1000);
/** Timeout of a closing TCP flow, equal to Linux's `nf_conntrack_tcp_timeout_time_wait`. */
const CLOSING_IDLE_TICKS: number = toTicks(120_000);
/**
 * Timeout of a UDP flow, as for an assured stream in conntrack. RFC 4787 REQ-5 requires at least 2
 * minutes. IPVS uses 300 s and kube-proxy 180 s.
 */
const DATAGRAM_IDLE_TICKS: number = toTicks(180_000);
/** Timeout of an ICMP flow, equal to Linux's `nf_conntrack_icmp_timeout`. */
const ICMP_IDLE_TICKS: number = toTicks(30_000);
/** Timeout of a fragmented datagram, equal to Linux's reassembly timeout `ipfrag_time`. */
const FRAGMENTS_IDLE_TICKS: number = toTicks(30_000);

/** Returns the idle timeout of a flow with a status, in 10 ms ticks. */
export function flowIdleLimit(status: number): number {
  switch (status & 0xff) {
    case FLOW_ESTABLISHED:
      return isUnconfirmed(status) ? SYN_SENT_IDLE_TICKS : ESTABLISHED_IDLE_TICKS;
    case FLOW_DATAGRAM:
      return DATAGRAM_IDLE_TICKS;
    case FLOW_CLOSING:
      return CLOSING_IDLE_TICKS;
    case FLOW_SYN_SENT:
      return SYN_SENT_IDLE_TICKS;
    case FLOW_FRAGMENTS:
      return FRAGMENTS_IDLE_TICKS;
    default:
      return ICMP_IDLE_TICKS;
  }
}

/**
 * Minimum idle time after which a SYN on an established flow starts a new connection. It exceeds
 * the 64 s between a Linux client's last SYN retransmissions. Such retransmissions must keep their
 * backend once the server has replied.
 */
export const FLOW_STALE_TICKS: number = toTicks(120_000);

/**
 * Minimum time after which a repeated SYN counts as a retransmission. Earlier SYNs are duplicates
 * from a queue or the network. The first retransmission is due after 1 s (RFC 6298 section 2).
 */
export const SYN_RETRY_TICKS: number = toTicks(500);

/** Flag bits of a TCP flow, set when the client or the server has sent a FIN. */
export const MARK_CLIENT_FIN = 1;
export const MARK_SERVER_FIN = 2;
/** Flag bit of a flow whose backend has left the service. */
export const MARK_GONE = 4;
/** Flag bit of a flow whose backend has sent a reset that the client has not seen. */
export const MARK_REFUSED = 8;
/** Flag bit of a flow that was picked up in mid-stream, until its backend answers. */
export const MARK_GUESSED = 16;
/** Flag bit of a flow whose SYN was held, until its backend answers. */
export const MARK_HELD = 32;
/** Flag bit of a flow that has left a silent backend, or whose backend has repeated its SYN-ACK. */
export const MARK_UNANSWERED = 64;
/** Flag bit of a flow from its backend's first answer until its client's acknowledgment. */
export const MARK_HALF_OPEN = 128;
const BOTH_FINS: number = MARK_CLIENT_FIN | MARK_SERVER_FIN;
const EVENTFUL: number = TCP_SYN | TCP_FIN | TCP_RST;

/** Checks whether a segment requests a new connection: SYN set, ACK and RST clear. */
export function opensConnection(tcpFlags: number): boolean {
  return (tcpFlags & (TCP_SYN | TCP_ACK | TCP_RST)) === TCP_SYN;
}

/** Checks whether a TCP flow has not completed its handshake, or has closed before that. */
export function isHalfOpen(status: number): boolean {
  return (status & 0xff) === FLOW_SYN_SENT || ((status >>> 8) & MARK_HALF_OPEN) !== 0;
}

/** Checks whether nothing proves yet that the backend of a TCP flow has a connection. */
export function isUnconfirmed(status: number): boolean {
  return isHalfOpen(status) || ((status >>> 8) & MARK_GUESSED) !== 0;
}

/** Checks whether a packet is a SYN, or a datagram with its ports. */
export function mayOpenFlow({ protocol, tcpFlags, isLaterFragment }: Packet): boolean {
  return protocol === PROTO_UDP ? !isLaterFragment : opensConnection(tcpFlags);
}

/** Checks whether ordinary packets leave a flow's status and backend as they are. */
export function isSettledStatus(status: number): boolean {
  return (
    !isUnconfirmed(status) &&
    (status & 0xff) !== FLOW_CLOSING &&
    ((status >>> 8) & (MARK_GONE | MARK_REFUSED)) === 0
  );
}

/** The first segment need not be a SYN, because flows can be picked up mid-stream. */
export function firstTcpState(tcpFlags: number): number {
  if (opensConnection(tcpFlags)) return FLOW_SYN_SENT;
  return (tcpFlags & TCP_RST) === 0 ? FLOW_ESTABLISHED : FLOW_CLOSING;
}

/**
 * Advances the tracked state of a TCP connection by one segment. Sequence numbers are not checked;
 * the endpoints check them. A forged RST or FIN can at most mark the flow as closing. A closing
 * flow still forwards packets, but expires when idle, and a new SYN replaces the flow.
 *
 * @param status - Flow state in the low byte, `MARK_` bits in the high byte.
 * @param fromClient - True if the side that opened the connection sent the segment.
 * @returns the new status, which equals `status` if nothing changed
 */
export function nextTcpStatus(status: number, tcpFlags: number, fromClient: boolean): number {
  const state = status & 0xff;
  if ((tcpFlags & EVENTFUL) === 0 && !isHalfOpen(status)) return status;
  let marks = status >>> 8;
  if ((tcpFlags & TCP_RST) !== 0) return FLOW_CLOSING | (marks << 8);
  if ((tcpFlags & TCP_FIN) !== 0) marks |= fromClient ? MARK_CLIENT_FIN : MARK_SERVER_FIN;
  if ((marks & BOTH_FINS) === BOTH_FINS) return FLOW_CLOSING | (marks << 8);
  if ((tcpFlags & TCP_ACK) === 0 || state === FLOW_CLOSING || !isHalfOpen(status)) {
    return state | (marks << 8);
  }
  // Only the client's ACK completes the handshake. A server gives up without a packet.
  if (fromClient) marks &= ~MARK_HALF_OPEN;
  else marks |= state === FLOW_SYN_SENT ? MARK_HALF_OPEN : MARK_UNANSWERED;
  return FLOW_ESTABLISHED | (marks << 8);
}
