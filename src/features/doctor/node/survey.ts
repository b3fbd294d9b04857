import { setTimeout as delay } from 'node:timers/promises';
import { mapConcurrently } from '../../../core/promises.ts';
import { checkTcpPort } from '../../../io/tcp-checks.ts';
import { findNamed } from '../../../node/common/find-named.ts';
import {
  type NodeQueries,
  type QueriedNode,
  QueryError,
} from '../../../node/queries/node-queries.ts';
import type { Examination } from '../../../protocol/messages/doctor-examination.ts';
import { DOCTOR_QUERIES, type Echo } from '../../../protocol/messages/doctor-messages.ts';
import type { DoctorDeps } from './doctor-deps.ts';
import { type Survey, type SurveyedNode, withoutReplaced } from './doctor-facts.ts';
import { localAddressOf, routeTo } from './peer-route.ts';

/** Maximum number of nodes that examine themselves at a time. */
const NODES_AT_ONCE = 32;
/** Maximum number of peers that a node tests, unless the operator asks for all pairs. */
const SAMPLE_MAX = 32;
/** Maximum number of nodes through which to try an unreachable node. */
const RELAYS_MAX = 2;
/** Timeout of a query that needs no work. Only a frozen agent should exceed the timeout. */
const ECHO_TIMEOUT_MS = 15_000;
/** Timeout of an examination. Each further `SAMPLE_MAX` peers add the timeout of an echo. */
const EXAMINATION_TIMEOUT_MS = 60_000;
/** Number and interval of the checks whether gossip knows the nodes that the leader has reported. */
const GOSSIP_CHECKS = 20;
const GOSSIP_INTERVAL_MS = 100;

export interface SurveyRequest {
  /** Name or ID of the only node whose host and paths to test. */
  readonly node: string | undefined;
  readonly allPairs: boolean;
  readonly signal: AbortSignal;
}

/** Has the nodes examine themselves and their paths. Throws for an unknown node. */
export async function survey(
  { node, clock, diagnostics }: DoctorDeps,
  request: SurveyRequest,
): Promise<Survey> {
  const { queries } = node;
  const { allPairs, signal } = request;
  const known = await settledNodes(queries);
  const nodes = withoutReplaced(known);
  const only = request.node === undefined ? undefined : findNamed('nodes', request.node, nodes).id;
  const ids = nodes.map(({ id }) => id);
  const peersOf = (id: string): readonly string[] => {
    if (only !== undefined && id !== only) return [only];
    return samplePeers(ids, id, only === undefined && !allPairs ? SAMPLE_MAX : ids.length);
  };
  const direct = await mapConcurrently(nodes, NODES_AT_ONCE, async (one): Promise<SurveyedNode> => {
    const isSelected = only === undefined || only === one.id;
    const surveyed = { ...one, localAddress: localAddressOf(node, one.id), isSelected };
    try {
      const target = { host: routeTo(node, one).wireAddress, port: one.port };
      if (!one.isSelf) await greet(queries, one, checkTcpPort(target));
      const examination = await askForExamination(queries, one.id, peersOf(one.id), signal);
      return { ...surveyed, examination };
    } catch (error) {
      if (!(error instanceof QueryError)) throw error;
      return { ...surveyed, failure: error.message };
    }
  });
  const all = await mapConcurrently(direct, NODES_AT_ONCE, async (one) => {
    if (one.examination !== undefined) return one;
    const body = { node: one.id, peers: peersOf(one.id) };
    for (const { id } of relaysTo(one, direct)) {
      const options = { body, signal, timeoutMs: timeoutMsOf(body.peers) };
      const relayed = queries.json(id, DOCTOR_QUERIES.relay, options);
      const examination = await relayed.catch(() => undefined); // The direct failure is reported.
      if (examination !== undefined) return { ...one, examination };
    }
    return one;
  });
  const endpoints = diagnostics
    .endpoints({})
    .flatMap((one) => [one, ...(one.address6 ? [{ ...one, address: one.address6 }] : [])]);
  const replaced = known
    .filter((one) => !nodes.includes(one))
    .map((one) => ({ ...one, isSelected: false }));
  return { nowMs: clock.epochMs(), nodes: [...all, ...replaced], endpoints };
}

/** Selects up to `count` neighbors in the ring of nodes, so both directions of a pair count. */
export function samplePeers(ids: readonly string[], self: string, count: number): string[] {
  const own = ids.indexOf(self);
  return ids.filter((_, index) => {
    const distance = Math.abs(index - own);
    return distance > 0 && Math.min(distance, ids.length - distance) <= count / 2;
  });
}

/** Has a node examine itself and its paths to `peers`. Throws a `QueryError` on silence. */
export function askForExamination(
  queries: NodeQueries,
  id: string,
  peers: readonly string[],
  signal: AbortSignal,
): Promise<Examination> {
  const options = { body: { peers }, signal, timeoutMs: timeoutMsOf(peers) };
  return queries.json(id, DOCTOR_QUERIES.examine, options);
}

/** Asks for an echo. Throws a `QueryError` on silence, early if the port is silent. */
export function greet(
  queries: NodeQueries,
  { id, port }: QueriedNode,
  portState: Promise<string>,
): Promise<Echo> {
  const silent = new AbortController();
  void portState.then((state) => {
    if (state !== 'silent') return;
    silent.abort(new QueryError({ code: 'unreachable' }, `its port ${port}/tcp does not answer`));
  });
  const options = { timeoutMs: ECHO_TIMEOUT_MS, signal: silent.signal };
  return queries.json(id, DOCTOR_QUERIES.echo, options);
}

/** Asks how many probes of a series arrived. Returns undefined if the node does not answer. */
export function askForEcho(
  queries: NodeQueries,
  id: string,
  series = 0,
): Promise<Echo | undefined> {
  const options = { query: { series }, timeoutMs: ECHO_TIMEOUT_MS };
  return queries.json(id, DOCTOR_QUERIES.echo, options).catch(() => undefined);
}

/** Returns the nodes. Waits a moment for the gossip of a node that has just joined. */
async function settledNodes(queries: NodeQueries): Promise<readonly QueriedNode[]> {
  for (let check = 0; check < GOSSIP_CHECKS; check += 1) {
    if (withoutReplaced(queries.nodes()).every(({ state }) => state !== 'unknown')) break;
    await delay(GOSSIP_INTERVAL_MS);
  }
  return queries.nodes();
}

/** Returns some nodes that have queried `target` with success. */
function relaysTo(target: SurveyedNode, nodes: readonly SurveyedNode[]): SurveyedNode[] {
  return nodes
    .filter(({ examination }) =>
      examination?.paths.some((path) => path.to === target.id && path.queryFailure === undefined),
    )
    .slice(0, RELAYS_MAX);
}

function timeoutMsOf(peers: readonly string[]): number {
  return EXAMINATION_TIMEOUT_MS + Math.floor(peers.length / SAMPLE_MAX) * ECHO_TIMEOUT_MS;
}
