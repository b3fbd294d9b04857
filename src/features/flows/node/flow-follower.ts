import type { Clock } from '../../../core/capabilities.ts';
import { missingSentence } from '../../../core/phrases.ts';
import { abortable } from '../../../core/promises.ts';
import { pause } from '../../../node/common/pause.ts';
import {
  downError,
  missingNode,
  type NodeQueries,
  type QueriedNode,
} from '../../../node/queries/node-queries.ts';
import {
  type Cursor,
  FLOW_QUERIES,
  type FlowBatch,
  type FlowNotice,
  type FlowQueryResult,
} from '../../../protocol/messages/flow-messages.ts';
import type { RecordedFlow } from '../../../protocol/messages/flow-record.ts';
import { type FlowTerms, formatFlowTerms } from '../../../protocol/messages/flow-terms.ts';
import { BATCH_FLOWS_MAX, byTime } from './flow-history.ts';

/** Time for which a record waits for older records of other nodes. */
const HOLD_MS = 250;
/** Interval between attempts to reach a missing node, and between searches for new nodes. */
const RETRY_INTERVAL_MS = 1_000;
/** Interval between two requests to a node that has few records. */
const REQUEST_INTERVAL_MS = 50;

export interface FlowFollowerDeps {
  readonly clock: Clock;
  readonly queries: Pick<NodeQueries, 'nodes' | 'json'>;
}

interface Followed {
  cursor: Cursor | undefined;
  isMissing: boolean;
  isReading: boolean;
}

/** Records of one answer that the reader has not received. */
interface Held {
  readonly nodeId: string;
  readonly dueMs: number;
  flows: readonly RecordedFlow[];
}

/**
 * Reader of the new records of all nodes, merged by time. Each node gets a request only while few
 * of its records are held, so a slow reader leaves the records in the nodes' rings.
 */
export class FlowFollower {
  readonly #deps: FlowFollowerDeps;
  readonly #terms: FlowTerms;
  readonly #signal: AbortSignal;
  readonly #startMs: number;
  /** BOUNDED by the nodes of the cluster. */
  readonly #nodes = new Map<string, Followed>();
  /** BOUNDED by two batches per node. */
  #held: Held[] = [];
  /** Notices by node and kind. BOUNDED by the nodes of the cluster. */
  readonly #notices = new Map<string, FlowNotice>();
  #arrived = Promise.withResolvers<void>();
  #taken = Promise.withResolvers<void>();

  /** @param signal - Signal that ends all requests. */
  constructor(deps: FlowFollowerDeps, terms: FlowTerms, signal: AbortSignal) {
    const { since: _since, ...timeless } = terms;
    this.#deps = deps;
    this.#terms = timeless;
    this.#signal = signal;
    this.#startMs = deps.clock.nowMs();
  }

  /** Yields the records after the cursors, by node id. Undefined marks a node known as missing. */
  async *follow(cursors: ReadonlyMap<string, Cursor | undefined>): AsyncGenerator<FlowQueryResult> {
    for (const [id, cursor] of cursors) {
      this.#nodes.set(id, { cursor, isMissing: cursor === undefined, isReading: false });
    }
    void this.#watchNodes();
    while (!this.#signal.aborted) {
      const waitMs = (this.#held[0]?.dueMs ?? Infinity) - this.#deps.clock.nowMs();
      if (waitMs <= 0 || this.#notices.size > 0 || this.#isAnyFull()) {
        yield this.#take();
        continue;
      }
      const timer = waitMs < Infinity ? setTimeout(this.#arrived.resolve, waitMs) : undefined;
      await this.#wait(this.#arrived.promise);
      clearTimeout(timer);
      this.#arrived = Promise.withResolvers();
    }
  }

  /** Removes the notices, the records that are due, and all records that are older than those. */
  #take(): FlowQueryResult {
    const nowMs = this.#deps.clock.nowMs();
    const due = this.#held.filter(({ dueMs, nodeId }) => dueMs <= nowMs || this.#isFull(nodeId));
    const until =
      due
        .map(({ flows }) => flows.at(-1)?.time ?? '')
        .sort()
        .at(-1) ?? '';
    const flows = this.#held.flatMap((held) => held.flows.filter(({ time }) => time <= until));
    for (const held of this.#held) held.flows = held.flows.filter(({ time }) => time > until);
    this.#held = this.#held.filter((held) => held.flows.length > 0);
    const notices = [...this.#notices.values()];
    this.#notices.clear();
    this.#taken.resolve();
    this.#taken = Promise.withResolvers();
    return { flows: flows.sort(byTime), hasMore: false, notices };
  }

  #isFull(nodeId: string): boolean {
    const own = this.#held.filter((held) => held.nodeId === nodeId);
    return own.reduce((sum, { flows }) => sum + flows.length, 0) >= BATCH_FLOWS_MAX;
  }

  #isAnyFull(): boolean {
    return [...this.#nodes.keys()].some((id) => this.#isFull(id));
  }

  async #watchNodes(): Promise<void> {
    while (!this.#signal.aborted) {
      const nodes = this.#deps.queries.nodes();
      for (const [id, { isReading }] of this.#nodes) {
        if (!isReading && !nodes.some((node) => node.id === id)) this.#nodes.delete(id);
      }
      for (const node of nodes) {
        const state = this.#nodes.get(node.id) ?? newcomer();
        this.#nodes.set(node.id, state);
        if (state.isReading) continue;
        // The managers report a joining node before gossip does, and before the node answers.
        const isJoining = node.state === 'unknown' && state.cursor === undefined;
        if (node.state === 'dead') this.#markMissing(node, state, downError());
        else if (!isJoining) void this.#readNode(node, state);
      }
      await pause(RETRY_INTERVAL_MS, this.#signal);
    }
  }

  /** Reads the records of a node until a request fails. */
  async #readNode(node: QueriedNode, state: Followed): Promise<void> {
    const { queries, clock } = this.#deps;
    const signal = this.#signal;
    state.isReading = true;
    try {
      while (!signal.aborted) {
        // A node without a cursor may have older records, which the reader has not asked for.
        const since = [`${Math.ceil(clock.nowMs() - this.#startMs)}ms`];
        const terms = formatFlowTerms(state.cursor ? this.#terms : { ...this.#terms, since });
        const body = { terms, cursor: state.cursor };
        const batch = await queries.json(node.id, FLOW_QUERIES.after, { body, signal });
        this.#hold(node, state, batch);
        if (batch.flows.length < BATCH_FLOWS_MAX) await pause(REQUEST_INTERVAL_MS, signal);
        while (this.#isFull(node.id) && !signal.aborted) await this.#wait(this.#taken.promise);
      }
    } catch (error) {
      this.#markMissing(node, state, error);
    }
    state.isReading = false;
  }

  #hold({ id, name }: QueriedNode, state: Followed, { flows, lost, cursor }: FlowBatch): void {
    const hasRestarted = state.cursor !== undefined && state.cursor.run !== cursor.run;
    if (state.isMissing || hasRestarted) {
      const gap = hasRestarted ? ': its agent has restarted, and unread records are lost' : '';
      this.#notify(id, { notice: 'back', node: name, message: `Node ${name} is back${gap}` });
    }
    state.isMissing = false;
    state.cursor = cursor;
    if (lost > 0) {
      const count = lost + (this.#notices.get(`${id} lost`)?.count ?? 0);
      const message = `Node ${name} discarded ${count} records before they were read`;
      this.#notify(id, { notice: 'lost', node: name, count, message });
    }
    if (flows.length === 0) return;
    const dueMs = this.#deps.clock.nowMs() + HOLD_MS;
    this.#held.push({ nodeId: id, dueMs, flows: flows.toSorted(byTime) });
    this.#arrived.resolve();
  }

  #markMissing(node: QueriedNode, state: Followed, error: unknown): void {
    if (!state.isMissing) this.#notify(node.id, missingNotice(node, error));
    state.isMissing = true;
  }

  #notify(nodeId: string, notice: FlowNotice): void {
    const key = `${nodeId} ${notice.notice}`;
    this.#notices.delete(key); // The newest notice comes last.
    this.#notices.set(key, notice);
    this.#arrived.resolve();
  }

  async #wait(event: Promise<void>): Promise<void> {
    await abortable(event, this.#signal).catch(() => {});
  }
}

function newcomer(): Followed {
  return { cursor: undefined, isMissing: false, isReading: false };
}

/** Describes a node whose query has failed with `error`. */
export function missingNotice(node: QueriedNode, error: unknown): FlowNotice {
  return { notice: 'missing', node: node.name, message: missingSentence(missingNode(node, error)) };
}
