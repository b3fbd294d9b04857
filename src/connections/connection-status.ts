// Status of a connection: a state in the low byte, and flags above. The connection table stores
// these numbers: never renumber them.
import { PROTO_TCP, TCP_FIN, TCP_RST } from '../core/net/packet.ts';
import { FLOW_DATAGRAM, FLOW_ESTABLISHED, flowIdleLimit } from '../routing-mesh/tcp-tracking.ts';
import { toTicks } from '../routing-mesh/ticks.ts';

export const STATE_MASK = 0xff;
/** State after packets of one side only. */
export const NEW = 1;
/** State after the first reply. A SYN flood from forged addresses gets no further. */
export const ANSWERED = 2;
/** State after the client has reacted to a reply. A flood does not evict such a connection. */
export const ESTABLISHED = 3;
/** State of an ended connection, whose last packets may still pass. */
export const CLOSED = 4;
/** State of a refused flow. The entry only prevents repeated events. */
export const REFUSED = 5;
/** State of a connection that a rule has ended. Both directions are refused. */
export const FORBIDDEN = 6;
/** State of an entry that leads the later fragments of a datagram to their connection. */
export const FRAGMENTS = 7;

const CLIENT_FIN: number = 1 << 8;
const SERVER_FIN: number = 1 << 9;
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
/** Flag of a picked-up connection whose server sent the packet that created the entry. */
export const IS_SERVER_FIRST: number = 1 << 19;
/** Flags of a connection that has had its `open` event, or its `unanswered` event. */
export const SAID_OPEN: number = 1 << 20;
export const SAID_UNANSWERED: number = 1 << 21;
/** Flag of a flow that expects a reply: TCP or ping. */
export const NEEDS_ANSWER: number = 1 << 22;
/** Flag of a connection whose entry holds a connect time. */
export const IS_TIMED: number = 1 << 23;
/**
 * Flag of a TCP connection whose endpoint has gone. The endpoint returns if its node was only
 * unreachable, and the server's packets then need the entry to count as replies.
 */
const IS_DORMANT: number = 1 << 24;
/** Flag of a flow that NAT gave another source port at its start. */
export const HAS_OTHER_PORT: number = 1 << 25;

const BOTH_FINS = CLIENT_FIN | SERVER_FIN;
/** Timeout of an unanswered SYN, and the time for which closed and refused flows are remembered. */
const BRIEF_TICKS = toTicks(10_000);
/** Timeout of a flow that is no stream, equal to Linux's `nf_conntrack_udp_timeout`. */
const EXCHANGE_TICKS = toTicks(30_000);
/**
 * Idle time after which a connection with one FIN counts as abandoned. The time exceeds the idle
 * timeout of the fast path's entries.
 */
const HALF_CLOSED_TICKS = toTicks(600_000);
/** Idle time after which a connection has missed its TCP keepalive (RFC 5382 REQ-5). */
const ABANDONED_TICKS = toTicks(124 * 60_000);

/** Checks whether a connection has not ended. */
export function isLive(status: number): boolean {
  return (status & STATE_MASK) <= ESTABLISHED;
}

/** Checks whether an entry may stem from leftover packets, so that no event has named the flow. */
export function isUnconfirmed(status: number): boolean {
  return (status & (IS_PICKED_UP | SAID_OPEN)) === IS_PICKED_UP;
}

/** Returns the status with which an established connection waits for its endpoint's return. */
export function dormantStatus(status: number): number {
  const dropped = SAID_OPEN | IS_TIMED | IS_SERVER_FIRST | USED_FAST_PATH;
  return withState(status & ~dropped, NEW) | IS_PICKED_UP | IS_DORMANT;
}

/** Checks whether a connection waits for the return of its endpoint. */
export function isDormant(status: number): boolean {
  return (status & (STATE_MASK | IS_DORMANT)) === (NEW | IS_DORMANT);
}

/** Checks whether a connection began with a SYN that this node saw, and no side has ended it. */
export function mayRepeatSyn(status: number): boolean {
  return isLive(status) && (status & (IS_PICKED_UP | BOTH_FINS)) === 0;
}

export function withState(status: number, state: number): number {
  return (status & ~STATE_MASK) | state;
}

/**
 * Advances a live connection by one packet, without checking sequence numbers. `tcpFlags` is 0 for
 * other protocols.
 */
export function nextStatus(status: number, tcpFlags: number, isFromClient: boolean): number {
  if ((tcpFlags & TCP_RST) !== 0) return withState(status, CLOSED);
  let next = status;
  if ((tcpFlags & TCP_FIN) !== 0) next |= isFromClient ? CLIENT_FIN : SERVER_FIN;
  if ((next & BOTH_FINS) === BOTH_FINS) return withState(next, CLOSED);
  const state = status & STATE_MASK;
  if (state === ANSWERED) return isFromClient ? withState(next, ESTABLISHED) : next;
  if (state !== NEW || isFromClient !== ((status & IS_SERVER_FIRST) !== 0)) return next;
  return withState(next, (status & IS_PICKED_UP) === 0 ? ANSWERED : ESTABLISHED);
}

/** Checks whether a full table may give an entry's slot to a new flow. */
export function mayEvict(status: number, idleTicks: number): boolean {
  const state = status & STATE_MASK;
  if (state > ESTABLISHED) return state !== FORBIDDEN;
  if (state < ESTABLISHED && (status & USED_FAST_PATH) === 0) return true;
  return idleTicks > ((status & BOTH_FINS) === 0 ? ABANDONED_TICKS : HALF_CLOSED_TICKS);
}

/** Returns the idle timeout of an entry, in ticks. Streams last as long as their NAT flows. */
export function idleLimit(status: number, protocol: number): number {
  const state = status & STATE_MASK;
  if (state === FORBIDDEN) return flowIdleLimit(FLOW_DATAGRAM);
  if (isDormant(status)) {
    return (status & BOTH_FINS) === 0 ? flowIdleLimit(FLOW_ESTABLISHED) : HALF_CLOSED_TICKS;
  }
  if (state > ESTABLISHED || (state === NEW && protocol === PROTO_TCP)) return BRIEF_TICKS;
  const isPing = (status & NEEDS_ANSWER) !== 0 && protocol !== PROTO_TCP;
  if (state !== ESTABLISHED || isPing) return EXCHANGE_TICKS;
  return flowIdleLimit(protocol === PROTO_TCP ? FLOW_ESTABLISHED : FLOW_DATAGRAM);
}
