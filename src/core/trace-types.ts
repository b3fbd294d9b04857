// JSON of `POST /weft/trace`, which sends one packet from a task and reports its way.

export const TRACE_PROTOCOLS = ['tcp', 'udp', 'ping'] as const;
export type TraceProtocol = (typeof TRACE_PROTOCOLS)[number];

/** Maximum time for which a trace waits for the reply. */
export const REPLY_TIMEOUT_MS_MAX = 30_000;

export interface TraceRequest {
  /** Task, container, service or address that sends the packet. */
  readonly source: string;
  /** Service, task, container or address that the packet is for. */
  readonly destination: string;
  readonly protocol: TraceProtocol;
  /** Destination port. Absent for a ping. */
  readonly port?: number | undefined;
  /** Network to use. Default: the first network that both sides share. */
  readonly network?: string | undefined;
  readonly ipv6?: boolean | undefined;
  /** Time to wait for the reply, in milliseconds. */
  readonly timeoutMs?: number | undefined;
}

export const TRACE_ACTIONS = ['received', 'sent', 'dropped'] as const;
export const TRACE_SIDES = ['task', 'node'] as const;

/** Action of one node on the traced packet or on its reply. */
export interface TraceStep {
  readonly node: string;
  /** Time since the node's first step, in microseconds. The nodes' clocks are not compared. */
  readonly elapsedUs: number;
  readonly action: (typeof TRACE_ACTIONS)[number];
  /** Kind and name of the task or node that sent or gets the packet. */
  readonly side: (typeof TRACE_SIDES)[number];
  readonly name: string;
  /** Kind of the packet, such as `SYN` or `echo reply`. */
  readonly packet: string;
  /** Addresses of the packet, with ports for TCP and UDP. */
  readonly from: string;
  readonly to: string;
  /** Drop reason, as in `weft_drops_total`. */
  readonly reason?: string | undefined;
  /** Name of the traffic rule that refused the packet. */
  readonly rule?: string | undefined;
}

/**
 * Result of a trace:
 * - `answered`: the reply has reached the source
 * - `closed`: the destination has no listener on the port
 * - `refused`: a traffic rule forbids the packet
 * - `dropped`: a node dropped the packet or its reply for another reason
 * - `lost`: a node sent a packet that the next node did not report
 * - `unanswered`: the packet has reached the destination, which sent no reply
 */
export type TraceOutcome = 'answered' | 'closed' | 'refused' | 'dropped' | 'lost' | 'unanswered';

export interface Trace {
  readonly source: string;
  readonly destination: string;
  readonly network: string;
  readonly protocol: TraceProtocol;
  /** Steps in their causal order. */
  readonly steps: readonly TraceStep[];
  readonly outcome: TraceOutcome;
  /** Sentence that explains the outcome. */
  readonly summary: string;
  /** Nodes that may be on the path, but could not report. */
  readonly missing: readonly { readonly name: string; readonly reason: string }[];
}
