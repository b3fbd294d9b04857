import { type Command, InvalidArgumentError } from 'commander';
import { refused } from './cli-error.ts';
import { repeatable } from './command.ts';
import { definedFields } from './defined-fields.ts';
import type { GenericResourceSpec, ResourceRequirements, TaskSpec } from './docker-types.ts';
import { bytes, cpus, integer, nonEmpty, type Parse } from './values.ts';

type Limits = Required<NonNullable<ResourceRequirements['Limits']>>;
type Reservations = Required<NonNullable<ResourceRequirements['Reservations']>>;

/** What tasks may use at most, and what is kept for them; parsed. */
export interface ResourceFlags {
  /** 10^9 is one processor. */
  readonly limitCpu?: number;
  readonly limitMemory?: number;
  readonly limitPids?: number;
  readonly reserveCpu?: number;
  readonly reserveMemory?: number;
  /** -1 is no limit. */
  readonly memorySwap?: number;
  /** 0 to 100; -1 is the host's. */
  readonly memorySwappiness?: number;
  /** Reservations of `service create`. */
  readonly genericResource?: readonly GenericResourceSpec[];
  /** Reservations that `service update` adds; the next field has those that it removes. */
  readonly genericResourceAdd?: readonly GenericResourceSpec[];
  /** Kinds. */
  readonly genericResourceRm?: readonly string[];
}

/**
 * Adds the flags of limits and reservations.
 *
 * @param processors - Reads a number of processors.
 */
export function addResourceFlags(command: Command, processors: Parse<number> = cpus): void {
  command
    .option('--limit-cpu <number>', 'Most processors a task uses, such as 0.5', processors)
    .option('--limit-memory <bytes>', 'Most memory a task uses, such as 512m', bytes)
    .option('--limit-pids <n>', 'Most processes of a task, 0 for no limit', integer(0))
    .option(
      '--reserve-cpu <number>',
      'Processors that a node must have left for a task',
      processors,
    )
    .option('--reserve-memory <bytes>', 'Memory that a node must have left for a task', bytes)
    .option('--memory-swap <bytes>', 'Swap space of a task, -1 for no limit', swapBytes)
    .option('--memory-swappiness <n>', "Swappiness, 0 to 100; -1 for the host's", swappiness);
}

/** Adds `--limit-cpu` and the others to `service update`, where 0 removes a limit. */
export function addResourceChangeFlags(command: Command): void {
  addResourceFlags(command, (text) => (/^0+$/.test(text) ? 0 : cpus(text)));
  command
    .addOption(
      repeatable('--generic-resource-add <kind=n>', 'Add or change a reservation', genericResource),
    )
    .addOption(repeatable('--generic-resource-rm <kind>', 'Remove a reservation', nonEmpty));
}

function swapBytes(text: string): number {
  return text === '-1' ? -1 : bytes(text);
}

function swappiness(text: string): number {
  return text === '-1' ? -1 : integer(0, 100)(text);
}

/** Adds `--generic-resource gpu=2` to `service create`. */
export function addGenericResourceFlag(command: Command): void {
  command.addOption(
    repeatable(
      '--generic-resource <kind=n>',
      'What else a node must have left for a task, such as gpu=2',
      genericResource,
    ),
  );
}

function genericResource(text: string): GenericResourceSpec {
  const [, kind, count] = /^([^=,\s]+)=(\d{1,9})$/.exec(text) ?? [];
  if (kind === undefined) throw new InvalidArgumentError('expected kind=n, such as gpu=2');
  return { DiscreteResourceSpec: { Kind: kind, Value: Number(count) } };
}

/**
 * A task's spec with the resources that the flags ask for.
 *
 * @throws {CliError} if a generic resource that is to be removed is not there
 */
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

/** @returns undefined if no flag changes them */
function changedKinds(
  current: readonly GenericResourceSpec[] | undefined,
  flags: ResourceFlags,
): GenericResourceSpec[] | undefined {
  const { genericResourceRm: removed = [] } = flags;
  const added = [...(flags.genericResource ?? []), ...(flags.genericResourceAdd ?? [])];
  if (added.length + removed.length === 0) return undefined;
  const kinds = new Map((current ?? []).map((resource) => [kindOf(resource), resource])); // BOUNDED by the spec
  for (const kind of removed) {
    if (!kinds.delete(kind)) {
      throw refused(`Cannot remove generic resource ${kind}: the service reserves none of it`);
    }
  }
  for (const resource of added) kinds.set(kindOf(resource), resource);
  return [...kinds.values()];
}

function kindOf({ DiscreteResourceSpec, NamedResourceSpec }: GenericResourceSpec): string {
  return (DiscreteResourceSpec ?? NamedResourceSpec)?.Kind ?? '';
}
