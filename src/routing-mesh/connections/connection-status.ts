// Status of a connection: a state in the lowest bits, and flags above. This is the only state
// machine, for both paths. The connection table stores these numbers: never renumber them.
import {
  isEchoRequest,
  type Packet,
  PROTO_ICMP,
  PROTO_ICMPV6,
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../core/net/packet.ts';
import { toTicks } from './ticks.ts';

export const STATE_MASK = 7;
/** State after packets of one side only. */
export const NEW = 1;
/** State after the first reply. A SYN flood from forged addresses gets no further. */
export const ANSWERED = 2;
/** State after the client has reacted to a reply. */
export const ESTABLISHED = 3;
/** State of an ended connection. Its packets still pass, because a FIN or reset may be forged. */
export const CLOSED = 4;
/** State of a refused flow. The record only prevents repeated events. */
export const REFUSED = 5;
/** State of a connection that a rule has ended. Both directions are refused. */
export const FORBIDDEN = 6;

export const IS_TCP: number = 1 << 3;
/** Flags of a mapping: this node translates the packets, or returns the replies to an entry node. */
export const HAS_NAT: number = 1 << 4;
export const HAS_RETURN: number = 1 << 5;
/** Flag of a connection whose backend has left the service. */
export const IS_GONE: number = 1 << 6;
/** Flag of a SYN that no server has answered. It outlasts a timeout and a hidden reset. */
export const IS_TRYING: number = 1 << 7;
export const CLIENT_FIN: number = 1 << 8;
export const SERVER_FIN: number = 1 << 9;
/** Flags for the fields of `FlowParties` and `FlowEvent` with similar names. */
export const IS_ORIGIN: number = 1 << 10;
export const IS_FROM_HOST: number = 1 << 11;
export const IS_ROUTED: number = 1 << 12;
export const IS_GUESSED: number = 1 << 13;
export const HAS_VIP: number = 1 << 14;
export const IS_SERVER_LOCAL: number = 1 << 15;
export const USED_FAST_PATH: number = 1 << 16;
/** Flag of a task that reached itself through its VIP. The key has the gateway as the client. */
export const IS_HAIRPIN: number = 1 << 17;
/** Flag of a connection whose first packet this node did not see. */
export const IS_PICKED_UP: number = 1 << 18;
/** Flag of a picked-up connection whose server was heard first. */
export const IS_SERVER_FIRST: number = 1 << 19;
/** Flags of a connection that has had its `open` event, or its `unanswered` event. */
export const SAID_OPEN: number = 1 << 20;
export const SAID_UNANSWERED: number = 1 << 21;
/** Flag of a flow that expects a reply: TCP or ping. */
export const NEEDS_ANSWER: number = 1 << 22;
/** Flag of a connection whose record holds a connect time. */
export const IS_TIMED: number = 1 << 23;
/**
 * Flag of a TCP connection whose endpoint has gone. The endpoint returns if its node was only
 * unreachable, and the server's packets then need the record to count as replies.
 */
const IS_DORMANT: number = 1 << 24;
/** Flag of a connection whose backend has sent a reset that the client has not seen. */
export const IS_REJECTED: number = 1 << 25;
/** Flag of a mid-stream segment that went to a guessed backend, until that backend answers. */
export const IS_SEARCHING: number = 1 << 26;
/** Flag of a SYN that was held, until its backend answers. */
export const IS_HELD: number = 1 << 27;
/** Flag of a SYN that has left a silent backend, or whose server has repeated its SYN-ACK. */
export const IS_SLOW: number = 1 << 28;
/** Flag of a connection that closed between the SYN-ACK and its acknowledgment. */
export const CLOSED_EARLY: number = 1 << 29;
/**
 * Flag of a TCP connection whose state one side has contradicted: with a SYN while it is open, or
 * with a segment long after its end. The state changes only if the other side agrees.
 */
export const IS_DOUBTED: number = 1 << 30;

const BOTH_FINS = CLIENT_FIN | SERVER_FIN;
/** Flags of a backend that has not answered yet, and whose answer the agent must see. */
export const BACKEND_PENDING: number = IS_REJECTED | IS_SEARCHING | IS_HELD;
/** Flags that begin and end with a mapping. */
export const MAPPING: number = HAS_NAT | HAS_RETURN | IS_GONE | BACKEND_PENDING;
/** Flags that tell who the parties are, and so survive a new start. */
export const PARTIES: number =
  IS_ORIGIN | IS_FROM_HOST | IS_ROUTED | IS_GUESSED | HAS_VIP | IS_SERVER_LOCAL | IS_HAIRPIN;

/**
 * Lag from which a packet thread drops every SYN. The handshake's ACK would wait behind the other
 * old packets, and Linux forgets the half-open connections of a full backlog after 7 s. The
 * client would then get a reset, whereas it repeats a lost SYN. It would also take the wait for its
 * round-trip time, and repeat a lost segment only after three times as long.
 */
export const LAG_TICKS_MAX: number = toTicks(10_000);
/** Timeout of an unanswered SYN, and of an ended flow without a mapping. */
export const BRIEF_TICKS: number = toTicks(10_000);
/** Timeout of a flow that is no stream, equal to Linux's `nf_conntrack_udp_timeout`. */
const EXCHANGE_TICKS = toTicks(30_000);
/** Timeout of a handshake, equal to `nf_conntrack_tcp_timeout_syn_recv`. */
const HANDSHAKE_TICKS = toTicks(60_000);
/** Timeout of a closed connection's mapping, equal to `nf_conntrack_tcp_timeout_time_wait`. */
const TIME_WAIT_TICKS = toTicks(120_000);
/** Timeout of a UDP stream or mapping. RFC 4787 REQ-5 requires at least 2 minutes. */
const DATAGRAM_TICKS = toTicks(180_000);
/** Timeout of an open TCP connection, as in Linux. IPVS's 900 s break idle connections. */
const STREAM_TICKS = toTicks(5 * 24 * 3_600_000);
/** Idle times after which a crowded table gives up a UDP stream, or a connection with one FIN. */
const PAUSED_TICKS = toTicks(2_000);
const HALF_CLOSED_TICKS = toTicks(600_000);
/** Idle time after which a connection has missed its TCP keepalive (RFC 5382 REQ-5). */
const ABANDONED_TICKS = toTicks(124 * 60_000);

/**
 * Minimum idle time after which a SYN gets a new mapping. It exceeds the 64 s between a Linux
 * client's last retransmissions, which must keep a backend that has answered.
 */
export const STALE_TICKS: number = toTicks(120_000);

/**
 * Minimum time after which a repeated SYN counts as a retransmission. Earlier SYNs are duplicates
 * from a queue or the network. The first retransmission is due after 1 s (RFC 6298 section 2).
 */
export const SYN_RETRY_TICKS: number = toTicks(500);

/** Idle time from which the sweep repeats no segment, because its client may use another node. */
export const REPEAT_TICKS_MAX: number = toTicks(3_000);

/** Checks whether a segment requests a new connection: SYN set, ACK and RST clear. */
export function opensConnection(tcpFlags: number): boolean {
  return (tcpFlags & (TCP_SYN | TCP_ACK | TCP_RST)) === TCP_SYN;
}

/** Checks whether a packet is a SYN, or a datagram with its ports. */
export function mayOpenFlow({ protocol, tcpFlags, isLaterFragment }: Packet): boolean {
  return protocol === PROTO_UDP ? !isLaterFragment : opensConnection(tcpFlags);
}

/** Checks whether only a client sends such a packet: a SYN or an echo request. */
export function opensFlow(packet: Packet): boolean {
  return packet.isIcmp ? isEchoRequest(packet) : opensConnection(packet.tcpFlags);
}

/** Returns the status of a record for a client's packet, which need not be the first one. */
export function firstStatus(protocol: number, tcpFlags: number): number {
  if (protocol === PROTO_ICMP || protocol === PROTO_ICMPV6) return NEW | NEEDS_ANSWER;
  if (protocol !== PROTO_TCP) return NEW;
  return NEW | IS_TCP | NEEDS_ANSWER | (opensConnection(tcpFlags) ? IS_TRYING : IS_PICKED_UP);
}

/**
 * Advances a live connection by one packet. The endpoints check the sequence numbers. `tcpFlags` is
 * 0 for other protocols.
 */
export function nextStatus(status: number, tcpFlags: number, isFromClient: boolean): number {
  const state = status & STATE_MASK;
  const isTcp = (status & IS_TCP) !== 0;
  const next =
    (tcpFlags & TCP_FIN) === 0 ? status : status | (isFromClient ? CLIENT_FIN : SERVER_FIN);
  if ((tcpFlags & TCP_RST) !== 0 || (next & BOTH_FINS) === BOTH_FINS) {
    return closedStatus(next) & ~IS_TRYING;
  }
  if (state === ESTABLISHED || (isTcp && (tcpFlags & TCP_ACK) === 0)) return next;
  // Only the client's ACK completes the handshake. A server gives up without a packet.
  if (state === ANSWERED && isFromClient) return withState(next, ESTABLISHED);
  if (state === ANSWERED) return isTcp ? next | IS_SLOW : next;
  if (isFromClient !== ((status & IS_SERVER_FIRST) !== 0)) return next;
  return withState(next & ~IS_TRYING, (status & IS_PICKED_UP) === 0 ? ANSWERED : ESTABLISHED);
}

export function withState(status: number, state: number): number {
  return (status & ~STATE_MASK) | state;
}

export function closedStatus(status: number): number {
  return withState(status & ~IS_DOUBTED, CLOSED) | (awaitsAck(status) ? CLOSED_EARLY : 0);
}

/** Returns the status with which a new connection of the same parties takes over a record. */
export function renewedStatus(status: number): number {
  return NEW | (status & (PARTIES | MAPPING | IS_TCP | NEEDS_ANSWER));
}

/** Returns the status with which an established connection waits for its endpoint's return. */
export function dormantStatus(status: number): number {
  return renewedStatus(status) | (status & BOTH_FINS) | IS_PICKED_UP | IS_DORMANT;
}

/** Checks whether a connection has not ended. */
export function isLive(status: number): boolean {
  return (status & STATE_MASK) <= ESTABLISHED;
}

/** Checks whether a connection is open: TCP after its handshake, or any other live flow. */
export function isOpen(status: number): boolean {
  return (status & IS_TCP) === 0 ? isLive(status) : (status & STATE_MASK) === ESTABLISHED;
}

/**
 * Checks whether a connection occupies its backend. A client's FIN alone does not end that, because
 * the backend may still be working on the request, or may hang. A handshake counts, so that a burst
 * of SYNs spreads, but only until the backend repeats its SYN-ACK.
 */
export function occupiesBackend(status: number): boolean {
  if ((status & (HAS_NAT | IS_GONE | SERVER_FIN | IS_SEARCHING)) !== HAS_NAT) return false;
  const isStalled = (status & (STATE_MASK | IS_SLOW)) === (ANSWERED | IS_SLOW);
  return isLive(status) && !isStalled && !isPing(status);
}

export function isPing(status: number): boolean {
  return (status & (IS_TCP | NEEDS_ANSWER)) === NEEDS_ANSWER;
}

export function isMapped(status: number): boolean {
  return (status & (HAS_NAT | HAS_RETURN)) !== 0;
}

/** Checks whether a TCP connection has ended, and its SYN does not look for another backend. */
export function isClosing(status: number): boolean {
  return !isLive(status) && (status & (IS_TCP | IS_TRYING)) === IS_TCP;
}

/** Checks whether a search's flow is closed, and its guessed backend has been removed. */
export function isEndedGuess(status: number): boolean {
  return !isLive(status) && (status & (IS_GONE | IS_SEARCHING)) === (IS_GONE | IS_SEARCHING);
}

/** Checks whether a TCP connection has had its SYN-ACK, but not the client's acknowledgment. */
export function awaitsAck(status: number): boolean {
  return (status & (STATE_MASK | IS_TCP)) === (ANSWERED | IS_TCP);
}

/** Checks whether a TCP connection has not completed its handshake, or has closed before that. */
export function isHalfOpen(status: number): boolean {
  return awaitsAck(status) || (status & (IS_TRYING | CLOSED_EARLY)) !== 0;
}

/** Checks whether a SYN to a VIP has had no answer, and neither a retry nor a hold will repeat it. */
export function awaitsBackend(status: number): boolean {
  const awaiting = HAS_NAT | HAS_VIP | IS_TRYING;
  return (status & (awaiting | BACKEND_PENDING)) === awaiting;
}

/** Checks whether a record may stem from leftover packets, so that no event has named the flow. */
export function isUnconfirmed(status: number): boolean {
  return (status & (IS_PICKED_UP | SAID_OPEN)) === IS_PICKED_UP;
}

/** Checks whether a connection waits for the return of its endpoint. */
export function isDormant(status: number): boolean {
  return (status & (STATE_MASK | IS_DORMANT)) === (NEW | IS_DORMANT);
}

/** Checks whether a connection began with a SYN that this node saw, and no side has ended it. */
export function mayRepeatSyn(status: number): boolean {
  return isLive(status) && (status & (IS_PICKED_UP | BOTH_FINS)) === 0;
}

/** Checks whether a full table may give a record's slot to a new flow. */
export function isExpendable(status: number): boolean {
  const state = status & STATE_MASK;
  if (state >= ESTABLISHED) return state === CLOSED || state === REFUSED;
  return (status & (IS_TCP | USED_FAST_PATH)) !== USED_FAST_PATH;
}

/** Checks whether a record may go before its timeout. A reset does not count, as it may be forged. */
export function isFinished(status: number): boolean {
  const isClosedByBoth = (status & (STATE_MASK | BOTH_FINS)) === (CLOSED | BOTH_FINS);
  return !isMapped(status) && (isClosedByBoth || (status & STATE_MASK) === REFUSED);
}

/** Returns the idle time after which a connection ends, or an ended one is forgotten. */
export function idleLimit(status: number): number {
  const state = status & STATE_MASK;
  if (state === FORBIDDEN) return DATAGRAM_TICKS;
  if (!isLive(status) && (state === REFUSED || !isMapped(status))) return BRIEF_TICKS;
  if (isPing(status)) return EXCHANGE_TICKS;
  if ((status & IS_TCP) === 0) return state < ESTABLISHED ? EXCHANGE_TICKS : DATAGRAM_TICKS;
  if (isDormant(status)) return (status & BOTH_FINS) === 0 ? STREAM_TICKS : HALF_CLOSED_TICKS;
  if (state === NEW && (!isMapped(status) || (status & IS_TRYING) !== 0)) return BRIEF_TICKS;
  if (isHalfOpen(status) || (status & IS_SEARCHING) !== 0) return HANDSHAKE_TICKS;
  return state === CLOSED ? TIME_WAIT_TICKS : STREAM_TICKS;
}

/** Returns the idle time after which a table that is nearly full of open connections ends one. */
export function crowdedIdleLimit(status: number): number {
  if ((status & IS_TCP) === 0) return PAUSED_TICKS;
  return (status & BOTH_FINS) === 0 ? ABANDONED_TICKS : HALF_CLOSED_TICKS;
}
