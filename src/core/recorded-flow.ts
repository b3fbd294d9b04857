import type { TaskEjection } from './ejection.ts';

/** Kinds of clients and servers of a flow. */
export const PARTY_KINDS = ['task', 'container', 'host', 'outside', 'unknown'] as const;

/**
 * Kind of a flow's client or server:
 * - `task`: a member of a service, which includes discovered containers
 * - `container`: an endpoint without a service
 * - `host`: the host of a node
 * - `outside`: an address outside the cluster
 * - `unknown`: an overlay address that no endpoint has
 */
export type PartyKind = (typeof PARTY_KINDS)[number];

/** Names of a flow's client or server, as they were when the flow began. */
export interface PartyNames {
  readonly kind: PartyKind;
  /** Name for display: the service, the container, `host:NODE`, `outside` or `unknown`. */
  readonly name: string;
  readonly service?: string | undefined;
  readonly serviceId?: string | undefined;
  /** Short name of the task (`web.1`) or container. Absent if the flow got no backend. */
  readonly task?: string | undefined;
  readonly taskId?: string | undefined;
  readonly node?: string | undefined;
  readonly nodeId?: string | undefined;
}

/** Client or server of a flow. */
export interface FlowParty extends PartyNames {
  readonly address: string;
  /** Absent if the protocol has no ports. */
  readonly port?: number | undefined;
}

/** Ways in which a flow ends, after `open` for a flow that has not ended. */
export const FLOW_ENDS = [
  'open',
  'closed',
  'client-reset',
  'server-reset',
  'rejected',
  'unanswered',
  'idle',
  'cut',
  'client-gone',
  'server-gone',
  'replaced',
  'evicted',
] as const;

/**
 * End of a flow:
 * - `open`: the flow had not ended at the record's time
 * - `closed`: both sides closed the connection
 * - `client-reset`, `server-reset`: that side reset the connection
 * - `rejected`: the server rejected the first packet, usually because nothing listens
 * - `unanswered`: the server has not answered a SYN or a ping within a second
 * - `idle`: the flow timed out, which is the normal end of UDP and ICMP flows
 * - `cut`: a new rule ended the flow, which then counts as refused
 * - `client-gone`, `server-gone`: that endpoint was removed
 * - `replaced`: a new connection took the same addresses and ports
 * - `evicted`: the node's connection table was full
 */
export type FlowEnd = (typeof FLOW_ENDS)[number];

/** Checks whether an end means that the client could not connect. */
export function isFailure(end: FlowEnd | undefined): boolean {
  return end === 'rejected' || end === 'unanswered';
}

/** Record of a flow, as `weft flows --format json` prints it. */
export interface RecordedFlow {
  /** Id of the flow, unique in the cluster. All records of a flow have the same id. */
  readonly id: string;
  /** Time of the refusal, of the start of an open flow, or of the end, in RFC 3339 format. */
  readonly time: string;
  /** Name of the node that wrote the record: the client's node, or the entry node. */
  readonly node: string;
  readonly nodeId: string;
  readonly network: string;
  /** `tcp`, `udp`, `icmp` (both families) or a protocol number. */
  readonly protocol: string;
  readonly source: FlowParty;
  /** Server of the flow: the backend behind a VIP or a published port. */
  readonly destination: FlowParty;
  /** VIP to which the client connected, or only the port if the port is a published port. */
  readonly via?: { readonly address?: string | undefined; readonly port?: number } | undefined;
  readonly verdict: 'accepted' | 'refused';
  /** Reason for the verdict: `rule`, `no-rule`, or a refusal such as `no-backend`. */
  readonly reason: string;
  /** Name of the rule that decided. */
  readonly rule?: string | undefined;
  /** Name of the trial rule that would have refused the flow. */
  readonly trialRule?: string | undefined;
  /** Absent if the flow was refused from its start. */
  readonly end?: FlowEnd | undefined;
  /** Bytes from the client to the server, with headers. */
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /** Time from the client's first packet to the server's first packet. */
  readonly connectMs?: number | undefined;
  readonly durationMs: number;
  /** True if the flow has used the fast path on the recording node. */
  readonly fastPath?: boolean | undefined;
  /** Ejection of the destination at the time of the query. */
  readonly ejection?: TaskEjection | undefined;
}

/** Message about the completeness of a query's result. */
export interface FlowNotice {
  /**
   * - `missing`: the node does not answer
   * - `back`: the node answers again
   * - `lost`: the node discarded `count` records before the query could read them
   */
  readonly notice: 'missing' | 'back' | 'lost';
  readonly node: string;
  readonly count?: number | undefined;
  /** Complete sentence for the operator. */
  readonly message: string;
}

/** Maximum number of records that one query returns. */
export const FLOWS_LIMIT_MAX = 5_000;

/** Newest matching records of a cluster, oldest first. */
export interface FlowQueryResult {
  readonly flows: readonly RecordedFlow[];
  /** True if older records match too. */
  readonly hasMore: boolean;
  readonly notices: readonly FlowNotice[];
}
