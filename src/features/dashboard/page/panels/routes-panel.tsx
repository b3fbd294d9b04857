import type { VNode } from 'preact';
import type { RouteRow } from '../../../../protocol/dashboard-types.ts';
import { LATENCY_BOUNDS_MS, STATUS_CLASSES } from '../../../../protocol/messages/request-counts.ts';
import { formatCount, formatMs, formatPercent } from '../data/figures.ts';
import { type Column, DataTable, numberColumn } from '../widgets/data-table.tsx';
import { Panel, Warning } from '../widgets/elements.tsx';

const rateOf = ({ rates }: RouteRow): number => rates.reduce((sum, rate) => sum + rate, 0);

const COLUMNS: readonly Column<RouteRow>[] = [
  { title: 'Route', kind: 'key', value: ({ route }) => route },
  numberColumn('Port', ({ port }) => port, String),
  numberColumn('Requests', rateOf, (rate) => `${formatCount(rate)}/s`),
  ...STATUS_CLASSES.map((name, at) =>
    numberColumn<RouteRow>(
      name,
      (row) => (rateOf(row) > 0 ? (row.rates[at] ?? 0) / rateOf(row) : undefined),
      (share) => {
        if (share === 0) return <span class="quiet">0</span>;
        return name === '5xx' ? <Warning>{formatPercent(share)}</Warning> : formatPercent(share);
      },
    ),
  ),
  numberColumn('Mean time', ({ latency }) => latency?.meanMs, formatMs),
  numberColumn(
    'p99',
    ({ latency }) => latency && (latency.p99Ms ?? Number.MAX_VALUE),
    (ms) =>
      ms === Number.MAX_VALUE
        ? `> ${formatMs(Math.max(...LATENCY_BOUNDS_MS))}`
        : `≤ ${formatMs(ms)}`,
  ),
];

/** Shows a service's HTTP routes, if it has any. */
export function RoutesPanel({ routes }: { readonly routes: readonly RouteRow[] }): VNode | null {
  if (routes.length === 0) return null;
  return (
    <Panel title="HTTP routes" note="last minute">
      <DataTable
        label="HTTP routes"
        empty="The service has no routes."
        columns={COLUMNS}
        rows={routes}
        keyOf={({ route }) => route}
        attributesOf={({ route }) => ({ 'data-route': route })}
      />
    </Panel>
  );
}
