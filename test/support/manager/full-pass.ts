// The oracle of the leader's incremental work: the same work without a memory.
import { deepStrictEqual } from 'node:assert/strict';
import { BalancingAssignments } from '../../../src/features/balancing/manager/balancing-assignment.ts';
import {
  DISCOVERY_INPUTS,
  reconcileDiscoveredServices,
} from '../../../src/features/containers/manager/discovered-services.ts';
import type { ManagerPart } from '../../../src/manager/manager-part.ts';
import { PassMemory } from '../../../src/manager/orchestration/pass-memory.ts';
import type { ReconcilePass } from '../../../src/manager/orchestration/reconcile-pass.ts';
import { reconcile } from '../../../src/manager/orchestration/reconciler.ts';
import { AssignmentBuilder } from '../../../src/manager/session/assignments.ts';
import { Backlog } from '../../../src/manager/state/backlog.ts';
import type { ClusterState } from '../../../src/manager/state/cluster-state.ts';
import { Draft } from '../../../src/manager/state/state-writer.ts';

/** Everything by which the leader skips work. A new one skips nothing. */
export class LeaderMemory {
  readonly #state: ClusterState;
  readonly #pass: PassMemory;
  readonly #discovery: Backlog;
  readonly #builder: AssignmentBuilder;

  /** Follows `state` until `signal` aborts. Without one, it serves only the current state. */
  constructor(state: ClusterState, signal: AbortSignal = AbortSignal.abort()) {
    this.#state = state;
    this.#pass = new PassMemory(state, signal);
    this.#discovery = new Backlog(state, signal, DISCOVERY_INPUTS);
    const parts = [new BalancingAssignments(state, signal)];
    this.#builder = new AssignmentBuilder(state, signal, { managers: () => [], parts });
  }

  /** Runs a pass. Returns its writes by key, because their order has no effect, and its deadline. */
  reconcile(draft: Draft, pass: ReconcilePass): unknown {
    this.#discovery.work(draft, (names) => reconcileDiscoveredServices(draft, pass, names));
    reconcile(draft, pass, this.#pass);
    const writes = new Map(draft.transaction().ops.map((op) => [op.key, op]));
    return { writes, nextAtMs: pass.nextAtMs };
  }

  /** Throws unless each node's assignments equal those that a new builder gives. */
  checkAssignments(): void {
    deepStrictEqual(this.#assignments(), new LeaderMemory(this.#state).#assignments());
  }

  #assignments(): unknown[] {
    return Array.from(this.#state.all('nodes'), (node) => {
      const { contents, ...rest } = this.#builder.build(node);
      return { ...rest, contents: new Set(contents.keys()) };
    });
  }
}

/**
 * Part that ends the test if the leader has missed a change: after a pass that has written nothing,
 * a full pass must write nothing either, and need no earlier deadline. It must be the last part.
 */
export const FULL_PASS_CHECK: ManagerPart = {
  name: 'full-pass-check',
  lead: ({ state, scope }) => {
    const lasting = new LeaderMemory(state, scope.signal);
    return {
      afterTasks(draft: Draft, pass: ReconcilePass): void {
        if (draft.size > 0) return;
        try {
          const idle = { writes: new Map(), nextAtMs: pass.nextAtMs };
          deepStrictEqual(new LeaderMemory(state).reconcile(new Draft(draft), pass), idle);
          if (!scope.isClosed) lasting.checkAssignments();
        } catch (error) {
          // The reconciler would only log the error, and try again.
          queueMicrotask(() => {
            throw error;
          });
        }
      },
    };
  },
};
