import type { Clock } from '../../../core/capabilities.ts';
import { errorText } from '../../../core/coded-error.ts';
import type { NodeQueries, QueriedNode } from '../../../node/queries/node-queries.ts';
import {
  DASHBOARD_QUERIES,
  type NodeReport,
} from '../../../protocol/messages/dashboard-messages.ts';

/** Timeout after which a node with an open query counts as not answering. */
export const SILENCE_MS = 1_200;
/** Timeout of the first query, which includes a TLS handshake and loads code on the node. */
export const FIRST_SILENCE_MS = 3_000;
/** Timeout after which a query is given up, so that the next one uses a new connection. */
const QUERY_TIMEOUT_MS = 4_000;
/** Maximum number of queries per round. In a larger cluster, the nodes take turns. */
export const QUERIES_PER_ROUND_MAX = 50;
/** Maximum difference of two clocks that is not corrected. */
const CLOCK_SLACK_MS = 1_000;

export interface Observation {
  readonly node: QueriedNode;
  /** Last report of the node, which may be old. */
  readonly last?: {
    readonly report: NodeReport;
    /** Arrival time, in milliseconds since the Unix epoch. */
    readonly atMs: number;
    /** Difference that converts a time of the report to this host's clock. */
    readonly offsetMs: number;
  };
  /** Reason why the node does not answer now, such as `it does not answer`. */
  readonly silence?: string;
}

interface Poll {
  last?: Observation['last'];
  failure?: string | undefined;
  /** Monotonic start time of the latest query. */
  askedAtMs: number;
  /** Query that has not ended. */
  open?: Promise<void> | undefined;
}

/** Collects the reports of all nodes. Each node has its own query, so no node delays another. */
export class ReportCollector {
  readonly #clock: Clock;
  readonly #queries: Pick<NodeQueries, 'nodes' | 'json'>;
  /** Polls by node ID. The map is BOUNDED by the cluster's nodes. */
  #polls = new Map<string, Poll>();

  constructor(clock: Clock, queries: Pick<NodeQueries, 'nodes' | 'json'>) {
    this.#clock = clock;
    this.#queries = queries;
  }

  /** Queries the nodes that have no open query. Resolves when all open queries have ended. */
  async poll(signal: AbortSignal): Promise<void> {
    const nodes = this.#queries.nodes();
    const fresh = (): Poll => ({ askedAtMs: Number.NEGATIVE_INFINITY });
    const polls = nodes.map((node) => ({ node, poll: this.#polls.get(node.id) ?? fresh() }));
    this.#polls = new Map(polls.map(({ node, poll }) => [node.id, poll]));
    const due = polls
      .filter(
        ({ node, poll }) => poll.open === undefined && !node.isTooOld && node.state !== 'dead',
      )
      .sort((a, b) => a.poll.askedAtMs - b.poll.askedAtMs || 0)
      .slice(0, QUERIES_PER_ROUND_MAX);
    for (const { node, poll } of due) {
      poll.open = this.#ask(node.id, poll, signal).then(() => {
        poll.open = undefined;
      });
    }
    await Promise.all(polls.map(({ poll }) => poll.open));
  }

  observations(): Observation[] {
    return this.#queries.nodes().map((node) => {
      const poll = this.#polls.get(node.id);
      const silence = node.state === 'dead' ? 'gossip has declared it dead' : this.#silence(poll);
      return { node, ...(poll?.last && { last: poll.last }), ...(silence && { silence }) };
    });
  }

  #silence(poll: Poll | undefined): string | undefined {
    if (poll?.failure !== undefined || poll?.open === undefined) return poll?.failure;
    const limitMs = poll.last === undefined ? FIRST_SILENCE_MS : SILENCE_MS;
    return this.#clock.nowMs() - poll.askedAtMs >= limitMs ? 'no answer has arrived' : undefined;
  }

  async #ask(nodeId: string, poll: Poll, signal: AbortSignal): Promise<void> {
    poll.askedAtMs = this.#clock.nowMs();
    const startMs = this.#clock.epochMs();
    try {
      const options = { timeoutMs: QUERY_TIMEOUT_MS, signal };
      const report = await this.#queries.json(nodeId, DASHBOARD_QUERIES.report, options);
      const atMs = this.#clock.epochMs();
      const agrees =
        report.nowMs > startMs - CLOCK_SLACK_MS && report.nowMs < atMs + CLOCK_SLACK_MS;
      const offsetMs = agrees ? 0 : Math.round((atMs - report.nowMs) / 1_000) * 1_000;
      poll.last = { report, atMs, offsetMs };
      poll.failure = undefined;
    } catch (error) {
      poll.failure = errorText(error);
    }
  }
}
