/**
 * Kinds of a flow's client or server:
 * - `task`: a member of a service, which includes discovered containers
 * - `container`: an endpoint without a service
 * - `host`: the host of a node
 * - `outside`: an address outside the cluster
 * - `unknown`: an overlay address that no endpoint has
 */
export const PARTY_KINDS = ['task', 'container', 'host', 'outside', 'unknown'] as const;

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

/** Maximum number of records that one query returns. */
export const FLOWS_LIMIT_MAX = 5_000;
