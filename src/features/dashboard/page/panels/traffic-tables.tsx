import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { compareNames } from '../../../../core/natural-order.ts';
import type { Edge, Refusal } from '../../../../protocol/dashboard-types.ts';
import { formatBytes, formatCount, formatMs } from '../data/figures.ts';
import { withKeys } from '../data/list-keys.ts';
import { describeOpen, describeReason, refusalHref } from '../data/traffic-text.ts';
import { partyId } from '../map/map-links.ts';
import { type Column, DataTable, numberColumn } from '../widgets/data-table.tsx';
import { Ago, PartyLink, Warning } from '../widgets/elements.tsx';
import { Icon } from '../widgets/icons.tsx';

/** Number of refusals that show without a click. */
const FIRST_REFUSALS = 3;

const EDGE_COLUMNS: readonly Column<Edge>[] = [
  {
    title: 'From',
    kind: 'key',
    value: ({ from }) => from.name,
    cell: ({ from }) => <PartyLink party={from} />,
  },
  {
    title: 'To',
    kind: 'key',
    value: ({ to }) => to.name,
    cell: ({ to }) => <PartyLink party={to} />,
  },
  { title: 'Ports', kind: 'prose', value: ({ ports }) => ports.join(', ') },
  {
    title: 'Open',
    kind: 'number',
    value: (edge) => edge.openFlows,
    cell: (edge) => <span title={describeOpen(edge)}>{formatCount(edge.openFlows)}</span>,
  },
  numberColumn(
    'New',
    (edge) => edge.flowsPerSecond,
    (rate) => `${formatCount(rate)}/s`,
  ),
  numberColumn(
    'Data',
    (edge) => edge.bytesPerSecond,
    (rate) => `${formatBytes(rate)}/s`,
  ),
  numberColumn('Connect', (edge) => edge.connectMs, formatMs),
  numberColumn('Failed', (edge) => edge.failures, failuresCell),
];

function failuresCell(count: number): VNode {
  return count === 0 ? <span class="quiet">0</span> : <Warning>{formatCount(count)}</Warning>;
}

const byParties = (a: Edge | Refusal, b: Edge | Refusal): number =>
  compareNames(a.from.name, b.from.name) || compareNames(a.to.name, b.to.name);

/** Lists edges, those with failures first. `without` names a column to omit. */
export function EdgeTable(props: {
  readonly label: string;
  readonly edges: readonly Edge[];
  readonly without?: 'From' | 'To';
  readonly empty: string;
}): VNode {
  return (
    <DataTable
      label={props.label}
      empty={props.empty}
      columns={EDGE_COLUMNS.filter(({ title }) => title !== props.without)}
      rows={props.edges.toSorted(
        (a, b) => Math.sign(b.failures) - Math.sign(a.failures) || byParties(a, b),
      )}
      keyOf={({ from, to }) => JSON.stringify([partyId(from), partyId(to)])}
      attributesOf={({ from, to, openConnections = 0 }) => ({
        'data-connections': `${openConnections}`,
        'data-edge': '',
        'data-from': from.name,
        'data-to': to.name,
        'data-refused': 'false',
      })}
    />
  );
}

/** Lists refusals with their reasons. Each refusal links to its page. */
export function RefusalList({ refusals }: { readonly refusals: readonly Refusal[] }): VNode | null {
  const [isOpen, setOpen] = useState(false);
  if (refusals.length === 0) return null;
  // Coarse ages keep the order steady, and still bring a new refusal before the old ones.
  const newestMs = Math.max(...refusals.map(({ lastAtMs }) => lastAtMs));
  const ageOf = ({ lastAtMs }: Refusal): number => Math.floor((newestMs - lastAtMs) / 15_000);
  const sorted = refusals.toSorted(
    (a, b) => +a.isTrial - +b.isTrial || ageOf(a) - ageOf(b) || byParties(a, b),
  );
  const shown = isOpen ? sorted : sorted.slice(0, FIRST_REFUSALS);
  return (
    <div class="refusals">
      <ul aria-label="Refused traffic">
        {withKeys(shown, ({ from, to, reason, rule }) => [from, to, reason, rule]).map(
          ([key, one]) => (
            <li
              key={key}
              class={one.isTrial ? 'trial' : 'refused'}
              data-refusal=""
              data-from={one.from.name}
              data-to={one.to.name}
            >
              <strong>
                <Icon name="refused" /> {one.isTrial ? 'On trial' : 'Refused'}
              </strong>
              <span class="pair">
                <span class="name">{one.from.name}</span> → <span class="name">{one.to.name}</span>{' '}
                {one.port}
              </span>
              <span class="name reason" title={describeReason(one)}>
                {describeReason(one)}
              </span>
              <a
                href={refusalHref(one)}
                aria-label={`Details of ${one.from.name} to ${one.to.name}`}
              >
                Details
              </a>
              <span class="quiet">
                {formatCount(one.count)}×, last <Ago atMs={one.lastAtMs} />
              </span>
            </li>
          ),
        )}
      </ul>
      {refusals.length > FIRST_REFUSALS && (
        <button type="button" class="more" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          {isOpen ? 'Show fewer' : `Show all ${refusals.length} refusals`}
        </button>
      )}
    </div>
  );
}
