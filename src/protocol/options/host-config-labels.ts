import { parseJson } from '../../core/json-values.ts';
import { parseSizeBytes } from '../../core/units.ts';
import type { Ulimit } from '../docker/container-spec.ts';
import type { Labels } from '../docker/docker-api.ts';
import {
  type Device,
  formatDevice,
  formatGpus,
  formatUlimit,
  type GpuRequest,
  HostConfigError,
  parseBoolean,
  parseDevice,
  parseGpus,
  parseSecurityOption,
  parseUlimit,
  unexpected,
} from './host-config-values.ts';
import type { Gate, OptionRow } from './option.ts';

/**
 * Host options of a container: the options of `docker run` that a service spec has no field for.
 * A service carries them as container labels, so every client of Docker can set them.
 */
export interface HostConfig {
  readonly privileged?: boolean;
  readonly devices?: readonly Device[];
  readonly gpus?: readonly GpuRequest[];
  readonly shmSizeBytes?: number;
  readonly networkMode?: NetworkMode;
  /** Security options, as `parseSecurityOption` returns them. */
  readonly securityOpt?: readonly string[];
  readonly ulimits?: readonly Ulimit[];
}

const NETWORK_MODES = ['host', 'bridge', 'none'] as const;

/** Network of the engine that a container uses instead of overlay networks. */
export type NetworkMode = (typeof NETWORK_MODES)[number];

type Key = keyof HostConfig;
type Values = Required<HostConfig>;

/** Conversion between a host option and the text of its label. */
interface Codec<Value> {
  readonly parse: (text: string) => Value;
  readonly format: (value: Value) => string;
}

const ITEMS_MAX = 64;

const gate: Gate = { feature: 'host-options', checkedBy: 'record' };

export const HOST_OPTIONS = {
  privileged: {
    label: 'weft.privileged',
    flag: '--privileged',
    composeKey: 'privileged',
    expected: '"true" or "false"',
    help: 'Give the containers all capabilities and all devices of the host',
    parse: parsePrivileged,
    format: String,
    gate,
  },
  devices: {
    label: 'weft.devices',
    flag: '--device <device>',
    composeKey: 'devices',
    expected: 'a list of /dev/NAME[:/PATH][:rwm], or of CDI names such as nvidia.com/gpu=0',
    help: 'Add a host device, such as /dev/fuse',
    ...listOf({ parse: parseDevice, format: formatDevice }, splitAtCommas),
    gate,
  },
  gpus: {
    label: 'weft.gpus',
    flag: '--gpus <request>',
    composeKey: 'gpus',
    expected: 'a request as for docker run',
    help: 'GPUs of a task: all, 2, device=0 or none',
    // The commas of a request for GPUs separate its keys.
    ...listOf({ parse: parseGpus, format: formatGpus }, (text) => [text]),
    gate,
  },
  shmSizeBytes: {
    label: 'weft.shm-size',
    flag: '--shm-size <bytes>',
    composeKey: 'shm_size',
    expected: 'a size',
    help: "Size of /dev/shm, such as 1g (0 for the engine's size)",
    parse: parseShmSize,
    format: formatSize,
    gate,
  },
  networkMode: {
    label: 'weft.network-mode',
    composeKey: 'network_mode',
    expected: '"host", "bridge" or "none"',
    help: 'Network of the engine that the containers use',
    parse: parseNetworkMode,
    format: String,
    gate,
  },
  securityOpt: {
    label: 'weft.security-opt',
    flag: '--security-opt <option>',
    composeKey: 'security_opt',
    expected: 'a list of options as for docker run',
    help: 'Set a security option as for docker run: apparmor, label, no-new-privileges, seccomp, systempaths or writable-cgroups',
    ...listOf({ parse: parseSecurityOption, format: parseSecurityOption }, splitOptions),
    gate,
  },
  ulimits: {
    label: 'weft.ulimits',
    expected: 'a list of NAME=SOFT[:HARD]',
    help: 'Override the limits of --ulimit, which need no cluster setting',
    ...listOf({ parse: parseUlimit, format: formatUlimit }, splitAtCommas),
    gate,
  },
} as const satisfies { [Name in Key]: OptionRow & Codec<Values[Name]> };

const CODECS: { readonly [Name in Key]: Codec<Values[Name]> } = HOST_OPTIONS;
const KEYS = Object.keys(HOST_OPTIONS) as readonly Key[];

export const HOST_CONFIG_LABELS: readonly string[] = KEYS.map((key) => HOST_OPTIONS[key].label);

/**
 * Reads the host options from a service's container labels. Omits options without an effect: an
 * empty label, an empty list, and `weft.privileged=false`.
 *
 * @throws {HostConfigError} with the label's name, if a label is invalid
 */
export function parseHostConfig(labels: Labels = {}): HostConfig {
  const entries = KEYS.flatMap((key) => {
    const text = labels[HOST_OPTIONS[key].label] ?? '';
    const value = text === '' ? undefined : forLabel(key, () => CODECS[key].parse(text));
    return hasEffect(value) ? [[key, value]] : [];
  });
  return Object.fromEntries(entries);
}

/** Omits options without an effect. An invalid one throws a `HostConfigError` with its label. */
export function formatHostConfig(config: HostConfig): Record<string, string> {
  const labels: Record<string, string> = {};
  for (const key of KEYS) {
    const value = config[key];
    if (!hasEffect(value)) continue;
    labels[HOST_OPTIONS[key].label] = forLabel(key, () => formatChecked(key, value));
  }
  return labels;
}

/** Checks whether an option gives a task access to its host. `/dev/shm` is a private tmpfs. */
export function isPrivilegedOption(key: string): boolean {
  return key !== 'shmSizeBytes';
}

function formatChecked<Name extends Key>(key: Name, value: Values[Name]): string {
  const text = CODECS[key].format(value);
  CODECS[key].parse(text);
  return text;
}

function hasEffect(value: HostConfig[Key]): value is Values[Key] {
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}

/** Runs a conversion, and adds the label's name to its error. */
function forLabel<Result>(key: Key, convert: () => Result): Result {
  try {
    return convert();
  } catch (error) {
    if (!(error instanceof HostConfigError)) throw error;
    throw new HostConfigError(error.message, { label: HOST_OPTIONS[key].label, cause: error });
  }
}

/**
 * Returns the codec of a list. The label is plain text that `split` divides, or a JSON array of
 * strings. The JSON form can hold any item.
 */
function listOf<Item>(
  item: Codec<Item>,
  split: (text: string) => string[],
): Codec<readonly Item[]> {
  return {
    parse: (text) => {
      const items = text.startsWith('[') ? parseJson(text) : split(text);
      if (!Array.isArray(items) || items.some((one) => typeof one !== 'string')) {
        throw unexpected('a JSON array of strings', text);
      }
      if (items.length > ITEMS_MAX) throw unexpected(`at most ${ITEMS_MAX} items`, text);
      return items.map((one) => item.parse(one));
    },
    format: (values) => {
      const items = values.map((value) => item.format(value));
      const [plain, json] = [items.join(','), JSON.stringify(items)];
      return JSON.stringify(split(plain)) === json ? plain : json;
    },
  };
}

function splitAtCommas(text: string): string[] {
  return text.split(',').map((item) => item.trim());
}

/** Splits security options. Keeps the commas of seccomp profiles and of SELinux levels (`c1,c2`). */
function splitOptions(text: string): string[] {
  return text.split(/,(?!\s*(?:["{[\d-]|c\d))/).map((item) => item.trim());
}

function parsePrivileged(text: string): boolean {
  const value = parseBoolean(text);
  if (value === undefined) throw unexpected('true or false', text);
  return value;
}

/** @throws {HostConfigError} if `text` is not a size */
function parseShmSize(text: string): number {
  const bytes = parseSizeBytes(text);
  if (bytes === undefined) throw unexpected('a size such as 64m or 1g', text);
  return bytes;
}

/** Formats bytes with the largest unit that loses nothing. */
function formatSize(bytes: number): string {
  const power = [3, 2, 1].find((exponent) => bytes % 1024 ** exponent === 0) ?? 0;
  return `${bytes / 1024 ** power}${['', 'k', 'm', 'g'][power]}`;
}

/** @throws {HostConfigError} if `text` is not a supported network mode */
function parseNetworkMode(text: string): NetworkMode {
  const mode = NETWORK_MODES.find((name) => name === text);
  if (mode === undefined) throw unexpected('host, bridge or none', text);
  return mode;
}
