// Facts for `weft doctor` that stay on the node that gathers them.

import type { PortConflict } from '../../../node/forwarding/task-ports.ts';
import type { QueriedNode } from '../../../node/queries/node-queries.ts';
import type {
  Examination,
  PathFacts,
  TcpResult,
} from '../../../protocol/messages/doctor-examination.ts';

/** Facts that only a host outside a cluster has. */
export interface JoinFacts {
  /** Ports of weft that other programs hold. */
  readonly heldPorts: readonly PortConflict[];
  /** Results of the connections to a manager. Absent unless the operator has named a manager. */
  readonly manager?:
    | {
        readonly address: string;
        readonly hasRoute: boolean;
        readonly session: TcpResult;
        readonly gossip: TcpResult;
      }
    | undefined;
}

/** Node of the cluster, with its examination if the node could be queried. */
export interface SurveyedNode extends QueriedNode {
  /** Address to which a router translates `address`. */
  readonly localAddress?: string | undefined;
  readonly examination?: Examination;
  /** Reason why the examination is missing. */
  readonly failure?: string;
  /** False if the operator has asked only about other nodes. */
  readonly isSelected: boolean;
}

export interface TestedPath extends PathFacts {
  readonly from: SurveyedNode;
  readonly peer: SurveyedNode;
}

/** Omits the nodes whose place a live node has taken, as after a restore onto fresh hosts. */
export function withoutReplaced<Node extends QueriedNode>(nodes: readonly Node[]): Node[] {
  const placeOf = ({ address, port }: Node): string => `${address} ${port}`;
  const taken = new Set(nodes.filter(({ state }) => state === 'alive').map(placeOf));
  return nodes.filter((node) => node.state === 'alive' || !taken.has(placeOf(node)));
}

export interface SurveyedEndpoint {
  readonly network: string;
  readonly address: string;
  readonly node: string;
  readonly task: string;
  readonly state: string;
}

export interface Survey {
  /** Time on the clock of the node that has gathered the facts. */
  readonly nowMs: number;
  readonly nodes: readonly SurveyedNode[];
  readonly endpoints: readonly SurveyedEndpoint[];
}
