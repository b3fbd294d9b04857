import { InvalidArgumentError } from 'commander';
import { parseJson } from '../../core/json-values.ts';
import { PRIVILEGED_SERVICES_LABEL } from '../../protocol/options/cluster-labels.ts';
import {
  formatHostConfig,
  HOST_OPTIONS,
  type HostConfig,
  parseHostConfig,
} from '../../protocol/options/host-config-labels.ts';
import {
  type Device,
  HostConfigError,
  parseDevice,
  parseGpus,
  parseSecurityOption,
  seccompFileOf,
  seccompOption,
} from '../../protocol/options/host-config-values.ts';
import { refused } from '../common/cli-error.ts';
import type { Cli } from '../common/command.ts';
import { definedFields } from '../common/defined-fields.ts';
import type { ContainerSpec } from '../common/docker-types.ts';
import { flag, type Parsed, repeatable } from '../common/flags.ts';
import { readInputFile } from '../common/input-file.ts';
import type { Terminal } from '../common/terminal.ts';
import { bytes, nonEmpty, type Parse } from '../common/values.ts';

/** Maximum size of a seccomp profile. Docker's default profile has 14 kB. */
const PROFILE_BYTES_MAX = 1024 * 1024;

const device = hostValue(parseDevice);
const gpuRequests = hostValue((text) => (text === 'none' ? [] : [parseGpus(text)]));
const securityOption = hostValue((text) =>
  seccompFileOf(text) === undefined ? parseSecurityOption(text) : text,
);

const { privileged, shmSizeBytes, gpus, devices: deviceList, securityOpt: security } = HOST_OPTIONS;
const SHARED_FLAGS = [
  flag(privileged.flag, privileged.help),
  flag(shmSizeBytes.flag, shmSizeBytes.help, bytes),
  repeatable(gpus.flag, gpus.help, gpuRequests),
];

export const HOST_OPTIONS_HELP =
  'Host options other than --shm-size need "weft update --privileged-services on".';

export const HOST_FLAGS = [
  ...SHARED_FLAGS,
  repeatable(deviceList.flag, deviceList.help, device),
  repeatable(security.flag, security.help, securityOption),
];

export const HOST_CHANGE_FLAGS = [
  ...SHARED_FLAGS,
  repeatable('--device-add <device>', 'Add or update a host device, such as /dev/fuse', device),
  repeatable('--device-rm <device>', 'Remove a host device by its path', device),
  repeatable(
    '--security-opt-add <option>',
    'Add or update a security option as for docker run, such as no-new-privileges',
    securityOption,
  ),
  repeatable('--security-opt-rm <name[=value]>', 'Remove a security option', nonEmpty),
];

type HostFlags = Parsed<typeof SHARED_FLAGS> &
  Partial<Parsed<typeof HOST_FLAGS | typeof HOST_CHANGE_FLAGS>>;

/** Converts a parser of host options to a parser of flags. */
export function hostValue<T>(parse: Parse<T>): Parse<T> {
  return (text) => {
    try {
      return parse(text);
    } catch (error) {
      if (!(error instanceof HostConfigError)) throw error;
      throw Object.assign(new InvalidArgumentError(error.message), { cause: error });
    }
  };
}

/**
 * Applies the flags for host options; the labels of the others keep their text. Throws if the
 * cluster does not allow host options, or if a label or a seccomp profile is invalid.
 */
export async function withHostOptions(
  cli: Cli,
  container: ContainerSpec,
  flags: HostFlags,
): Promise<ContainerSpec> {
  const { Labels: current = {} } = container;
  try {
    const changes = await changedOptions(cli.terminal, current, flags);
    if (changes === undefined) return container;
    const labels = new Map(Object.entries(current));
    const [before, after] = [formatHostConfig(parseHostConfig(current)), formatHostConfig(changes)];
    for (const key of Object.keys(changes) as (keyof HostConfig)[]) {
      const name = HOST_OPTIONS[key].label;
      const text = after[name];
      if (text === before[name]) continue; // Another spelling of a value would replace the tasks.
      if (text === undefined) labels.delete(name);
      else labels.set(name, text);
    }
    if (addsPrivilege(flags)) await checkAllowed(cli);
    return { ...container, Labels: Object.fromEntries(labels) };
  } catch (error) {
    if (!(error instanceof HostConfigError)) throw error;
    throw refused(`Cannot use the container label ${error.label}: ${error.message}`, {
      cause: error,
    });
  }
}

/** Returns the new values of the host options that the flags name, or undefined if there are none. */
async function changedOptions(
  terminal: Terminal,
  labels: Readonly<Record<string, string>>,
  flags: HostFlags,
): Promise<HostConfig | undefined> {
  const { deviceRm = [], securityOptRm = [] } = flags;
  const devices = flags.device ?? flags.deviceAdd ?? [];
  const given = flags.securityOpt ?? flags.securityOptAdd ?? [];
  const options = await Promise.all(given.map((option) => withProfile(terminal, option)));
  const isRemoved = ({ source, target }: Device): boolean =>
    deviceRm.some((gone) => gone.source === source || gone.source === target);
  const isDropped = (option: string): boolean =>
    securityOptRm.some((gone) => option === gone || option.startsWith(`${gone}=`));
  return definedFields<Required<Omit<HostConfig, 'networkMode' | 'ulimits'>>>({
    privileged: flags.privileged,
    shmSizeBytes: flags.shmSize,
    gpus: flags.gpus.length === 0 ? undefined : flags.gpus.flat(),
    devices:
      devices.length + deviceRm.length === 0
        ? undefined
        : merged(
            parseHostConfig(labels).devices?.filter((each) => !isRemoved(each)),
            devices,
            ({ source, target = source }) => target,
          ),
    securityOpt:
      options.length + securityOptRm.length === 0
        ? undefined
        : merged(
            parseHostConfig(labels).securityOpt?.filter((each) => !isDropped(each)),
            options,
            // Each part of an SELinux label, such as `label=type:…`, is a setting of its own.
            (option) => /^label=\w+|^[^=]+/.exec(option)?.[0] ?? option,
          ),
  });
}

/** Appends items to a list. An added item replaces an item with the same key. */
function merged<T>(
  kept: readonly T[] | undefined,
  added: readonly T[],
  keyOf: (item: T) => string,
): T[] {
  return [...new Map([...(kept ?? []), ...added].map((item) => [keyOf(item), item])).values()];
}

/** Replaces the file name of a seccomp profile with the file's content, which nodes cannot read. */
async function withProfile(terminal: Terminal, option: string): Promise<string> {
  const file = seccompFileOf(option);
  if (file === undefined) return option;
  const text = new TextDecoder().decode(await readInputFile(terminal, file, PROFILE_BYTES_MAX));
  if (!text.trimStart().startsWith('{') || parseJson(text) === undefined) {
    throw refused(`Cannot use ${file} as a seccomp profile: expected a JSON object`);
  }
  return seccompOption(text);
}

function addsPrivilege(flags: HostFlags): boolean {
  const { device, deviceAdd, securityOpt, securityOptAdd } = flags;
  const lists = [flags.gpus.flat(), device, deviceAdd, securityOpt, securityOptAdd];
  return flags.privileged === true || lists.some((list) => list?.length);
}

/** Checks the cluster's setting, because a manager without host options would ignore their labels. */
async function checkAllowed(cli: Cli): Promise<void> {
  const { Spec } = await cli.client().swarm();
  if (Spec?.Labels?.[PRIVILEGED_SERVICES_LABEL] === 'on') return;
  throw refused(
    'Cannot use --privileged, --device, --gpus or --security-opt: ' +
      "the cluster does not allow them, see 'weft update --privileged-services on'",
  );
}
