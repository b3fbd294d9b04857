import { CONTENT_TABLES, type ContentKind } from '../spec/content-spec.ts';
import { ManagerError, notFound, type ObjectKind } from '../spec/manager-error.ts';
import type { StateView } from './cluster-state.ts';
import type { TableName, Tables } from './record-keys.ts';
import type {
  ContentRecord,
  NetworkRecord,
  NodeRecord,
  ServiceRecord,
  TaskRecord,
} from './records.ts';
import { slotKeyOf } from './task-states.ts';

/** Maximum number of IDs that the refusal of an ambiguous reference lists. */
const LISTED_IDS_MAX = 10;

/** The node with this id, hostname, or unique beginning of an id. */
export function findNode(view: StateView, reference: string): NodeRecord {
  return resolve(view, {
    table: 'nodes',
    kind: 'node',
    reference,
    nameOf: (n) => n.description.hostname,
    describe: (n) => `${n.id} (${n.role}, ${n.state})`,
  });
}

/** Finds the only node with this hostname that is down. A replaced host is listed twice. */
export function findDownNode(view: StateView, hostname: string): NodeRecord | undefined {
  if (view.find('nodes', hostname) !== undefined) return undefined; // An ID comes before a name.
  const down = [...view.all('nodes')].filter(
    ({ description, state }) => description.hostname === hostname && state === 'down',
  );
  return down.length === 1 ? down[0] : undefined;
}

/** The network with this id, name, or unique beginning of an id; none that has been removed. */
export function findNetwork(view: StateView, reference: string): NetworkRecord {
  return resolve(view, {
    table: 'networks',
    kind: 'network',
    reference,
    nameOf: (n) => n.name,
    isHidden: (n) => n.isRemoved === true,
  });
}

/** The service with this id, name, or unique beginning of an id. */
export function findService(view: StateView, reference: string): ServiceRecord {
  return resolve(view, {
    table: 'services',
    kind: 'service',
    reference,
    nameOf: (s) => s.spec.Name ?? '',
  });
}

/** The secret or config with this id, name, or unique beginning of an id. */
export function findContent(view: StateView, kind: ContentKind, reference: string): ContentRecord {
  return resolve(view, {
    table: CONTENT_TABLES[kind],
    kind,
    reference,
    nameOf: (content) => content.spec.Name,
  });
}

/** The task with this id, name, or unique beginning of an id. */
export function findTask(view: StateView, reference: string): TaskRecord {
  return resolve(view, { table: 'tasks', kind: 'task', reference, nameOf: taskName });
}

/** `<service>.<slot>.<id>`, with the node's id for the slot where tasks have no number. */
export function taskName(task: TaskRecord): string {
  return `${task.serviceName}.${slotKeyOf(task)}.${task.id}`;
}

interface Lookup<N extends TableName> {
  readonly table: N;
  readonly kind: ObjectKind;
  readonly reference: string;
  readonly nameOf: (record: Tables[N]) => string;
  /** Describes one of several matches. The default is the ID. */
  readonly describe?: (record: Tables[N]) => string;
  /** Records that are not found. */
  readonly isHidden?: (record: Tables[N]) => boolean;
}

/**
 * Docker's order: the whole id, then the whole name, then the beginning of an id.
 *
 * @throws {ManagerError} NOT_FOUND, or AMBIGUOUS if several fit equally well
 */
function resolve<N extends TableName>(view: StateView, lookup: Lookup<N>): Tables[N] {
  const { table, kind, reference, nameOf, isHidden = () => false } = lookup;
  const exact = view.find(table, reference);
  if (exact !== undefined && !isHidden(exact)) return exact;
  const all = [...view.all(table)].filter((record) => !isHidden(record));
  const named = all.filter((record) => nameOf(record) === reference);
  const matches =
    named.length > 0 || reference === ''
      ? named
      : all.filter((record) => record.id.startsWith(reference));
  const [match] = matches;
  if (match === undefined || reference === '') throw notFound(kind, reference);
  if (matches.length > 1) {
    const ids = matches.map((record) => lookup.describe?.(record) ?? record.id).sort();
    const listed = ids.length > LISTED_IDS_MAX ? [...ids.slice(0, LISTED_IDS_MAX), '…'] : ids;
    throw new ManagerError(
      { code: 'AMBIGUOUS', kind, matches: matches.length },
      `${kind} ${reference} is ambiguous (${matches.length} matches found): use one of the IDs ${listed.join(', ')}`,
    );
  }
  return match;
}
