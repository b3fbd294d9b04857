import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { malformed } from '../../protocol/http/manager-error.ts';
import {
  type Filters,
  parseFilters,
  passes,
  passesLabels,
} from '../../protocol/http/query-filters.ts';
import type { ClusterEvent, EventKind } from './cluster-events.ts';

export interface EventQuery {
  /** Bounds in Unix nanoseconds. Setting either also requests past events. */
  readonly sinceNano: number | undefined;
  readonly untilNano: number | undefined;
  readonly filters: Filters;
}

/** Filters by name or ID. weft has no events of daemons, containers, plugins and volumes. */
const OBJECT_FILTERS: readonly (EventKind | 'daemon' | 'container' | 'plugin' | 'volume')[] = [
  'node',
  'service',
  'network',
  'secret',
  'config',
  'daemon',
  'container',
  'plugin',
  'volume',
];
const FILTERS = [...OBJECT_FILTERS, 'event', 'image', 'label', 'scope', 'type'];

const NANOSECONDS_PER_SECOND = 1_000_000_000;
/** Pattern of Unix time in seconds, with up to nine decimal places. */
const UNIX_TIME = /^(\d{1,11})(?:\.(\d{1,9}))?$/;
/** Pattern of a timestamp (RFC 3339 section 5.6). */
const RFC3339 = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)$/i;

/** @throws {ManagerError} MALFORMED if a parameter of `GET /events` is invalid */
export function readEventQuery(query: {
  readonly since: string | undefined;
  readonly until: string | undefined;
  readonly filters: string | undefined;
}): EventQuery {
  const sinceNano = parseTime(query.since, 'since');
  const untilNano = parseTime(query.until, 'until');
  if (untilNano !== undefined && sinceNano !== undefined && untilNano < sinceNano) {
    throw malformed(
      `\`since\` time (${query.since}) cannot be after \`until\` time (${query.until})`,
      'since',
    );
  }
  return { sinceNano, untilNano, filters: parseFilters(query.filters, FILTERS) };
}

/** Converts Unix seconds or RFC 3339 to Unix nanoseconds, or throws MALFORMED. */
export function parseTime(text: string | undefined, name: string): number | undefined {
  if (text === undefined || text === '') return undefined;
  const [, seconds, fraction = ''] = UNIX_TIME.exec(text) ?? [];
  if (seconds !== undefined) {
    return Number(seconds) * NANOSECONDS_PER_SECOND + Number(fraction.padEnd(9, '0'));
  }
  const ms = RFC3339.test(text) ? Date.parse(text) : Number.NaN;
  if (!Number.isNaN(ms)) return ms * NANOSECONDS_PER_MS;
  throw malformed(
    `invalid value for '${name}': ${JSON.stringify(text)}, expected seconds since the Unix epoch, or RFC 3339`,
    name,
  );
}

/** One value of each filter must match, and all labels must match. */
export function matchesFilters(event: ClusterEvent, filters: Filters): boolean {
  const { ID, Attributes } = event.Actor;
  const name = Attributes.name ?? '';
  return (
    passes(filters, 'type', (type) => type === event.Type) &&
    passes(filters, 'event', (action) => action === event.Action) &&
    passes(filters, 'scope', (scope) => scope === event.scope) &&
    // As in Docker, `service=` and the like match an ID or name prefix of any kind of object.
    OBJECT_FILTERS.every((kind) =>
      passes(filters, kind, (wanted) => ID.startsWith(wanted) || name.startsWith(wanted)),
    ) &&
    passes(filters, 'image', (image) => image === ID) &&
    passesLabels(filters, 'label', Attributes)
  );
}
