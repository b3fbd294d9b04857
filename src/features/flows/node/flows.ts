import { setMaxListeners } from 'node:events';
import { nearestName } from '../../../core/nearest-name.ts';
import { ipWords, isIpv6, parseIp } from '../../../core/net/ip.ts';
import { PROTO_TCP, PROTO_UDP } from '../../../core/net/packet.ts';
import { mapConcurrently } from '../../../core/promises.ts';
import type { RefusedClient } from '../../../io/nftables/published-port-table.ts';
import type { Named } from '../../../node/common/find-named.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import { type NodeQueries, requireLive } from '../../../node/queries/node-queries.ts';
import type { EjectionLookup } from '../../../protocol/messages/ejection.ts';
import {
  type Cursor,
  FLOW_QUERIES,
  type FlowBatch,
  type FlowNotice,
  type FlowQueryResult,
} from '../../../protocol/messages/flow-messages.ts';
import type { PartyNames, RecordedFlow } from '../../../protocol/messages/flow-record.ts';
import {
  type FlowTerms,
  formatFlowTerms,
  partyNameMatcher,
  partyNamesOf,
} from '../../../protocol/messages/flow-terms.ts';
import type { PairStatistics } from '../../../protocol/pair-statistics.ts';
import { FlowEvent } from '../../../routing-mesh/connections/flow-event.ts';
import { FlowFollower, missingNotice } from './flow-follower.ts';
import { BATCH_FLOWS_MAX, byTime, FlowHistory, type FlowHistoryDeps } from './flow-history.ts';
import { PartyDirectory, type PartyDirectoryDeps } from './party-directory.ts';

/** Maximum time for which a follower's request waits for a record. */
const WAIT_MS = 4_000;
/** Timeout of a node's answer with its newest records. */
const QUERY_TIMEOUT_MS = 5_000;
/** Maximum number of records that all running requests of one query may return. */
const IN_FLIGHT_FLOWS_MAX = 20_000;

export interface FlowsDeps extends PartyDirectoryDeps, Omit<FlowHistoryDeps, 'directory'> {
  readonly queries: Pick<NodeQueries, 'nodes' | 'json' | 'serve'>;
  readonly ejectionOf?: EjectionLookup;
  readonly signal: AbortSignal;
}

export interface FlowQueryOptions {
  /** Maximum number of past records. */
  readonly limit: number;
  readonly signal?: AbortSignal | undefined;
}

/** Flow records of this node, and queries for the records of the whole cluster. */
export class Flows {
  readonly history: FlowHistory;
  readonly directory: PartyDirectory;
  readonly #deps: FlowsDeps;
  /** BOUNDED by the features. */
  readonly #listeners: ((event: FlowEvent) => void)[];

  constructor(deps: FlowsDeps) {
    this.#deps = deps;
    this.directory = new PartyDirectory(deps);
    this.#listeners = [deps.onEvent];
    const onEvent = (event: FlowEvent): void => {
      for (const listener of this.#listeners) listener(event);
    };
    this.history = new FlowHistory({ ...deps, directory: this.directory, onEvent });
    deps.queries.serve(FLOW_QUERIES, {
      newest: ({ body }) => this.history.newest(body.terms, body.limit, body.isFollower),
      after: ({ body }) => this.#nextBatch(body.terms, body.cursor),
    });
  }

  async run(): Promise<void> {
    await this.history.run(this.#deps.signal);
  }

  /** Passes each event of the data plane on to a later feature. */
  listen(listener: (event: FlowEvent) => void): void {
    this.#listeners.push(listener);
  }

  /** Records a client that a restricted published port has refused. */
  addRefusedClient(client: RefusedClient): void {
    const { publishedPort, service = '' } = client.port;
    const event = portRefusalEvent(client, this.#deps.tableClock.nowMs());
    this.history.addPortRefusal(event, publishedPort, this.directory.serviceNamed(service));
  }

  /** Returns the current statistics of the flows that this node counts. */
  async pairs(): Promise<PairStatistics[]> {
    const pairs = await this.history.pairs();
    const nowMs = this.#deps.tableClock.nowMs();
    return pairs.map((pair) => pair.statistics(this.#deps, nowMs));
  }

  /** Queries all nodes. Throws a `LocalApiError` for a name that no object or record has. */
  async query(terms: FlowTerms, options: FlowQueryOptions): Promise<FlowQueryResult> {
    return this.#withEjections((await this.#gather(terms, options, false)).result);
  }

  /** Yields the result of {@link query}, then new records until an abort or the node's stop. */
  async *follow(terms: FlowTerms, options: FlowQueryOptions): AsyncGenerator<FlowQueryResult> {
    const ended = new AbortController();
    const signal = AbortSignal.any([ended.signal, this.#deps.signal, options.signal ?? []].flat());
    setMaxListeners(0, signal); // The request to each node listens.
    const follower = new FlowFollower(this.#deps, terms, signal);
    try {
      const { result, cursors } = await this.#gather(terms, { ...options, signal }, true);
      yield this.#withEjections(result);
      for await (const more of follower.follow(cursors)) yield this.#withEjections(more);
    } finally {
      ended.abort();
    }
  }

  #withEjections(result: FlowQueryResult): FlowQueryResult {
    const flows = result.flows.map((flow) => {
      const { serviceId = '', taskId = '' } = flow.destination;
      const ejection = this.#deps.ejectionOf?.(serviceId, taskId);
      return ejection === undefined ? flow : { ...flow, ejection };
    });
    return { ...result, flows };
  }

  async #gather(
    terms: FlowTerms,
    { limit, signal }: FlowQueryOptions,
    isFollower: boolean,
  ): Promise<{ result: FlowQueryResult; cursors: Map<string, Cursor | undefined> }> {
    const { queries, assignments } = this.#deps;
    const nodes = queries.nodes();
    const body = { terms: formatFlowTerms(terms), limit, isFollower };
    const options = { body, timeoutMs: QUERY_TIMEOUT_MS, ...(signal && { signal }) };
    const cursors = new Map<string, Cursor | undefined>();
    const notices: FlowNotice[] = [];
    let flows: readonly RecordedFlow[] = [];
    let hasMore = false;
    await mapConcurrently(nodes, Math.ceil(IN_FLIGHT_FLOWS_MAX / (limit + 1)), async (node) => {
      try {
        requireLive(node);
        const own = await queries.json(node.id, FLOW_QUERIES.newest, options);
        const merged = [...flows, ...own.flows].sort(byTime);
        flows = merged.slice(Math.max(0, merged.length - limit));
        hasMore ||= own.hasMore || merged.length > limit;
        cursors.set(node.id, own.cursor);
      } catch (error) {
        signal?.throwIfAborted();
        notices.push(missingNotice(node, error));
        cursors.set(node.id, undefined);
      }
    });
    const networks = assignments()?.networks ?? [];
    requireKnownNames(terms, { parties: () => this.directory.everyone(), networks, nodes, flows });
    notices.sort((a, b) => (a.node < b.node ? -1 : 1));
    return { result: { flows, hasMore, notices }, cursors };
  }

  /** Returns the records after a cursor. Waits for some seconds if there is nothing to report. */
  async #nextBatch(terms: FlowTerms, cursor: Cursor | undefined): Promise<FlowBatch> {
    let batch = this.history.after(terms, cursor, BATCH_FLOWS_MAX);
    if (batch.cursor.run !== cursor?.run) return batch;
    const timeout = AbortSignal.timeout(WAIT_MS);
    while (batch.flows.length === 0 && batch.lost === 0 && !timeout.aborted) {
      await this.history.changed(timeout);
      batch = this.history.after(terms, batch.cursor, BATCH_FLOWS_MAX);
    }
    return batch;
  }
}

/** Describes a client that a restricted port has refused, as the data plane describes its refusals. */
function portRefusalEvent({ address, sourcePort, port }: RefusedClient, nowMs: number): FlowEvent {
  const event = new FlowEvent();
  event.kind = 'refused';
  event.refusal = 'restricted-port';
  event.startMs = nowMs;
  event.timeMs = nowMs;
  event.protocol = port.protocol === 'tcp' ? PROTO_TCP : PROTO_UDP;
  event.client.set(...ipWords(address));
  event.clientPort = sourcePort;
  event.server.set(...ipWords(parseIp((isIpv6(address) && port.vip6) || port.vip)));
  event.serverPort = port.targetPort;
  event.isOrigin = true;
  event.isFromHost = true;
  return event;
}

interface KnownNames {
  readonly parties: () => readonly PartyNames[];
  readonly networks: readonly Named[];
  readonly nodes: readonly Named[];
  /** Records that the terms have selected. They can name things that no longer exist. */
  readonly flows: readonly RecordedFlow[];
}

/**
 * Checks the names in terms, except patterns, because a misspelled one would look like no traffic.
 *
 * @throws {LocalApiError} 404 with the first unknown name, and a similar name if there is one
 */
function requireKnownNames(terms: FlowTerms, known: KnownNames): void {
  const { flows, networks, nodes } = known;
  const names = partyNamesOf(terms);
  const recorded = flows.flatMap(({ source, destination }) => [source, destination]);
  const parties = names.length === 0 ? [] : [...known.parties(), ...recorded];
  const partyNames = parties.flatMap(({ name, task }) => [name, task ?? name]);
  const unmatched = names.filter((name) => !parties.some(partyNameMatcher([name])));
  requireAmong('a service, task or container', unmatched, partyNames);
  requireAmong('a network', terms.network, [
    ...networks.map(({ name }) => name),
    ...flows.map(({ network }) => network),
  ]);
  requireAmong('a node', terms.node, [
    ...nodes.flatMap(({ id, name }) => [id, name]),
    ...recorded.flatMap(({ node = '', nodeId = '' }) => [node, nodeId]),
  ]);
}

function requireAmong(kind: string, names: readonly string[] = [], known: readonly string[]): void {
  const name = names.find((one) => !one.includes('*') && !known.includes(one));
  if (name === undefined) return;
  const nearest = nearestName(name, [...new Set(known)].filter(Boolean));
  const hint = nearest === undefined ? '' : `: did you mean ${nearest}?`;
  throw new LocalApiError(404, `Cannot find ${kind} named ${JSON.stringify(name)}${hint}`);
}
