import { InvalidArgumentError, Option } from 'commander';
import { usageError } from '../common/cli-error.ts';
import { definedFields } from '../common/defined-fields.ts';
import type { ContainerSpec, TaskSpec } from '../common/docker-types.ts';
import { type Flag, flag, type Parsed, repeatable } from '../common/flags.ts';
import { duration, label, nonEmpty } from '../common/values.ts';
import { splitWords } from '../common/words.ts';

/** Flags of both `service create` and `service update`. An empty value selects the default. */
export const CONTAINER_FLAGS = [
  flag(
    '-u, --user <user>',
    "User and optional group of the tasks, by name or ID, such as www or 1000:1000 (default: the image's user, or root for a process)",
  ),
  flag('-w, --workdir <directory>', 'Working directory of the tasks'),
  flag('--hostname <name>', 'Hostname of the tasks'),
  flag('--entrypoint <command line>', 'Replace the ENTRYPOINT of the image', splitWords),
  flag('--stop-signal <signal>', 'Signal to stop a task (default: SIGTERM)'),
  flag(
    '--stop-grace-period <duration>',
    'Time between the stop signal and SIGKILL (default: 10s)',
    duration,
  ),
  flag('--init', 'Run an init process that forwards signals and reaps processes'),
  flag('--read-only', "Mount the container's root filesystem as read only"),
  flag('-t, --tty', 'Allocate a pseudo-TTY'),
  flag(
    '--oom-score-adj <n>',
    'Make the kernel less or more likely to kill a task when memory runs out, from -1000 to 1000 (default: 0)',
    oomScore,
  ),
  repeatable(
    '--cap-add <capability>',
    'Add a Linux capability, such as NET_ADMIN, or ALL',
    nonEmpty,
  ),
  repeatable(
    '--cap-drop <capability>',
    'Drop a Linux capability, such as NET_RAW, or ALL',
    nonEmpty,
  ),
  flag(
    '--log-driver <driver>',
    "Logging driver of the containers, such as json-file or journald (default: the engine's driver)",
  ),
  repeatable(
    '--log-opt <name=value>',
    'Set an option of --log-driver, such as max-size=10m',
    label,
  ),
  windowsOnly('--isolation <mode>'),
  windowsOnly('--credential-spec <spec>'),
];
export type ContainerFlags = Parsed<typeof CONTAINER_FLAGS>;

function oomScore(text: string): number {
  const score = /^-?\d{1,4}$/.test(text) ? Number(text) : Number.NaN;
  if (Math.abs(score) <= 1_000) return score;
  throw new InvalidArgumentError('expected a whole number from -1000 to 1000');
}

/** Creates a hidden flag for a Windows-only option. It accepts only `default` or ''. */
function windowsOnly(flags: string): Flag {
  return new Option(flags).hideHelp().argParser((text) => {
    if (text === '' || text === 'default') return text;
    throw new InvalidArgumentError(
      'this flag is for Windows containers, and weft runs only on Linux',
    );
  });
}

/** Applies flags such as `--user` and `--cap-add`. The caller applies `--entrypoint`. */
export function withContainerFlags(container: ContainerSpec, flags: ContainerFlags): ContainerSpec {
  const { capAdd, capDrop } = flags;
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

/** The `--log-opt` values replace all previous options, and are refused without `--log-driver`. */
export function withLogDriver(template: TaskSpec, flags: ContainerFlags): TaskSpec {
  const { logDriver: name, logOpt: options } = flags;
  if (!name) {
    if (options.length === 0) return template;
    throw usageError('Cannot use --log-opt alone: expected --log-driver, too');
  }
  return { ...template, LogDriver: { Name: name, Options: Object.fromEntries(options) } };
}

const ALL = 'ALL';
/** Value of `--cap-add` or `--cap-drop` that clears the service's respective list. */
const RESET = 'RESET';

/**
 * Applies `--cap-add` and `--cap-drop` to a service as Docker does. Adding a previously dropped
 * capability only cancels the drop, and vice versa. If one command adds and drops the same
 * capability, adding wins.
 */
export function changeCapabilities(
  { CapabilityAdd, CapabilityDrop }: ContainerSpec,
  added: readonly string[],
  dropped: readonly string[],
): Pick<ContainerSpec, 'CapabilityAdd' | 'CapabilityDrop'> {
  const toAdd = new Set(added.map(normalize));
  const toDrop = new Set(dropped.map(normalize));
  const adds = new Set(toAdd.delete(RESET) ? [] : (CapabilityAdd ?? []).map(normalize));
  const drops = new Set(toDrop.delete(RESET) ? [] : (CapabilityDrop ?? []).map(normalize));
  for (const name of toDrop) {
    if (!toAdd.has(name) && !adds.delete(name)) drops.add(name);
  }
  for (const name of toAdd) {
    if (!drops.delete(name)) adds.add(name);
  }
  return { CapabilityAdd: toList(adds), CapabilityDrop: toList(drops) };
}

function normalize(name: string): string {
  const upper = name.trim().toUpperCase();
  return upper === ALL || upper === RESET || upper.startsWith('CAP_') ? upper : `CAP_${upper}`;
}

function toList(names: ReadonlySet<string>): string[] {
  return names.has(ALL) ? [ALL] : [...names].sort();
}
