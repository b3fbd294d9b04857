import { parseDurationNs } from '../../core/units.ts';
import { parseTime } from '../events/event-query.ts';
import { type Filters, parseFilters, passesLabels } from '../http/query-filters.ts';
import { malformed } from '../spec/manager-error.ts';
import type { NetworkRecord } from '../state/records.ts';

const FILTERS = ['label', 'label!', 'until'];
const NANOSECONDS_PER_MS = 1_000_000;

/**
 * Reads the `filters` of a request to prune (moby `daemon/prune.go`).
 *
 * @param nowMs - Milliseconds since the Unix epoch; an `until` such as `24h` counts back from it.
 * @returns whether a network is asked for
 * @throws {ManagerError} MALFORMED
 */
export function readPruneFilters(
  query: string | undefined,
  nowMs: number,
): (network: NetworkRecord) => boolean {
  const filters = parseFilters(query, FILTERS);
  const untilMs = readUntil(filters, nowMs);
  const spared = filters.get('label!') ?? [];
  return ({ createdAtMs, spec: { Labels = {} } }) =>
    createdAtMs <= untilMs &&
    passesLabels(filters, 'label', Labels) &&
    (spared.length === 0 || !passesLabels(filters, 'label!', Labels));
}

function readUntil(filters: Filters, nowMs: number): number {
  const [until, ...others] = filters.get('until') ?? [];
  if (until === undefined) return Number.POSITIVE_INFINITY;
  if (others.length > 0) throw malformed('more than one until filter specified', 'filters');
  const agoNs = parseDurationNs(until);
  if (agoNs !== undefined) return nowMs - agoNs / NANOSECONDS_PER_MS;
  return (parseTime(until, 'until') ?? Number.POSITIVE_INFINITY) / NANOSECONDS_PER_MS;
}
