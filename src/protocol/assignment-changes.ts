// The leader's complete set and changes of assignments, and the node's merge of them.

import { isSameJson } from '../core/json-values.ts';
import { routesOf } from './http-protocol.ts';
import {
  ASSIGNMENT_FIELDS,
  type AssignmentChange,
  type AssignmentSet,
  type FieldName,
  type FieldSent,
  type ServiceAssignment,
  type TaskAssignment,
} from './session-protocol.ts';

type ItemOf<Name extends FieldName<'items' | 'once'>> = NonNullable<AssignmentSet[Name]>[number];

/**
 * Everything that the leader sends to a node, with the lists indexed by ID. No field is optional.
 * An item that is sent once is a function, which runs only then, and returns undefined if it is gone.
 */
export type Assignments = {
  readonly [Name in FieldName<FieldSent>]: Name extends FieldName<'items'>
    ? ReadonlyMap<string, ItemOf<Name>>
    : Name extends FieldName<'once'>
      ? ReadonlyMap<string, () => ItemOf<Name> | undefined>
      : AssignmentSet[Name];
};

/** Message under construction. It has the type `Message` once the loops have covered every row. */
type Draft<Message> = { -readonly [Name in keyof Message]?: unknown };

const NEVER = namesOf('never');
const ALWAYS = namesOf('always');
const CHANGED = namesOf('changed');
const REPLACED = namesOf('replaced');
const ITEMS = namesOf('items');
const ONCE = namesOf('once');

function namesOf<Sent extends FieldSent>(sent: Sent): FieldName<Sent>[] {
  const rows = Object.entries(ASSIGNMENT_FIELDS).filter(([, row]) => row.sent === sent);
  return rows.map(([name]) => name as FieldName<Sent>);
}

/** Builds the first message of a session, which carries all of the node's assignments. */
export function completeSet(assignments: Assignments): AssignmentSet {
  const set: Draft<AssignmentSet> = {};
  for (const name of [...NEVER, ...ALWAYS, ...REPLACED])
    if (assignments[name] !== undefined) set[name] = assignments[name];
  for (const name of CHANGED) {
    const value = valueOrUnset(assignments, name);
    if (!isSameJson(value, ASSIGNMENT_FIELDS[name].unset)) set[name] = value;
  }
  for (const name of ITEMS) set[name] = listOf(assignments[name]);
  for (const name of ONCE)
    set[name] = [...assignments[name].values()].flatMap((item) => item() ?? []);
  return set as AssignmentSet;
}

/** Checks for a difference that no change can carry. */
export function needsCompleteSet(before: Assignments, after: Assignments): boolean {
  return NEVER.some((name) => !isSameJson(before[name], after[name]));
}

/** Returns undefined if nothing changed. A value that keeps its identity costs no comparison. */
export function changeBetween(
  before: Assignments,
  after: Assignments,
): AssignmentChange | undefined {
  const change: Draft<AssignmentChange> = {};
  for (const name of CHANGED) {
    const value = valueOrUnset(after, name);
    if (!isSameJson(valueOrUnset(before, name), value)) change[name] = value;
  }
  for (const name of REPLACED)
    if (after[name] !== undefined && !isSameJson(before[name], after[name]))
      change[name] = after[name];
  for (const name of ONCE) {
    if (before[name] === after[name]) continue;
    const added = [...after[name]].flatMap(([id, item]) =>
      before[name].has(id) ? [] : (item() ?? []),
    );
    if (added.length > 0) change[name] = added;
  }
  let isSame = Object.keys(change).length === 0;
  for (const name of ITEMS) {
    const { items, removed } = differenceOf(before[name], after[name]);
    change[name] = items;
    change[ASSIGNMENT_FIELDS[name].removed] = removed;
    isSame &&= items.length + removed.length === 0;
  }
  for (const name of ALWAYS) {
    change[name] = after[name];
    isSame &&= isSameJson(before[name], after[name]);
  }
  return isSame ? undefined : (change as AssignmentChange);
}

/** Applies an incremental update. The result shares its unchanged lists with `known`. */
export function applyChange(known: AssignmentSet, change: AssignmentChange): AssignmentSet {
  const next: Draft<AssignmentSet> = { ...known };
  for (const name of [...ALWAYS, ...CHANGED, ...REPLACED])
    if (change[name] !== undefined) next[name] = change[name];
  for (const name of ITEMS)
    next[name] = merge(known[name], change[name], change[ASSIGNMENT_FIELDS[name].removed]);
  for (const name of ONCE) next[name] = merge(known[name], change[name]);
  return withoutUnusedContents(next as AssignmentSet);
}

function withoutUnusedContents({ contents: all = [], ...rest }: AssignmentSet): AssignmentSet {
  if (all.length === 0) return rest;
  const used = usedContents(rest.tasks, rest.services);
  const contents = all.filter(({ id }) => used.has(id));
  return contents.length === 0 ? rest : { ...rest, contents };
}

/**
 * Lists the secrets, configs and credentials of tasks that may still start, and the certificates if
 * such a task is the HTTP proxy's. Other contents must go.
 */
export function usedContents(
  tasks: readonly TaskAssignment[],
  services: readonly ServiceAssignment[] = [],
): ReadonlySet<string> {
  const wanted = tasks.filter(({ desiredState }) => desiredState === 'running');
  const proxy = services.find(({ httpProxy }) => httpProxy !== undefined);
  const hasProxy = wanted.some(({ serviceId }) => serviceId === proxy?.id);
  const routes = hasProxy ? services.flatMap(({ http }) => routesOf(http)) : [];
  return new Set([
    ...routes.flatMap(({ certificateId = [], authId = [] }) => [certificateId, authId].flat()),
    ...wanted.flatMap(({ files = [], container }) => [
      ...files.map(({ contentId }) => contentId),
      ...(container?.registryAuthId === undefined ? [] : [container.registryAuthId]),
    ]),
  ]);
}

function valueOrUnset(assignments: Assignments, name: FieldName<'changed'>): unknown {
  return assignments[name] ?? ASSIGNMENT_FIELDS[name].unset;
}

type Index = ReadonlyMap<string, unknown>;

interface Difference {
  readonly items: readonly unknown[];
  readonly removed: readonly string[];
}

const NO_DIFFERENCE: Difference = { items: [], removed: [] };
/** Caches for the immutable indexes that all sessions share, so that only the first one pays. */
const LISTS = new WeakMap<Index, readonly unknown[]>();
const DIFFERENCES = new WeakMap<Index, WeakMap<Index, Difference>>();

function listOf(index: Index): readonly unknown[] {
  const list = LISTS.get(index) ?? [...index.values()];
  LISTS.set(index, list);
  return list;
}

function differenceOf(before: Index, after: Index): Difference {
  if (before === after) return NO_DIFFERENCE;
  const known = DIFFERENCES.get(before)?.get(after);
  if (known !== undefined) return known;
  const items: unknown[] = [];
  for (const [id, item] of after) if (!isSameJson(before.get(id), item)) items.push(item);
  const difference = { items, removed: [...before.keys()].filter((id) => !after.has(id)) };
  DIFFERENCES.set(before, new WeakMap([[after, difference]]));
  return difference;
}

type Items = readonly { readonly id: string }[];

/** Index of the newest version of each merged list, which the next merge takes over. */
const MERGED = new WeakMap<Items, Map<string, Items[number]>>();

function merge(known: Items = [], changed: Items = [], removed: readonly string[] = []): Items {
  if (changed.length === 0 && removed.length === 0) return known;
  const items = MERGED.get(known) ?? new Map(known.map((item) => [item.id, item]));
  MERGED.delete(known);
  for (const id of removed) items.delete(id);
  for (const item of changed) items.set(item.id, item);
  const merged = [...items.values()];
  MERGED.set(merged, items);
  return merged;
}
