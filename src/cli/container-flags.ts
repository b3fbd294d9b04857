import { type Command, InvalidArgumentError, Option } from 'commander';
import { usageError } from './cli-error.ts';
import { addSwitch, repeatable } from './command.ts';
import { definedFields } from './defined-fields.ts';
import type { ContainerSpec, TaskSpec } from './docker-types.ts';
import { duration, label, nonEmpty, type Pair, type Parse } from './values.ts';
import { splitWords } from './words.ts';

/** The flags of a container that `service create` and `service update` share, parsed. */
export interface ContainerFlags {
  readonly user?: string;
  readonly workdir?: string;
  readonly hostname?: string;
  readonly entrypoint?: readonly string[];
  readonly stopSignal?: string;
  /** Nanoseconds. */
  readonly stopGracePeriod?: number;
  readonly init?: boolean;
  readonly readOnly?: boolean;
  readonly tty?: boolean;
  readonly oomScoreAdj?: number;
  readonly capAdd?: readonly string[];
  readonly capDrop?: readonly string[];
  readonly logDriver?: string;
  readonly logOpt?: readonly Pair[];
}

/**
 * Adds the flags of {@link ContainerFlags}.
 *
 * @param text - Reads texts: `service update` takes an empty one, which restores the default.
 */
export function addContainerFlags(command: Command, text: Parse<string>): void {
  command
    .option('-u, --user <user>', 'User name, or uid[:gid]', text)
    .option('-w, --workdir <directory>', 'Working directory of the command', text)
    .option('--hostname <name>', 'Host name of the tasks', text)
    .option('--entrypoint <command line>', "Program in place of the image's", splitWords)
    .option('--stop-signal <signal>', 'Signal that asks a task to end (default SIGTERM)', text)
    .option(
      '--stop-grace-period <duration>',
      'Time between the stop signal and SIGKILL (default 10s)',
      duration,
    );
  addSwitch(command, '--init', 'Run an init process that forwards signals and reaps processes');
  addSwitch(command, '--read-only', "Mount the container's root file system as read only");
  addSwitch(command, '-t, --tty', 'Allocate a pseudo-TTY');
  command
    .option('--oom-score-adj <n>', 'Adjustment of the OOM score, -1000 to 1000', oomScore)
    .addOption(repeatable('--cap-add <capability>', 'Add a Linux capability', nonEmpty))
    .addOption(repeatable('--cap-drop <capability>', 'Drop a Linux capability', nonEmpty))
    .option('--log-driver <driver>', "Logging driver of the tasks' containers", nonEmpty)
    .addOption(repeatable('--log-opt <name=value>', 'Option of the logging driver', label))
    .addOption(windowsOnly('--isolation <mode>'))
    .addOption(windowsOnly('--credential-spec <spec>'));
}

function oomScore(text: string): number {
  const score = /^-?\d{1,4}$/.test(text) ? Number(text) : Number.NaN;
  if (Math.abs(score) <= 1_000) return score;
  throw new InvalidArgumentError('expected a whole number from -1000 to 1000');
}

/** A flag that scripts may have with a value that asks for nothing. */
function windowsOnly(flags: string): Option {
  return new Option(flags).hideHelp().argParser((text) => {
    if (text === '' || text === 'default') return text;
    throw new InvalidArgumentError('it is for containers of Windows, and nodes are Linux hosts');
  });
}

/** Changes a container's spec as the flags ask for; the caller applies `--entrypoint`. */
export function withContainerFlags(container: ContainerSpec, flags: ContainerFlags): ContainerSpec {
  const { capAdd = [], capDrop = [] } = flags;
  return {
    ...container,
    ...definedFields({
      User: flags.user,
      Dir: flags.workdir,
      Hostname: flags.hostname,
      StopSignal: flags.stopSignal,
      StopGracePeriod: flags.stopGracePeriod,
      Init: flags.init,
      ReadOnly: flags.readOnly,
      TTY: flags.tty,
      OomScoreAdj: flags.oomScoreAdj,
    }),
    ...(capAdd.length + capDrop.length === 0 ? {} : changeCapabilities(container, capAdd, capDrop)),
  };
}

/**
 * A task's spec with the logging driver that the flags ask for. Its options replace those of before.
 *
 * @throws {CliError} if there are options without a driver
 */
export function withLogDriver(template: TaskSpec, flags: ContainerFlags): TaskSpec {
  const { logDriver: name, logOpt: options = [] } = flags;
  if (name === undefined) {
    if (options.length === 0) return template;
    throw usageError('Cannot use --log-opt alone: expected --log-driver, too');
  }
  return { ...template, LogDriver: { Name: name, Options: Object.fromEntries(options) } };
}

const ALL = 'ALL';
/** A value of `--cap-add` or `--cap-drop` that empties the list of the service first. */
const RESET = 'RESET';

/**
 * Adds and drops capabilities of a service as Docker does: one that the service dropped before is first
 * taken off that list, and is added by a second `--cap-add`. The same holds the other way round. What is both
 * added and dropped is added.
 */
export function changeCapabilities(
  { CapabilityAdd, CapabilityDrop }: ContainerSpec,
  added: readonly string[],
  dropped: readonly string[],
): Pick<ContainerSpec, 'CapabilityAdd' | 'CapabilityDrop'> {
  const toAdd = new Set(added.map(normalise));
  const toDrop = new Set(dropped.map(normalise));
  const adds = new Set(toAdd.delete(RESET) ? [] : (CapabilityAdd ?? []).map(normalise));
  const drops = new Set(toDrop.delete(RESET) ? [] : (CapabilityDrop ?? []).map(normalise));
  for (const name of toDrop) {
    if (!toAdd.has(name) && !adds.delete(name)) drops.add(name);
  }
  for (const name of toAdd) {
    if (!drops.delete(name)) adds.add(name);
  }
  return { CapabilityAdd: toList(adds), CapabilityDrop: toList(drops) };
}

function normalise(name: string): string {
  const upper = name.trim().toUpperCase();
  return upper === ALL || upper === RESET || upper.startsWith('CAP_') ? upper : `CAP_${upper}`;
}

function toList(names: ReadonlySet<string>): string[] {
  return names.has(ALL) ? [ALL] : [...names].sort();
}
