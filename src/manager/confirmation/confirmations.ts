import type { Hono } from 'hono';
import type { Loop } from '../../core/scope.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../protocol/http/route-server.ts';
import {
  type ChangeProgress,
  type ChangeQuery,
  CONFIRMATION_ROUTES,
  type UnconfirmedNode,
  WAIT_MS_MAX,
} from '../../protocol/messages/confirmation-messages.ts';
import type { Output } from '../../protocol/route.ts';
import type {
  DrainProgress,
  RevisionReport,
  StatusReport,
} from '../../protocol/session-protocol.ts';
import { hasFeature } from '../objects/node-features.ts';
import { isShuttingDown } from '../objects/node-shutdown.ts';
import type { PartWork, SharedAssignments, TermContext } from '../orchestration/term.ts';
import { membersOf } from '../state/cluster.ts';
import type { NodeRecord } from '../state/records.ts';
import { endingTasks } from './ending-tasks.ts';
import { ProtectiveChanges } from './protective-changes.ts';

/** Delay for batching the reports of many nodes into one check of the waits. */
const CHECK_DELAY_MS = 10;
/** Duration of one wait for a drain. The node repeats it, and so notices a lost leader. */
const DRAIN_WAIT_MS = 3_000;

/**
 * Judge of whether a store revision is in force: the leader has acted on it, every reachable node
 * has applied it, and the tasks that it ends have ended.
 *
 * The assignments carry a revision, which each node returns in a status report once it has applied
 * them. It advances only for a waiting client or a protective change, so other writes cost no
 * message. Nothing is stored: a new leader asks the nodes again.
 */
export class Confirmations implements PartWork {
  readonly #term: TermContext;
  readonly #protective: ProtectiveChanges;
  /** Last reports by node ID. BOUNDED by the nodes. */
  readonly #reports = new Map<string, RevisionReport>();
  /** Functions that wake the waits. BOUNDED by the open requests. */
  readonly #waits = new Set<() => void>();
  readonly #checks: Loop;
  /** Newest revision that a committed pass has read. */
  #reconciled = 0;
  /** Newest reconciled revision for which a client has waited. */
  #awaited = 0;

  constructor(term: TermContext) {
    const { scope, state } = term;
    this.#term = term;
    this.#protective = new ProtectiveChanges(state, scope.signal);
    state.follow(({ table, id, after }) => {
      if (table === 'nodes' && after === undefined) this.#reports.delete(id);
    }, scope.signal);
    const wakeAll = (): void => {
      for (const wake of this.#waits) wake();
    };
    this.#checks = scope.loop('confirm changes', wakeAll);
    scope.signal.addEventListener('abort', wakeAll);
  }

  assign(): Partial<SharedAssignments> {
    return { rulesRevision: this.#assigned };
  }

  reconciled(revision: number): void {
    this.#reconciled = revision;
    this.#planCheck();
  }

  reported(nodeId: string, { rules: report }: StatusReport): void {
    // After a restore, a node may still report a revision of the lost state.
    if (report === undefined || report.revision > this.#assigned) return;
    // A restarted agent begins at 0, although it has saved what it confirmed.
    const revision = Math.max(report.revision, this.#reports.get(nodeId)?.revision ?? 0);
    this.#reports.set(nodeId, { ...report, revision });
    this.#planCheck();
  }

  /** @throws {ManagerError} UNAVAILABLE if the term ends first */
  async wait(query: ChangeQuery, signal: AbortSignal): Promise<ChangeProgress> {
    const { state, scope, clock } = this.#term;
    let revision = Math.min(query.Revision ?? state.revision, state.revision);
    const untilMs = clock.nowMs() + (query.TimeoutMs ?? WAIT_MS_MAX);
    let isFixed = query.Revision !== undefined;
    while (!scope.isClosed) {
      // The nodes must also confirm what the pass has written because of the change.
      if (!isFixed && this.#reconciled >= revision) [revision, isFixed] = [state.revision, true];
      const Reconciled = this.#reconciled >= revision;
      if (Reconciled) this.#askNodes(revision);
      const Nodes = this.#unconfirmed(revision);
      const Tasks = endingTasks(state, query.Objects);
      const isOver =
        Reconciled &&
        Nodes.every(({ State }) => State !== 'awaited') &&
        Tasks.every(({ NodeID }) => state.find('nodes', NodeID)?.state === 'down');
      if (isOver || clock.nowMs() >= untilMs || signal.aborted) {
        const InForce = isOver && Nodes.every(({ State }) => State !== 'failed');
        const WithoutBans = membersOf(state)
          .filter(({ description }) => !hasFeature(description, 'node-bans'))
          .map(({ description }) => description.hostname);
        return { Revision: revision, InForce, Reconciled, Nodes, Tasks, WithoutBans };
      }
      await this.#nextCheck(untilMs);
    }
    throw new ManagerError({ code: 'UNAVAILABLE' }, 'this manager does not lead the cluster');
  }

  /** @throws {ManagerError} NO_SESSION unless the node has reported its shutdown */
  async waitForDrain(node: NodeRecord, signal: AbortSignal): Promise<DrainProgress> {
    if (!isShuttingDown(node)) {
      throw new ManagerError({ code: 'NO_SESSION' }, `node ${node.id} has reported no shutdown`);
    }
    const query = { Objects: [node.id], TimeoutMs: DRAIN_WAIT_MS };
    const { Tasks, InForce } = await this.wait(query, signal);
    return { hasTasks: Tasks.length > 0, isInForce: InForce };
  }

  unconfirmedRules(): Output<typeof CONFIRMATION_ROUTES.RuleUnconfirmedList> {
    return this.#unconfirmed(this.#protective.revision)
      .filter(({ Objects }) => Objects.length > 0)
      .map(({ OpenPorts: _ports, DownMs: _down, State, ...node }) => ({
        ...node,
        State: State === 'failed' ? 'awaited' : State,
      }));
  }

  get #assigned(): number {
    return Math.max(this.#awaited, this.#protective.revision);
  }

  #askNodes(revision: number): void {
    if (revision <= this.#assigned) return;
    this.#awaited = revision;
    this.#term.reassign();
  }

  #unconfirmed(revision: number): UnconfirmedNode[] {
    const nowMs = this.#term.clock.epochMs();
    return membersOf(this.#term.state).flatMap((node) => {
      const report = this.#reports.get(node.id) ?? { revision: 0 };
      const obstacle = obstacleOf(node, report, revision);
      if (obstacle === undefined) return [];
      const missed = this.#protective.since(report.revision);
      const down = node.state === 'down' && { DownMs: Math.round(nowMs - node.stateSinceMs) };
      return { ID: node.id, Hostname: node.description.hostname, ...obstacle, ...missed, ...down };
    });
  }

  #planCheck(): void {
    if (this.#waits.size > 0) this.#checks.wake(CHECK_DELAY_MS);
  }

  async #nextCheck(untilMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const cancel = this.#term.scope.at(untilMs, resolve);
    this.#waits.add(resolve);
    await promise;
    this.#waits.delete(resolve);
    cancel();
  }
}

export function confirmationRoutes(app: Hono, work: () => Confirmations): void {
  serveRoutes(app, CONFIRMATION_ROUTES, {
    ChangeWait: ({ body, signal }) => work().wait(body, signal),
    RuleUnconfirmedList: () => work().unconfirmedRules(),
  });
}

/** A down node never counts as confirmed, because its tasks may still run. */
function obstacleOf(
  { state, description }: NodeRecord,
  { revision, failedRevision = -1, fault = 'its agent has not answered' }: RevisionReport,
  wanted: number,
): Pick<UnconfirmedNode, 'State' | 'Reason'> | undefined {
  if (state === 'down') return { State: 'down', Reason: 'it is down' };
  if (failedRevision >= wanted) return { State: 'failed', Reason: fault };
  if (revision >= wanted) return undefined;
  if (hasFeature(description, 'rule-confirmation')) return { State: 'awaited', Reason: fault };
  return { State: 'too-old', Reason: 'it runs an older weft, which cannot confirm rules' };
}
