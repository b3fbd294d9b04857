// A node whose agent is absent keeps its state and its tasks. Only the status message records the
// absence. An older leader clears that message when the node returns, but would keep a new field.

import type { NodeAbsence } from '../../protocol/docker/docker-api.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord } from '../state/records.ts';

const CAUSES = ['restart', 'silence', 'outage', 'overload'] as const;
/** Reason why a node keeps its tasks although the leader gets no heartbeats. */
export type AbsenceCause = (typeof CAUSES)[number];

/** Name and status message of each cause. The messages are stored data, and must not change. */
export const ABSENCES: Readonly<
  Record<AbsenceCause, { readonly absence: NodeAbsence; readonly message: string }>
> = {
  restart: { absence: 'restarting', message: 'agent is restarting' },
  silence: { absence: 'silent', message: 'agent is silent' },
  outage: { absence: 'held', message: 'most nodes are silent' },
  overload: { absence: 'held', message: 'leader was overloaded' },
};

export function absenceCauseOf({ message }: NodeRecord): AbsenceCause | undefined {
  return message === '' ? undefined : CAUSES.find((cause) => ABSENCES[cause].message === message);
}

export function absenceOf(node: NodeRecord): NodeAbsence | undefined {
  const cause = absenceCauseOf(node);
  return cause && ABSENCES[cause].absence;
}

/** Checks whether a node is ready, and its agent would act on a new assignment now. */
export function isPresent(node: NodeRecord): boolean {
  return node.state === 'ready' && absenceCauseOf(node) === undefined;
}

/** Checks whether a node has joined later than `former`, and has its address. */
export function isSuccessorOf(node: NodeRecord, former: NodeRecord | undefined): boolean {
  return (
    node.advertiseAddress === former?.advertiseAddress && node.createdAtMs > former.createdAtMs
  );
}

/** Finds the present node as which the host of `node` has joined again, with the same engine. */
export function rejoinedAs(nodes: Iterable<NodeRecord>, node: NodeRecord): NodeRecord | undefined {
  const { hostname, engine } = node.description;
  if (engine?.id === undefined) return undefined;
  return [...nodes].find(
    (other) =>
      isSuccessorOf(other, node) &&
      other.description.hostname === hostname &&
      other.description.engine?.id === engine.id &&
      isPresent(other),
  );
}

/** Node that sends no heartbeats, as `weft status` lists it. */
export interface AbsentNode {
  readonly id: string;
  readonly hostname: string;
  readonly state: NodeAbsence | 'down';
  readonly reason: string;
}

/** Lists the nodes that are absent or down, sorted by hostname. Omits the nodes that have left. */
export function absentNodes(view: StateView): readonly AbsentNode[] {
  return [...view.all('nodes')]
    .flatMap((node): AbsentNode[] => {
      const { id, description, message: reason, hasLeft } = node;
      const state = node.state === 'down' ? 'down' : absenceOf(node);
      if (state === undefined || hasLeft === true) return [];
      return [{ id, hostname: description.hostname, state, reason }];
    })
    .sort((a, b) => a.hostname.localeCompare(b.hostname));
}
