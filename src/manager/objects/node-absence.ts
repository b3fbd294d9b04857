// A node whose agent is absent keeps its state and its tasks. Only its cause records the absence.

import type { NodeAbsence } from '../../protocol/docker/docker-api.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { AbsenceCause, NodeCause, NodeRecord } from '../state/records.ts';
import { causeInMessage } from '../state/release-0.3.0-causes.ts';

const ABSENCES: Readonly<Record<AbsenceCause, NodeAbsence>> = {
  restart: 'restarting',
  silence: 'silent',
  outage: 'held',
  overload: 'held',
};

/** Returns the code of a node's status message, if it has one. */
export function causeOf({
  cause,
  message,
}: Pick<NodeRecord, 'cause' | 'message'>): NodeCause | undefined {
  return cause?.message === message ? cause.code : causeInMessage(message);
}

export function absenceCauseOf(node: NodeRecord): AbsenceCause | undefined {
  const cause = causeOf(node);
  return isAbsence(cause) ? cause : undefined;
}

function isAbsence(cause: NodeCause | undefined): cause is AbsenceCause {
  return cause !== undefined && cause in ABSENCES;
}

export function absenceOf(node: NodeRecord): NodeAbsence | undefined {
  const cause = absenceCauseOf(node);
  return cause && ABSENCES[cause];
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
