import { InvalidArgumentError } from 'commander';
import { refused } from '../common/cli-error.ts';
import { definedFields } from '../common/defined-fields.ts';
import type {
  GenericResourceSpec,
  ResourceRequirements,
  TaskSpec,
} from '../common/docker-types.ts';
import { flag, type Parsed, repeatable } from '../common/flags.ts';
import { bytes, cpus, integer, nonEmpty } from '../common/values.ts';

type Limits = Required<NonNullable<ResourceRequirements['Limits']>>;
type Reservations = Required<NonNullable<ResourceRequirements['Reservations']>>;

/** Limits and reservations. A value of 0 means none. */
const SHARED_FLAGS = [
  flag(
    '--limit-cpu <number>',
    'Number of CPUs that a task may use, such as 0.5; 0 for no limit (default: 0)',
    processors,
  ),
  flag(
    '--limit-memory <bytes>',
    'Memory that a task may use, such as 512m; 0 for no limit (default: 0)',
    bytes,
  ),
  flag(
    '--limit-pids <n>',
    'Maximum number of processes in a task; 0 for no limit (default: 0)',
    integer(0),
  ),
  flag(
    '--reserve-cpu <number>',
    'Number of CPUs that a node must have unreserved for a task, such as 0.5 (default: 0)',
    processors,
  ),
  flag(
    '--reserve-memory <bytes>',
    'Memory that a node must have unreserved for a task, such as 512m (default: 0)',
    bytes,
  ),
  flag(
    '--memory-swap <bytes>',
    'Swap that a task may use besides --limit-memory, such as 1g; -1 for no limit',
    swapBytes,
  ),
  flag(
    '--memory-swappiness <n>',
    "Tendency of the kernel to swap a task's memory, from 0 to 100; -1 for the host's setting (default: -1)",
    swappiness,
  ),
];

export const RESOURCE_FLAGS = [
  ...SHARED_FLAGS,
  repeatable(
    '--generic-resource <kind=n>',
    'Reserve for each task a resource that nodes advertise, such as gpu=2',
    genericResource,
  ),
];

export const RESOURCE_CHANGE_FLAGS = [
  ...SHARED_FLAGS,
  repeatable(
    '--generic-resource-add <kind=n>',
    'Add or update the reservation of a resource that nodes advertise, such as gpu=2',
    genericResource,
  ),
  repeatable('--generic-resource-rm <kind>', 'Remove a generic resource reservation', nonEmpty),
];

type ResourceFlags = Partial<Parsed<typeof RESOURCE_FLAGS | typeof RESOURCE_CHANGE_FLAGS>>;

function processors(text: string): number {
  return /^0+(\.0*)?$/.test(text) ? 0 : cpus(text);
}

function swapBytes(text: string): number {
  return text === '-1' ? -1 : bytes(text);
}

function swappiness(text: string): number {
  return text === '-1' ? -1 : integer(0, 100)(text);
}

function genericResource(text: string): GenericResourceSpec {
  const [, kind, count] = /^([^=,\s]+)=(\d{1,9})$/.exec(text) ?? [];
  if (kind === undefined) throw new InvalidArgumentError('expected kind=n, such as gpu=2');
  return { DiscreteResourceSpec: { Kind: kind, Value: Number(count) } };
}

/** @throws {CliError} if the service does not reserve a generic resource that the flags remove */
export function withResources(template: TaskSpec, flags: ResourceFlags): TaskSpec {
  const { Resources: current = {} } = template;
  const limits = definedFields<Limits>({
    NanoCPUs: flags.limitCpu,
    MemoryBytes: flags.limitMemory,
    Pids: flags.limitPids,
  });
  const reservations = definedFields<Reservations>({
    NanoCPUs: flags.reserveCpu,
    MemoryBytes: flags.reserveMemory,
    GenericResources: changedKinds(current.Reservations?.GenericResources, flags),
  });
  const changes = definedFields<Required<ResourceRequirements>>({
    Limits: limits && { ...current.Limits, ...limits },
    Reservations: reservations && { ...current.Reservations, ...reservations },
    SwapBytes: flags.memorySwap,
    MemorySwappiness: flags.memorySwappiness,
  });
  return changes === undefined ? template : { ...template, Resources: { ...current, ...changes } };
}

/** Applies the `--generic-resource` flags to the reservations. Undefined if none is set. */
function changedKinds(
  current: readonly GenericResourceSpec[] | undefined,
  flags: ResourceFlags,
): GenericResourceSpec[] | undefined {
  const { genericResourceRm: removed = [] } = flags;
  const added = [...(flags.genericResource ?? []), ...(flags.genericResourceAdd ?? [])];
  if (added.length + removed.length === 0) return undefined;
  // The map is BOUNDED by the current resources plus those that flags add.
  const kinds = new Map((current ?? []).map((resource) => [kindOf(resource), resource]));
  for (const kind of removed) {
    if (!kinds.delete(kind)) {
      throw refused(`Cannot remove generic resource ${kind}: the service does not reserve it`);
    }
  }
  for (const resource of added) kinds.set(kindOf(resource), resource);
  return [...kinds.values()];
}

function kindOf({ DiscreteResourceSpec, NamedResourceSpec }: GenericResourceSpec): string {
  return (DiscreteResourceSpec ?? NamedResourceSpec)?.Kind ?? '';
}
