import type { Assignments } from '../../protocol/assignment-changes.ts';
import type { EjectionLookup } from '../../protocol/messages/ejection.ts';
import type { ContentAssignment, StatusReport } from '../../protocol/session-protocol.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import type { Draft } from '../state/state-writer.ts';
import type { ClusterLoad } from './cluster-load.ts';
import type { ReconcilePass } from './reconcile-pass.ts';

/** Context of one term of leadership. Its scope closes when the term ends. */
export interface TermContext extends ManagerContext {
  readonly load: ClusterLoad;
  readonly ejectionOf: EjectionLookup | undefined;
  /** Sends assignments that have changed without a write to the store. */
  readonly reassign: () => void;
}

/** The assignments that are the same for every node, and that an optional part may set. */
export interface SharedAssignments
  extends Pick<Assignments, 'services' | 'nodes' | 'addresses' | 'rulesRevision'> {
  /** Certificates with their keys, for the nodes with a task of the HTTP proxy only. */
  readonly proxyContents?: {
    readonly serviceId: string;
    readonly contents: ReadonlyMap<string, () => ContentAssignment>;
  };
}

/** Work of an optional part during one term. Each hook runs in the order of the list of parts. */
export type PartWork = object & {
  /** Runs first in a reconciliation pass. The pass plans the services that it changes. */
  beforeTasks?(draft: Draft, pass: ReconcilePass): void;
  /** Runs in the same transaction, after the tasks are planned and scheduled. */
  afterTasks?(draft: Draft, pass: ReconcilePass): void;
  /** Runs when a pass is committed, with the store revision that the pass has read. */
  reconciled?(revision: number): void;
  /** Returns the fields to replace. Runs for each update. A map that is unchanged must keep its identity. */
  assign?(plain: SharedAssignments): Partial<SharedAssignments>;
  /** Receives each status report, before it is stored. */
  reported?(nodeId: string, report: StatusReport): void;
  /** Receives each service for which a client waits. */
  awaited?(serviceId: string): void;
};
