import { InvalidArgumentError } from 'commander';
import type { Mount } from '../../protocol/docker/container-spec.ts';
import { csvFields, keyAndValue } from '../common/csv-fields.ts';
import { bytes, label } from '../common/values.ts';

const EXPECTED =
  'expected fields such as type=volume,source=data,target=/data (type is bind, volume, tmpfs or image)';

type Options = 'BindOptions' | 'VolumeOptions' | 'TmpfsOptions' | 'ImageOptions';

/** Mount type that each group of mount options requires, such as `bind` for `BindOptions`. */
const TYPE_OF: Readonly<Record<Options, string>> = {
  BindOptions: 'bind',
  VolumeOptions: 'volume',
  TmpfsOptions: 'tmpfs',
  ImageOptions: 'image',
};

/** Function that applies one `key=value` field of a `--mount` flag to the mount's spec. */
type Apply = (mount: Mount, value: string) => Mount;

const BIND_RECURSION: Readonly<Record<string, NonNullable<Mount['BindOptions']>>> = {
  enabled: {},
  disabled: { NonRecursive: true },
  writable: { ReadOnlyNonRecursive: true },
  readonly: { ReadOnlyForceRecursive: true },
};

/** Fields of Docker's `--mount` flag. */
const FIELDS: Readonly<Record<string, Apply>> = {
  type: (mount, value) => ({ ...mount, Type: toType(value) }),
  source: (mount, value) => ({ ...mount, Source: value }),
  target: (mount, value) => ({ ...mount, Target: value }),
  readonly: (mount, value) => ({ ...mount, ReadOnly: toBoolean(value) }),
  consistency: (mount, value) => ({ ...mount, Consistency: value }),
  'bind-propagation': (mount, value) => withOption(mount, 'BindOptions', { Propagation: value }),
  'bind-nonrecursive': (mount, value) =>
    withOption(mount, 'BindOptions', { NonRecursive: toBoolean(value) }),
  'bind-recursive': (mount, value) =>
    withOption(mount, 'BindOptions', oneOf(BIND_RECURSION, value)),
  'bind-create-src': (mount, value) =>
    withOption(mount, 'BindOptions', { CreateMountpoint: toBoolean(value) }),
  'volume-subpath': (mount, value) => withOption(mount, 'VolumeOptions', { Subpath: value }),
  'volume-nocopy': (mount, value) =>
    withOption(mount, 'VolumeOptions', { NoCopy: toBoolean(value) }),
  'volume-label': (mount, value) =>
    withOption(mount, 'VolumeOptions', {
      Labels: { ...mount.VolumeOptions?.Labels, ...toRecord(value) },
    }),
  'volume-driver': (mount, value) => withVolumeDriver(mount, { Name: value }),
  'volume-opt': (mount, value) =>
    withVolumeDriver(mount, {
      Options: { ...mount.VolumeOptions?.DriverConfig?.Options, ...toRecord(value) },
    }),
  'image-subpath': (mount, value) => withOption(mount, 'ImageOptions', { Subpath: value }),
  'tmpfs-size': (mount, value) => withOption(mount, 'TmpfsOptions', { SizeBytes: bytes(value) }),
  'tmpfs-mode': (mount, value) => withOption(mount, 'TmpfsOptions', { Mode: octal(value) }),
};

const ALIASES: Readonly<Record<string, string>> = {
  src: 'source',
  dst: 'target',
  destination: 'target',
  ro: 'readonly',
};
/** Boolean fields of `--mount`, which mean `true` when given without a value. */
const SWITCHES: readonly string[] = [
  'readonly',
  'volume-nocopy',
  'bind-nonrecursive',
  'bind-create-src',
];

/** Parses one `--mount` in Docker's syntax, or throws an `InvalidArgumentError`. */
export function mountFlag(text: string): Mount {
  let mount: Mount = { Type: 'volume' };
  for (const field of csvFields(text)) {
    const [given, value] = keyAndValue(field);
    const name = given.toLowerCase();
    const key = (Object.hasOwn(ALIASES, name) && ALIASES[name]) || name;
    const apply = Object.hasOwn(FIELDS, key) ? FIELDS[key] : undefined;
    const isComplete =
      value === undefined ? SWITCHES.includes(key) : value !== '' || key === 'source';
    if (apply === undefined || !isComplete) {
      throw new InvalidArgumentError(
        `${JSON.stringify(field)} is not a field of a mount: ${EXPECTED}`,
      );
    }
    mount = apply(mount, value ?? 'true');
  }
  if (mount.Target === undefined) {
    throw new InvalidArgumentError(`target is missing: ${EXPECTED}`);
  }
  for (const [options, type] of Object.entries(TYPE_OF)) {
    if (mount[options as Options] === undefined || mount.Type === type) continue;
    throw new InvalidArgumentError(
      `${type}-* options are for mounts of the type ${type}, not ${mount.Type}`,
    );
  }
  return mount;
}

function withOption<Name extends Options>(
  mount: Mount,
  name: Name,
  option: NonNullable<Mount[Name]>,
): Mount {
  return { ...mount, [name]: { ...mount[name], ...option } };
}

function withVolumeDriver(
  mount: Mount,
  option: NonNullable<NonNullable<Mount['VolumeOptions']>['DriverConfig']>,
): Mount {
  const DriverConfig = { ...mount.VolumeOptions?.DriverConfig, ...option };
  return withOption(mount, 'VolumeOptions', { DriverConfig });
}

const TYPES = {
  bind: 'bind',
  volume: 'volume',
  tmpfs: 'tmpfs',
  image: 'image',
  npipe: 'npipe',
  cluster: 'cluster',
} as const;

function toType(value: string): NonNullable<Mount['Type']> {
  return oneOf(TYPES, value.toLowerCase());
}

function toBoolean(value: string): boolean {
  return oneOf({ true: true, false: false, 1: true, 0: false }, value.toLowerCase());
}

function oneOf<T>(values: Readonly<Record<string, T>>, given: string): T {
  if (Object.hasOwn(values, given)) return values[given] as T;
  throw new InvalidArgumentError(
    `${JSON.stringify(given)} was given, expected one of ${Object.keys(values).join(', ')}`,
  );
}

function toRecord(value: string): Readonly<Record<string, string>> {
  return Object.fromEntries([label(value)]);
}

function octal(value: string): number {
  if (/^[0-7]{1,5}$/.test(value)) return Number.parseInt(value, 8);
  throw new InvalidArgumentError(
    `${JSON.stringify(value)} is not a file mode: expected an octal number such as 1777`,
  );
}
