import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { argvOf } from '../../core/service-spec.ts';
import { shellCommand } from '../../core/shell-words.ts';
import type { StoreEvent } from '../../core/store.ts';
import { canaryStateOf } from '../objects/canary-updates.ts';
import { taskName } from '../state/lookup.ts';
import { type TableName, tableOfKey } from '../state/record-keys.ts';
import type {
  ContentRecord,
  NetworkRecord,
  NodeRecord,
  ServiceRecord,
  TaskRecord,
} from '../state/records.ts';

/** As in Docker, tasks produce no events, because they change too often. */
export type EventKind =
  | 'node'
  | 'service'
  | 'network'
  | 'secret'
  | 'config'
  | 'address'
  | 'address-pool';

/** Event that reports a change of a cluster object (Docker `EventMessage`). */
export interface ClusterEvent {
  readonly Type: EventKind;
  readonly Action: 'create' | 'update' | 'remove' | 'run' | 'exec_start';
  readonly Actor: {
    readonly ID: string;
    /** The object's name, and for an update its old and new values, such as `state.old`. */
    readonly Attributes: Readonly<Record<string, string>>;
  };
  readonly scope: 'swarm';
  /** Unix time of the event in seconds. `timeNano` is the same time in nanoseconds. */
  readonly time: number;
  readonly timeNano: number;
  /** True if a service's spec has changed, not only its status. The API omits the field. */
  readonly isSpecChange?: boolean;
}

/** Name of an event attribute, with its values before and after an update. */
type Change = readonly [name: string, before: string | undefined, after: string | undefined];

/** Converts a transaction into Docker events (moby `daemon/events.go`) at Unix time `nowMs`. */
export function clusterEvents(changes: readonly StoreEvent[], nowMs: number): ClusterEvent[] {
  return changes.flatMap((change) => {
    const key = change.kind === 'put' ? change.entry.key : change.key;
    const table = tableOfKey(key);
    if (table === 'tasks' && change.kind === 'put' && change.previous === undefined) {
      return runEvents(change.entry.value as unknown as TaskRecord, nowMs);
    }
    const mapper = table === undefined ? undefined : EVENT_MAPPERS[table];
    if (mapper === undefined) return [];
    // A key's prefix determines the type of its value, so no validation is needed.
    const before = unlessRemoved(change.previous?.value);
    const after = change.kind === 'put' ? unlessRemoved(change.entry.value) : undefined;
    if (before === undefined && after === undefined) return [];
    const execs = table === 'tasks' ? execEvents(before, after, nowMs) : [];
    const actor = mapper.describe(before, after);
    if (actor === undefined) return execs;
    const action = before === undefined ? 'create' : after === undefined ? 'remove' : 'update';
    const event = message(mapper.kind, action, actor, nowMs);
    if (table !== 'services') return [event, ...execs];
    const [old, service] = [before, after] as (ServiceRecord | undefined)[];
    const isSpecChange = JSON.stringify(old?.spec) !== JSON.stringify(service?.spec);
    return [{ ...event, isSpecChange }, ...addressEvents(old, service, nowMs)];
  });
}

/** Lists the event of a new task, which only a task of `weft service run` has. */
function runEvents(task: TaskRecord, nowMs: number): ClusterEvent[] {
  if (!task.isOneOff) return [];
  const command = shellCommand(argvOf(task.spec));
  const attributes = { name: task.serviceName, task: task.id, command };
  return [message('service', 'run', { id: task.serviceId, attributes }, nowMs)];
}

/** Lists the events of the floating addresses that a service has lost or gained. */
function addressEvents(
  before: ServiceRecord | undefined,
  after: ServiceRecord | undefined,
  nowMs: number,
): ClusterEvent[] {
  const onlyIn = (action: ClusterEvent['Action'], one?: ServiceRecord, other?: ServiceRecord) =>
    (one?.addresses ?? [])
      .filter(({ address }) => !other?.addresses?.some((entry) => entry.address === address))
      .map(({ address: id }) => {
        const attributes = { name: id, service: one?.spec.Name ?? '' };
        return message('address', action, { id, attributes }, nowMs);
      });
  return [...onlyIn('remove', before, after), ...onlyIn('create', after, before)];
}

/** Hides a removed object, which the store keeps while it is still in use. */
function unlessRemoved(record: unknown): unknown {
  const isRemoved =
    typeof record === 'object' && record !== null && 'isRemoved' in record && record.isRemoved;
  return isRemoved === true ? undefined : record;
}

interface EventActor {
  readonly id: string;
  readonly attributes: Readonly<Record<string, string>>;
}

interface EventMapper {
  readonly kind: EventKind;
  /** Returns undefined if no field changed that users see. */
  readonly describe: (before: unknown, after: unknown) => EventActor | undefined;
}

function eventMapper<R extends { readonly id: string }>(
  kind: EventKind,
  nameOf: (record: R) => string,
  changesOf: (before: R, after: R) => readonly Change[] | undefined,
): EventMapper {
  const describe = (before: R | undefined, after: R | undefined): EventActor | undefined => {
    const record = after ?? before;
    if (record === undefined) return undefined;
    const isUpdate = before !== undefined && after !== undefined;
    const changes = isUpdate ? changesOf(before, after) : [];
    if (changes === undefined) return undefined;
    const attributes = { name: nameOf(record), ...attributesOf(changes) };
    return { id: record.id, attributes };
  };
  return {
    kind,
    describe: (before, after) => describe(before as R | undefined, after as R | undefined),
  };
}

const nameOfContent = (content: ContentRecord): string => content.spec.Name;
const noChanges = (): readonly Change[] => [];

const EVENT_MAPPERS: Readonly<Partial<Record<TableName, EventMapper>>> = {
  nodes: eventMapper<NodeRecord>('node', (node) => node.description.hostname, nodeChanges),
  services: eventMapper<ServiceRecord>(
    'service',
    (service) => service.spec.Name ?? '',
    serviceChanges,
  ),
  tasks: { kind: 'service', describe: describeMove },
  networks: eventMapper<NetworkRecord>('network', (network) => network.name, noChanges),
  secrets: eventMapper('secret', nameOfContent, noChanges),
  configs: eventMapper('config', nameOfContent, noChanges),
  addresses: eventMapper('address', ({ id }) => id, noChanges),
  'address-pools': eventMapper('address-pool', ({ id }) => id, noChanges),
};

/** Returns undefined if only internal fields changed, such as reported gossip keys. */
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
    [
      'scalereason',
      undefined,
      after.scaled?.atMs === before.scaled?.atMs ? undefined : after.scaled?.reason,
    ],
    ['updatestate', before.update?.state, after.update?.state],
    ['canary', canaryStateOf(before), canaryStateOf(after)],
  ];
}

/** Describes a task's move by rebalancing as an update of its service. */
function describeMove(before: unknown, after: unknown): EventActor | undefined {
  const [old, task] = [before, after] as (TaskRecord | undefined)[];
  if (old === undefined || old.movedTo !== undefined || task?.movedTo === undefined)
    return undefined;
  const nodes = attributesOf([['node', task.nodeId, task.movedTo]]);
  const attributes = { name: task.serviceName, slot: String(task.slot), ...nodes };
  return { id: task.serviceId, attributes };
}

/** Lists the event of a command that a manager has asked to run in a task. */
function execEvents(before: unknown, after: unknown, nowMs: number): ClusterEvent[] {
  const [old, task] = [before, after] as (TaskRecord | undefined)[];
  if (old === undefined || task?.lastExec === undefined) return [];
  const { id, ...command } = task.lastExec;
  if (id === old.lastExec?.id) return [];
  const attributes = { name: task.serviceName, task: taskName(task), ...command };
  return [message('service', 'exec_start', { id: task.serviceId, attributes }, nowMs)];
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
  { id, attributes }: EventActor,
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
