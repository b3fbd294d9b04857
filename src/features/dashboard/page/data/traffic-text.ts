// Describes traffic in words, for the map and for the tables.
import type { Edge, Refusal } from '../../../../protocol/dashboard-types.ts';
import { formatBytes, formatCount, formatMs } from './figures.ts';
import { hrefOf } from './page-routes.ts';

/** Returns the rate of new flows, or the number of open flows if none is new. */
export function describeRate({
  flowsPerSecond,
  openFlows,
}: Pick<Edge, 'flowsPerSecond' | 'openFlows'>): string {
  return flowsPerSecond > 0 ? `${formatCount(flowsPerSecond)}/s` : `${formatCount(openFlows)} open`;
}

/** Returns the open flows: `5 open, 3 of them established TCP`. */
export function describeOpen({ openFlows, openConnections = openFlows }: Edge): string {
  return `${openFlows} open${openConnections === openFlows ? '' : `, ${openConnections} of them established TCP`}`;
}

/** Returns all figures of an edge in one line. */
export function describeEdge(edge: Edge): string {
  const bytes = `${formatBytes(edge.bytesPerSecond)}/s`;
  return [
    edge.ports.join(', '),
    describeRate(edge),
    ...(edge.connectMs === undefined ? [] : [`connects in ${formatMs(edge.connectMs)}`]),
    describeOpen(edge),
    bytes,
    `${edge.failures} failed`,
  ].join(' · ');
}

/** Returns the rule that has refused flows, or any other reason. */
export function describeReason({
  rule,
  reason,
}: {
  readonly rule?: string | undefined;
  readonly reason: string;
}): string {
  return rule ?? reason.replaceAll('-', ' ');
}

export function refusalHref({ from, to, port }: Refusal): string {
  return hrefOf({ page: 'refused', from: from.name, to: to.name, port });
}
