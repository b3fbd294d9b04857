/** Node that may lack current traffic rules, as `GET /weft/rules/unconfirmed` lists it. */
export interface UnconfirmedNode {
  readonly ID: string;
  readonly Hostname: string;
  /** Prospect of a confirmation. Commands wait only for an `awaited` node. */
  readonly State: 'awaited' | 'down' | 'too-old';
  readonly Reason: string;
  /** IDs of the services and networks whose rules the node has not confirmed. */
  readonly Objects: readonly string[];
}
