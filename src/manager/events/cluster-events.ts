import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import type { StoreEvent } from '../../core/store.ts';
import { type TableName, tableOfKey } from '../state/record-keys.ts';
import type { ContentRecord, NetworkRecord, NodeRecord, ServiceRecord } from '../state/records.ts';

/** What people are told of: tasks change too often, as in the engine. */
export type EventKind = 'node' | 'service' | 'network' | 'secret' | 'config';

/** Something that happened to an object of the cluster (Docker `EventMessage`). */
export interface ClusterEvent {
  readonly Type: EventKind;
  readonly Action: 'create' | 'update' | 'remove';
  readonly Actor: {
    readonly ID: string;
    /** Its name, and after an update what was and what is: `state.old`, `state.new`. */
    readonly Attributes: Readonly<Record<string, string>>;
  };
  readonly scope: 'swarm';
  /** Seconds, and nanoseconds, since the Unix epoch. */
  readonly time: number;
  readonly timeNano: number;
}

/** A value before and after, by the name that it has in events. */
type Change = readonly [name: string, before: string | undefined, after: string | undefined];

/**
 * What a transaction means to people (moby `daemon/events.go`). What changes of a record without
 * showing is no event.
 *
 * @param nowMs - When it was seen, in milliseconds since the Unix epoch.
 */
export function clusterEvents(changes: readonly StoreEvent[], nowMs: number): ClusterEvent[] {
  return changes.flatMap((change) => {
    const key = change.kind === 'put' ? change.entry.key : change.key;
    const table = tableOfKey(key);
    const teller = table === undefined ? undefined : TELLERS[table];
    if (teller === undefined) return [];
    // Under the key of a table there is nothing but its records.
    const before = unlessRemoved(change.previous?.value);
    const after = change.kind === 'put' ? unlessRemoved(change.entry.value) : undefined;
    if (before === undefined && after === undefined) return [];
    const told = teller.tell(before, after);
    if (told === undefined) return [];
    const action = before === undefined ? 'create' : after === undefined ? 'remove' : 'update';
    return [message(teller.kind, action, told, nowMs)];
  });
}

/** To people, a record that is kept for its last users is gone. */
function unlessRemoved(record: unknown): unknown {
  const isRemoved =
    typeof record === 'object' && record !== null && 'isRemoved' in record && record.isRemoved;
  return isRemoved === true ? undefined : record;
}

/** What an event tells of a record: its id and attributes. */
interface Told {
  readonly id: string;
  readonly attributes: Readonly<Record<string, string>>;
}

interface Teller {
  readonly kind: EventKind;
  /** @returns undefined if nothing that shows has changed */
  readonly tell: (before: unknown, after: unknown) => Told | undefined;
}

function teller<R extends { readonly id: string }>(
  kind: EventKind,
  nameOf: (record: R) => string,
  changesOf: (before: R, after: R) => readonly Change[] | undefined,
): Teller {
  const tell = (before: R | undefined, after: R | undefined): Told | undefined => {
    const record = after ?? before;
    if (record === undefined) return undefined;
    const isUpdate = before !== undefined && after !== undefined;
    const changes = isUpdate ? changesOf(before, after) : [];
    if (changes === undefined) return undefined;
    const attributes = { name: nameOf(record), ...attributesOf(changes) };
    return { id: record.id, attributes };
  };
  return { kind, tell: (before, after) => tell(before as R | undefined, after as R | undefined) };
}

const nameOfContent = (content: ContentRecord): string => content.spec.Name;
const nothingMore = (): readonly Change[] => [];

const TELLERS: Readonly<Partial<Record<TableName, Teller>>> = {
  nodes: teller<NodeRecord>('node', (node) => node.description.hostname, nodeChanges),
  services: teller<ServiceRecord>('service', (service) => service.spec.Name ?? '', serviceChanges),
  networks: teller<NetworkRecord>('network', (network) => network.name, nothingMore),
  secrets: teller('secret', nameOfContent, nothingMore),
  configs: teller('config', nameOfContent, nothingMore),
};

/** Reports of keys, ports and the like change a node's record, and nothing that people see of it. */
function nodeChanges(before: NodeRecord, after: NodeRecord): readonly Change[] | undefined {
  const seen = ({ role, availability, labels, description, state, message }: NodeRecord) =>
    JSON.stringify([role, availability, labels, description, state, message]);
  if (seen(before) === seen(after)) return undefined;
  return [
    ['availability', before.availability, after.availability],
    ['role', before.role, after.role],
    ['state', before.state, after.state],
  ];
}

function serviceChanges(before: ServiceRecord, after: ServiceRecord): readonly Change[] {
  return [
    ['image', imageOf(before), imageOf(after)],
    ['replicas', replicasOf(before), replicasOf(after)],
    ['updatestate', before.update?.state, after.update?.state],
  ];
}

function imageOf({ spec }: ServiceRecord): string {
  return spec.TaskTemplate.ContainerSpec.Image ?? '';
}

function replicasOf({ spec }: ServiceRecord): string | undefined {
  return spec.Mode?.Replicated?.Replicas?.toString();
}

function attributesOf(changes: readonly Change[]): Record<string, string> {
  const attributes: Record<string, string> = {};
  for (const [name, before, after] of changes) {
    if (before === after) continue;
    if (before !== undefined) attributes[`${name}.old`] = before;
    if (after !== undefined) attributes[`${name}.new`] = after;
  }
  return attributes;
}

function message(
  Type: EventKind,
  Action: ClusterEvent['Action'],
  { id, attributes }: Told,
  nowMs: number,
): ClusterEvent {
  return {
    Type,
    Action,
    Actor: { ID: id, Attributes: attributes },
    scope: 'swarm',
    time: Math.floor(nowMs / 1_000),
    timeNano: nowMs * NANOSECONDS_PER_MS,
  };
}
