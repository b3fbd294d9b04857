import { FlowParties, NO_RULE } from './flow-judge.ts';

/**
 * Kinds of flow events. Only the origin reports a flow, except that any node reports its refusals.
 * - `open`: the server answered, or a flow without a handshake has had no reply for a second
 * - `unanswered`: a SYN or a ping has had no reply for a second; `open` or `end` follows
 * - `refused`: weft refused a new flow; no other event follows, but repeated packets cause one
 *   event per 10 s. A node other than the origin also reports in this way that its rule ended a flow.
 * - `would-refuse`: a trial rule would refuse the flow, which continues
 * - `end`: the flow ended; a flow that was never answered can end without an earlier event
 */
export const FLOW_EVENT_KINDS = ['open', 'unanswered', 'refused', 'would-refuse', 'end'] as const;
export type FlowEventKind = (typeof FLOW_EVENT_KINDS)[number];

export const FLOW_REFUSALS = [
  'none',
  'rule',
  'no-backend',
  'no-route',
  'unknown-destination',
  'no-port',
  'unsupported-protocol',
  'restricted-port',
] as const;
export type FlowRefusal = (typeof FLOW_REFUSALS)[number];

/**
 * Ways in which a flow ends.
 * - `fin`: both sides closed the connection
 * - `client-reset`, `server-reset`: that side sent a TCP reset
 * - `port-closed`: the server answered the first packet or its repetition with a reset or an ICMP error
 * - `no-answer`: the server never answered a SYN or a ping
 * - `idle`: the flow timed out
 * - `rule`: a changed rule forbids the flow
 * - `client-gone`, `server-gone`: that endpoint was removed, the backend left its service, or the
 *   client now enters through another node
 * - `replaced`: a new connection took the same addresses and ports
 * - `evicted`: the connection table was full
 */
export const FLOW_ENDS = [
  'none',
  'fin',
  'client-reset',
  'server-reset',
  'port-closed',
  'no-answer',
  'idle',
  'rule',
  'client-gone',
  'server-gone',
  'replaced',
  'evicted',
] as const;
export type FlowEnd = (typeof FLOW_ENDS)[number];

/** Connect time of a flow that had no reply, or whose start this node did not see. */
export const NO_CONNECT_TIME = -1;

/** State of a flow at one moment. The object is reused, so reading events allocates nothing. */
export class FlowEvent extends FlowParties {
  kind: FlowEventKind = 'open';
  /** Number that is unique among this node's open flows, or 0 for a flow without an entry. */
  id = 0;
  /** Time of the first packet that this node saw, on the `TableClock`. */
  startMs = 0;
  /** Time of the event or of the listing, on the same clock. */
  timeMs = 0;
  /** Time from the last packet to `timeMs`, in steps of 10 ms. */
  idleMs = 0;
  /** Time from the first packet to the first reply, or {@link NO_CONNECT_TIME}. */
  connectUs: number = NO_CONNECT_TIME;
  /** Reason of a `refused` event, else 'none'. */
  refusal: FlowRefusal = 'none';
  /** Reason of an `end` event, else 'none'. */
  end: FlowEnd = 'none';
  /** Numbers from the flow's last `Judgment`. */
  rule: number = NO_RULE;
  trialRule: number = NO_RULE;
  /**
   * Frames that each side has sent since `startMs`, and their bytes with all headers. A superframe
   * counts as one frame, except on the fast path.
   */
  clientPackets = 0;
  clientBytes = 0;
  serverPackets = 0;
  serverBytes = 0;
  /** True if the flow has had an entry of the fast path on this node. */
  usedFastPath = false;
  /** True if the server is an endpoint of this node. */
  isServerLocal = false;
}

/** The control thread's access to the flows of this node. */
export interface FlowSource {
  /** Upper bound of the flows' IDs. */
  readonly capacity: number;
  /** Copies the oldest unread event into `event`. Returns false if no event is waiting. */
  next(event: FlowEvent): boolean;
  /**
   * Resolves when an event is waiting. Uses no timer. The ring holds 8,192 events, so a reader can
   * pause about 50 ms before it reads, to save wake-ups.
   */
  wait(): Promise<void>;
  /** Number of events that found the ring full. */
  readonly lost: number;
  /**
   * Calls `visit` for each open flow that this node is the origin of, with current counts. The kind
   * is `open`, or `unanswered` for a SYN or a ping without a reply.
   */
  listOpen(visit: (flow: FlowEvent) => void): Promise<void>;
}
