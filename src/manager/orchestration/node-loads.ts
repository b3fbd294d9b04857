import { type ClusterState, type RecordChange, versionsOf } from '../state/cluster-state.ts';
import type { NodeRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { type Candidate, candidateOf } from './candidates.ts';

/** Cache of the scheduler's candidates. Each lasts until its node or one of the node's tasks changes. */
export class NodeLoads {
  /** BOUNDED by the nodes. */
  readonly #candidates = new Map<string, Candidate>();

  constructor(state: ClusterState, signal: AbortSignal) {
    state.follow((change) => this.#forget(change), signal);
  }

  /** Returns the candidates by node ID. Call {@link forgetUncommitted} after their use. */
  candidates(draft: Draft, nodes: ReadonlyMap<string, NodeRecord>): ReadonlyMap<string, Candidate> {
    this.forgetUncommitted(draft);
    const candidates = new Map<string, Candidate>();
    for (const [id, node] of nodes) {
      const candidate = this.#candidates.get(id) ?? candidateOf(node, draft.tasksOfNode(id));
      this.#candidates.set(id, candidate);
      candidates.set(id, candidate);
    }
    return candidates;
  }

  /** Drops the candidates that a transaction affects, because it may never commit. */
  forgetUncommitted(draft: Draft): void {
    for (const change of draft.uncommitted()) this.#forget(change);
  }

  #forget(change: RecordChange): void {
    if (change.table === 'nodes') this.#candidates.delete(change.id);
    if (change.table !== 'tasks') return;
    for (const { nodeId = '' } of versionsOf(change)) this.#candidates.delete(nodeId);
  }
}
