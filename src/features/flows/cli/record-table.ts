import { binarySize } from '../../../cli/output/go-values.ts';
import { escapeControls } from '../../../core/control-characters.ts';
import { shortDuration } from '../../../core/durations.ts';
import { describeFault } from '../../../core/phrases.ts';
import type { FlowParty, RecordedFlow } from '../../../protocol/messages/flow-record.ts';

const CELL_GAP = 2;
const MONTHS = 'Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec'.split(' ');

/** Heading, the width that most cells fit into, and the cell of a record. */
type Column = readonly [heading: string, usualWidth: number, cell: (flow: RecordedFlow) => string];

const COLUMNS: readonly Column[] = [
  ['TIME', 19, ({ time }) => formatTime(new Date(time))],
  ['SOURCE', 22, ({ source }) => formatParty(source)],
  ['DESTINATION', 22, ({ destination }) => formatParty(destination)],
  ['PORT', 12, formatPort],
  ['VERDICT', 8, ({ verdict }) => verdict],
  ['END', 12, ({ end }) => end ?? '-'],
  ['SENT', 8, ({ sentBytes }) => binarySize(sentBytes)],
  ['RECEIVED', 8, ({ receivedBytes }) => binarySize(receivedBytes)],
  ['CONNECT', 7, ({ connectMs }) => compactDuration(connectMs)],
  [
    'DURATION',
    8,
    ({ end, durationMs }) => compactDuration(end === undefined ? undefined : durationMs),
  ],
  ['REASON', 0, formatReason],
];

/** Table of flow records that is printed in parts. Columns only grow, so later parts line up. */
export class RecordTable {
  #widths: readonly number[];
  #hasHeadings = false;

  /** @param isGrowing - True if further parts follow the first. The columns then leave room. */
  constructor(isGrowing: boolean) {
    this.#widths = COLUMNS.map(([, usualWidth]) => (isGrowing ? usualWidth : 0));
  }

  /** Formats the next records. The first part begins with the headings. */
  format(flows: readonly RecordedFlow[]): string {
    const rows = flows.map((flow) => COLUMNS.map(([, , cell]) => escapeControls(cell(flow))));
    if (!this.#hasHeadings) rows.unshift(COLUMNS.map(([heading]) => heading));
    this.#hasHeadings = true;
    this.#widths = this.#widths.map((width, column) =>
      rows.reduce((max, cells) => Math.max(max, cells[column]?.length ?? 0), width),
    );
    const pad = (cell: string, column: number) =>
      cell.padEnd((this.#widths[column] ?? 0) + CELL_GAP);
    return rows.map((cells) => `${cells.map(pad).join('').trimEnd()}\n`).join('');
  }
}

/** Formats a time in the local time zone: `Jan 31 12:00:00.000`. */
function formatTime(date: Date): string {
  const day = `${MONTHS[date.getMonth()]} ${String(date.getDate()).padStart(2)}`;
  const ms = String(date.getMilliseconds()).padStart(3, '0');
  return `${day} ${date.toTimeString().slice(0, 8)}.${ms}`;
}

function formatParty({ kind, name, task, node, address }: FlowParty): string {
  if (kind === 'outside' || kind === 'unknown') return `${address} (${kind})`;
  if (task === undefined) return name;
  // The name of a discovered container does not tell its service.
  const own = task === name || task.startsWith(`${name}.`) ? task : `${name}/${task}`;
  return node === undefined ? own : `${own}@${node}`;
}

function formatPort({ protocol, destination: { port }, via }: RecordedFlow): string {
  if (port === undefined) return protocol;
  const published = via !== undefined && via.address === undefined ? `${via.port}->` : '';
  return `${published}${port}/${protocol}`;
}

function compactDuration(ms: number | undefined): string {
  if (ms === undefined) return '-';
  if (ms < 999.5) return `${Number(ms.toPrecision(3))}ms`;
  return ms < 60_000 ? `${Number((ms / 1_000).toPrecision(3))}s` : shortDuration(ms);
}

function formatReason({ verdict, reason, rule, trialRule, ejection }: RecordedFlow): string {
  const own = verdict === 'refused' && reason !== 'rule' ? reason : rule;
  const trial = trialRule === undefined ? undefined : `would be refused by ${trialRule}`;
  const ejected = ejection && `now ejected: ${describeFault(ejection)}`;
  return [own, trial, ejected].filter((part) => part !== undefined).join(', ');
}
