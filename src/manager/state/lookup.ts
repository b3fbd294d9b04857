import type { ContentKind } from '../../protocol/docker/docker-api.ts';
import { DOCKER_REFUSALS } from '../../protocol/docker/docker-refusals.ts';
import { ManagerError, notFound, type ObjectKind } from '../../protocol/http/manager-error.ts';
import { HTTP_PROXY_NAME } from '../../protocol/options/http-routes.ts';
import { CONTENT_TABLES } from '../spec/content-spec.ts';
import type { StateView } from './cluster-state.ts';
import { type Index, SERVICES_BY_NAME } from './record-indexes.ts';
import { nameKey, type TableName, type Tables } from './record-keys.ts';
import type {
  ContentRecord,
  NetworkRecord,
  NodeRecord,
  SecretRecord,
  ServiceRecord,
  TaskRecord,
} from './records.ts';
import { slotKeyOf } from './task-states.ts';

/** Maximum number of IDs in the error for an ambiguous name or prefix. */
const LISTED_IDS_MAX = 10;

/** Finds a node by ID, hostname or unique ID prefix. */
export function findNode(view: StateView, reference: string): NodeRecord {
  return resolve(view, {
    table: 'nodes',
    kind: 'node',
    reference,
    nameOf: (n) => n.description.hostname,
    describe: (n) => `${n.id} (${n.role}, ${n.state})`,
  });
}

/** Finds the only down node of a hostname, which a replaced host shares with its successor. */
export function findDownNode(view: StateView, hostname: string): NodeRecord | undefined {
  if (view.find('nodes', hostname) !== undefined) return undefined; // IDs outrank hostnames.
  const down = [...view.all('nodes')].filter(
    ({ description, state }) => description.hostname === hostname && state === 'down',
  );
  return down.length === 1 ? down[0] : undefined;
}

/** Finds a network by ID, name or unique ID prefix. Ignores removed networks. */
export function findNetwork(view: StateView, reference: string): NetworkRecord {
  return resolve(view, {
    table: 'networks',
    kind: 'network',
    reference,
    nameOf: (n) => n.name,
    isHidden: (n) => n.isRemoved === true,
  });
}

/** Finds a service by ID, name or unique ID prefix. */
export function findService(view: StateView, reference: string): ServiceRecord {
  return resolve(view, {
    table: 'services',
    kind: 'service',
    reference,
    nameOf: (s) => s.spec.Name ?? '',
    byName: SERVICES_BY_NAME,
  });
}

/** Finds a secret or config by ID, name or unique ID prefix. */
export function findContent(view: StateView, kind: ContentKind, reference: string): ContentRecord {
  return resolve(view, {
    table: CONTENT_TABLES[kind],
    kind,
    reference,
    nameOf: (content) => content.spec.Name,
  });
}

/** Finds a task by ID, name or unique ID prefix. */
export function findTask(view: StateView, reference: string): TaskRecord {
  return resolve(view, { table: 'tasks', kind: 'task', reference, nameOf: taskName });
}

/** Returns `<service>.<slot>.<id>`. Global tasks have the node ID as their slot. */
export function taskName(task: TaskRecord): string {
  return `${task.serviceName}.${slotKeyOf(task)}.${task.id}`;
}

interface Lookup<N extends TableName> {
  readonly table: N;
  readonly kind: ObjectKind;
  readonly reference: string;
  readonly nameOf: (record: Tables[N]) => string;
  /** Index of the names, which spares a scan of a large table. */
  readonly byName?: Index<N>;
  /** Describes a candidate in the error for an ambiguous name. The default is its ID. */
  readonly describe?: (record: Tables[N]) => string;
  /** Returns true for objects that a lookup by name or ID must ignore, such as removed networks. */
  readonly isHidden?: (record: Tables[N]) => boolean;
}

/** Looks in Docker's order: full ID, full name, ID prefix. Throws NOT_FOUND or AMBIGUOUS. */
function resolve<N extends TableName>(view: StateView, lookup: Lookup<N>): Tables[N] {
  const { table, kind, reference, nameOf, isHidden = () => false } = lookup;
  const exact = view.find(table, reference);
  if (exact !== undefined && !isHidden(exact)) return exact;
  const among = (records: Iterable<Tables[N]>, fits: (record: Tables[N]) => boolean) =>
    [...records].filter((record) => fits(record) && !isHidden(record));
  const named = among(
    lookup.byName ? view.select(lookup.byName, reference) : view.all(table),
    (record) => nameOf(record) === reference,
  );
  const matches =
    named.length > 0 || reference === ''
      ? named
      : among(view.all(table), (record) => record.id.startsWith(reference));
  const [match] = matches;
  if (match === undefined || reference === '') throw notFound(kind, reference);
  if (matches.length > 1) {
    const ids = matches.map((record) => lookup.describe?.(record) ?? record.id).sort();
    const listed = ids.length > LISTED_IDS_MAX ? [...ids.slice(0, LISTED_IDS_MAX), '…'] : ids;
    throw new ManagerError(
      { code: 'AMBIGUOUS', kind, matches: matches.length },
      `${kind} ${reference} ${DOCKER_REFUSALS.AMBIGUOUS}${matches.length} matches found): use one of the IDs ${listed.join(', ')}`,
    );
  }
  return match;
}

/** Returns the secret with exactly this name. An ID or a prefix does not match. */
export function secretNamed(view: StateView, name: string): SecretRecord | undefined {
  return view.find('secrets', view.get(nameKey('secrets', name)) ?? '');
}

export function httpNetworkOf(view: StateView): NetworkRecord | undefined {
  const network = view.find('networks', view.get(nameKey('networks', HTTP_PROXY_NAME)) ?? '');
  return network?.isHttp ? network : undefined;
}
