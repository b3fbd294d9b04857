import { joinCsv, splitCsv } from '../../core/csv.ts';
import { fromBigInt, INT64_MAX } from '../../core/int64.ts';
import { parseJson } from '../../core/json-values.ts';
import type { Ulimit } from '../docker/container-spec.ts';

export class HostConfigError extends Error {
  /** Name of the container label that holds the invalid value, if the value came from a label. */
  readonly label: string | undefined;

  /** @param message - The expected and the given value: `expected …, "…" was given`. */
  constructor(message: string, { label, ...options }: ErrorOptions & { label?: string } = {}) {
    super(message, options);
    this.name = 'HostConfigError';
    this.label = label;
  }
}

/** Maximum length of a given value in an error message. A seccomp profile is much longer. */
const SHOWN_CHARS_MAX = 80;

export function unexpected(expected: string, given: string): HostConfigError {
  const shown = given.length > SHOWN_CHARS_MAX ? `${given.slice(0, SHOWN_CHARS_MAX)}…` : given;
  return new HostConfigError(`expected ${expected}, ${JSON.stringify(shown)} was given`);
}

/** Parses a boolean as Go's `strconv.ParseBool` does. Returns undefined for other text. */
export function parseBoolean(text: string): boolean | undefined {
  if (/^(1|t|T|true|True|TRUE)$/.test(text)) return true;
  return /^(0|f|F|false|False|FALSE)$/.test(text) ? false : undefined;
}

/** Device of the host that a container may use (`docker run --device`). */
export interface Device {
  /** Path of a device or of a directory with devices, or a CDI name such as `nvidia.com/gpu=0`. */
  readonly source: string;
  /** Path in the container. The default is the source. */
  readonly target?: string;
  /** Letters of the allowed operations: read, write and mknod. The default is `rwm`. */
  readonly permissions?: string;
}

/** Pattern of a name of the Container Device Interface (CDI): `vendor/class=name`. */
const CDI_NAME = /^[A-Za-z][\w.-]*\/[A-Za-z][\w.-]*=[A-Za-z0-9][\w.:-]*$/;
/**
 * Pattern of `source[:target][:permissions]`. A path may contain colons, as the paths in
 * `/dev/serial/by-path` do, because a target begins with a slash.
 */
const DEVICE = /^(\/.*?)(?::(\/.*?))?(?::([rwm]{1,3}))?$/;
/** Maximum length of a path (PATH_MAX in linux/limits.h). */
const PATH_CHARS_MAX = 4_096;

export function isCdiName(source: string): boolean {
  return CDI_NAME.test(source);
}

/** Parses the syntax of `docker run --device`, or throws a {@link HostConfigError}. */
export function parseDevice(text: string): Device {
  if (isCdiName(text)) return { source: text };
  const [, source, target, permissions] =
    (text.length > PATH_CHARS_MAX ? [] : DEVICE.exec(text)) ?? [];
  const isPath = (path: string): boolean => !/:\/|:$|:[a-z]{1,4}$|\p{Cc}/u.test(path);
  if (source === undefined || !isPath(source) || !isPath(target ?? '') || target === '/') {
    throw unexpected('/dev/NAME[:/PATH][:rwm], or a CDI name such as vendor.com/class=name', text);
  }
  return {
    source,
    ...(target === undefined ? {} : { target }),
    ...(permissions === undefined ? {} : { permissions }),
  };
}

/** @throws {HostConfigError} if the text would describe another device */
export function formatDevice({ source, target, permissions }: Device): string {
  const text = [source, target, permissions].filter((part) => part !== undefined).join(':');
  const read = parseDevice(text);
  if (read.source === source && read.target === target) return text;
  throw unexpected('absolute paths without ":/", and permissions of r, w and m', text);
}

/** Request for GPUs (`docker run --gpus`). A request without a count or IDs asks for one GPU. */
export interface GpuRequest {
  readonly driver?: string;
  readonly count?: number | 'all';
  /** Indexes or UUIDs of the GPUs. A request has either IDs or a count. */
  readonly deviceIds?: readonly string[];
  /** Capabilities of the driver, such as `compute`. The capability `gpu` is always implied. */
  readonly capabilities?: readonly string[];
  readonly options?: Readonly<Record<string, string>>;
}

const GPU_SYNTAX = 'all, a count, or the keys count, device, driver, capabilities and options';

/** Parses `docker run --gpus` (`all`, `2`, `"device=0,1"`), or throws a `HostConfigError`. */
export function parseGpus(text: string): GpuRequest {
  const fields = splitCsv(text);
  if (fields === undefined) throw unexpected('every quote to be closed', text);
  let request: GpuRequest = {};
  for (const field of fields) {
    const [key, value] = field.includes('=') ? splitOnce(field, '=') : ['count', field];
    const part = gpuField(key, value);
    if (part === undefined) throw unexpected(GPU_SYNTAX, text);
    if (Object.keys(part).some((name) => name in request)) throw unexpected(`${key} once`, text);
    request = { ...request, ...part };
  }
  if (request.count !== undefined && request.deviceIds !== undefined) {
    throw unexpected('a count or devices, and quotes around a list, as in "device=0,1"', text);
  }
  return request;
}

function gpuField(key: string, value: string): GpuRequest | undefined {
  const items = value.split(',');
  if (key !== 'options' && items.includes('')) return undefined;
  switch (key) {
    case 'count':
      if (value === 'all' || value === '-1') return { count: 'all' };
      return /^\d{1,4}$/.test(value) ? { count: Number(value) } : undefined;
    case 'device':
      return { deviceIds: items };
    case 'driver':
      return { driver: value };
    case 'capabilities':
      return { capabilities: items };
    case 'options': {
      const options = splitCsv(value)?.map((option) => splitOnce(option, '='));
      return options && { options: Object.fromEntries(options) };
    }
    default:
      return undefined;
  }
}

export function formatGpus(request: GpuRequest): string {
  const { driver, count, deviceIds = [], capabilities = [], options = {} } = request;
  const pairs = Object.entries(options).map(([name, value]) => `${name}=${value}`);
  const fields = [
    ...(count === undefined ? [] : [String(count)]),
    ...(deviceIds.length === 0 ? [] : [`device=${deviceIds.join(',')}`]),
    ...(driver ? [`driver=${driver}`] : []),
    ...(capabilities.length === 0 ? [] : [`capabilities=${capabilities.join(',')}`]),
    ...(pairs.length === 0 ? [] : [`options=${joinCsv(pairs)}`]),
  ];
  return fields.length === 0 ? '1' : joinCsv(fields);
}

/** Resource limits that Docker supports (go-units `ulimitNameMapping`). */
const ULIMIT_NAMES =
  'core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack'.split(
    ' ',
  );

/** Parses `docker run --ulimit` (`name=soft[:hard]`), or throws a {@link HostConfigError}. */
export function parseUlimit(text: string): Ulimit {
  const [, Name, soft = '', hard = soft] =
    /^(\w+)=(-1|\d{1,19})(?::(-1|\d{1,19}))?$/.exec(text) ?? [];
  if (Name === undefined) throw unexpected('NAME=SOFT[:HARD], with -1 for no limit', text);
  if (!ULIMIT_NAMES.includes(Name)) throw unexpected(`one of ${ULIMIT_NAMES.join(', ')}`, Name);
  const [Soft, Hard] = [BigInt(soft), BigInt(hard)];
  if (Soft > INT64_MAX || Hard > INT64_MAX) throw unexpected(`at most ${INT64_MAX}`, text);
  if (Hard !== -1n && (Soft === -1n || Soft > Hard)) {
    throw unexpected('a soft limit that does not exceed the hard limit', text);
  }
  return { Name, Soft: fromBigInt(Soft), Hard: fromBigInt(Hard) };
}

export function formatUlimit({ Name, Soft, Hard }: Ulimit): string {
  return String(Soft) === String(Hard) ? `${Name}=${Soft}` : `${Name}=${Soft}:${Hard}`;
}

/** Checks of the values of security options, by option (moby `parseSecurityOpt`). */
const SECURITY_OPTIONS: ReadonlyMap<string, readonly [string, (value: string) => boolean]> =
  new Map([
    ['apparmor', ['the name of a profile', (value) => value !== '']],
    [
      'label',
      ['disable, or user:, role:, type:, level: or filetype: with a value', isSelinuxLabel],
    ],
    ['no-new-privileges', ['true or false', (value) => parseBoolean(value) !== undefined]],
    ['seccomp', ['unconfined, builtin or the JSON text of a profile', isSeccompProfile]],
    ['systempaths', ['unconfined', (value) => value === 'unconfined']],
    ['writable-cgroups', ['true or false', (value) => parseBoolean(value) !== undefined]],
  ]);

/**
 * Parses an option in the syntax of `docker run --security-opt`. A seccomp profile is JSON text,
 * because nodes cannot read the client's files.
 *
 * @returns the option as `name=value`, also for the forms `name:value` and `no-new-privileges`
 * @throws {HostConfigError} if `text` is invalid
 */
export function parseSecurityOption(text: string): string {
  if (text === 'no-new-privileges' || text === 'writable-cgroups') return `${text}=true`;
  if (text === 'disable') return 'label=disable';
  const [, name = '', value = ''] = /^([a-z-]+)[=:](.*)$/s.exec(text) ?? [];
  const check = SECURITY_OPTIONS.get(name);
  if (check === undefined) {
    throw unexpected(`NAME=VALUE for one of ${[...SECURITY_OPTIONS.keys()].join(', ')}`, text);
  }
  const [expected, isValid] = check;
  if (!isValid(value)) throw unexpected(`${expected} for ${name}`, value);
  return `${name}=${value}`;
}

/** Returns the path in a security option that names the file of a seccomp profile. */
export function seccompFileOf(option: string): string | undefined {
  return /^seccomp[=:](?!unconfined$|builtin$|\s*\{)(.+)$/s.exec(option)?.[1];
}

/**
 * Returns the security option that contains a seccomp profile. Removes only the white space between
 * JSON tokens, because parsing would round the profile's 64-bit numbers.
 */
export function seccompOption(profile: string): string {
  return `seccomp=${profile.replaceAll(/("(?:[^"\\]|\\.)*")|\s+/g, '$1')}`;
}

function isSelinuxLabel(value: string): boolean {
  return /^(disable|nested|(user|role|type|level|filetype):.+)$/.test(value);
}

function isSeccompProfile(value: string): boolean {
  if (value === 'unconfined' || value === 'builtin') return true;
  return value.trimStart().startsWith('{') && parseJson(value) !== undefined;
}

/** Splits text at the first separator. The second part is empty if there is no separator. */
function splitOnce(text: string, separator: string): readonly [string, string] {
  const at = text.indexOf(separator);
  return at < 0 ? [text, ''] : [text.slice(0, at), text.slice(at + 1)];
}
