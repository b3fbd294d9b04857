import type { RefusalExplanation } from '../../../protocol/dashboard-types.ts';
import type { RefusalQuery } from './dashboard-app.ts';
import type { DashboardNode } from './dashboard-host.ts';

/** Maximum number of records among which the client of a refusal is searched. */
const RECORDS_MAX = 200;
/** Kinds of clients behind the names of a pair's side that stand for many clients. */
const KIND_OF_GROUP: ReadonlyMap<string, string> = new Map([
  ['containers', 'container'],
  ['outside', 'outside'],
  ['unknown', 'unknown'],
]);

type Sources = Pick<DashboardNode, 'flows' | 'diagnostics' | 'assignments'>;

/** Explains a refused flow as `weft rules check` does. Throws for an unknown party or port. */
export async function explainRefusal(
  node: Sources,
  query: RefusalQuery,
  signal: AbortSignal,
): Promise<RefusalExplanation> {
  const { result, outcomes, explanation, command, composeEdit } = node.diagnostics.checkRules({
    from: await clientOf(node, query, signal),
    to: query.to,
    ports: query.port === 'icmp' ? 'ping' : query.port,
  });
  const isAllowed = result === 'allowed';
  const rule = outcomes.find((outcome) => outcome.isAllowed === isAllowed)?.rule;
  // For allowed traffic, the check has the command that would refuse the traffic.
  return {
    isAllowed,
    ...(rule && { rule }),
    explanation,
    ...(!isAllowed && command && (composeEdit ? { composeEdit } : { command })),
  };
}

/** Returns the client in the words of a rule. The newest refused client represents a group. */
async function clientOf(
  { flows, assignments }: Sources,
  { from, to }: RefusalQuery,
  signal: AbortSignal,
): Promise<string> {
  if (from.startsWith('host:')) return 'hosts';
  const kind = KIND_OF_GROUP.get(from);
  if (kind === undefined || assignments?.services.some(({ name }) => name === from)) return from;
  const terms = { to: [to], outcomes: ['refused', 'trial'] } as const;
  const found = await flows.query(terms, { limit: RECORDS_MAX, signal });
  return found.flows.findLast(({ source }) => source.kind === kind)?.source.address ?? from;
}
