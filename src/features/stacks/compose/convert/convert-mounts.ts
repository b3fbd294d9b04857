import { parseSizeBytes } from '../../../../core/units.ts';
import type { Mount } from '../../../../protocol/docker/container-spec.ts';
import { scopedName, stackLabels } from '../../../../protocol/docker/namespace.ts';
import { normalizePath } from '../file-path.ts';
import { present, presentOrNone } from '../present.ts';
import type { Section } from '../section.ts';

/** Volume declared in the top-level `volumes` section of a Compose file. */
export interface VolumeDefinition {
  readonly isExternal: boolean;
  readonly name: string | undefined;
  readonly driver: string | undefined;
  readonly options: Readonly<Record<string, string>>;
  readonly labels: Readonly<Record<string, string>>;
}

/** Reads one volume from the top-level `volumes` section of a Compose file. */
export function readVolume(volume: Section): VolumeDefinition {
  return {
    isExternal: volume.flag('external') === true,
    name: volume.text('name'),
    driver: volume.text('driver'),
    options: volume.pairs('driver_opts'),
    labels: volume.pairs('labels'),
  };
}

/** The Engine API's `npipe` (Windows only) and `cluster` are unsupported. */
const TYPES = ['volume', 'bind', 'tmpfs', 'image'] as const;
/** Option sections of a Compose mount. Each is valid only for the mount type of the same name. */
const OPTIONS_OF = ['bind', 'volume', 'tmpfs', 'image'] as const;

/** Mount with a target path, which every mount in a Compose file must have. */
type PlacedMount = Mount & { readonly Target: string };

/** Converts a service's `volumes` and `tmpfs` to mounts (docker/cli `convert/volume.go`). */
export function convertMounts(
  service: Section,
  volumes: ReadonlyMap<string, VolumeDefinition>,
  stack: string,
): Mount[] {
  const mounts: PlacedMount[] = [
    ...service.sections('volumes').flatMap((volume) => convertMount(volume, volumes, stack)),
    ...service.texts('tmpfs').map((text) => convertTmpfs(service, text)),
  ];
  const seen = new Set<string>(); // The set of mount targets is BOUNDED by the number of mounts.
  for (const target of mounts.map(({ Target }) => normalizePath(Target))) {
    if (seen.has(target)) service.fail('volumes', `two mounts have the target ${target}`);
    seen.add(target);
  }
  return mounts;
}

function convertMount(
  volume: Section,
  volumes: ReadonlyMap<string, VolumeDefinition>,
  stack: string,
): PlacedMount[] {
  const type = volume.choice('type', TYPES) ?? 'volume';
  const source = volume.text('source') ?? '';
  const target = volume.text('target');
  if (target === undefined || target === '') {
    volume.fail('target', 'is missing: expected a path');
    return [];
  }
  for (const other of OPTIONS_OF) {
    if (other !== type && volume.has(other)) {
      volume.fail(other, `is for mounts of type ${other}, not ${type}`);
    }
  }
  const common = {
    Type: type,
    Target: target,
    ...present({ ReadOnly: volume.flag('read_only'), Consistency: volume.text('consistency') }),
  };
  if (type === 'tmpfs') {
    if (source !== '') volume.fail('source', 'is not for mounts of type tmpfs');
    return [{ ...common, ...present({ TmpfsOptions: tmpfsOptions(volume.section('tmpfs')) }) }];
  }
  if (type === 'volume') return [{ ...common, ...ofVolume(volume, volumes, stack) }];
  if (source === '') volume.fail('source', `is missing: expected one for a mount of type ${type}`);
  if (type === 'image') {
    const subpath = volume.section('image')?.text('subpath');
    const options = subpath === undefined ? undefined : { Subpath: subpath };
    return [{ ...common, Source: source, ...present({ ImageOptions: options }) }];
  }
  return [
    { ...common, Source: source, ...present({ BindOptions: bindOptions(volume.section('bind')) }) },
  ];
}

/** Returns the source and options of a volume mount. Without a source, it is anonymous. */
function ofVolume(
  mount: Section,
  volumes: ReadonlyMap<string, VolumeDefinition>,
  stack: string,
): Partial<Mount> {
  const key = mount.text('source') ?? '';
  const options = mount.section('volume');
  const own = {
    NoCopy: options?.flag('nocopy'),
    Subpath: options?.text('subpath'),
  };
  const ownLabels = options?.pairs('labels') ?? {};
  if (key === '') return present({ VolumeOptions: presentOrNone({ ...own, Labels: ownLabels }) });
  const definition = volumes.get(key);
  if (definition === undefined) {
    mount.fail('source', `there is no volume ${key} at the top level`);
    return {};
  }
  const source = definition.name ?? (definition.isExternal ? key : scopedName(stack, key));
  if (definition.isExternal)
    return { Source: source, ...present({ VolumeOptions: presentOrNone(own) }) };
  return {
    Source: source,
    VolumeOptions: present({
      ...own,
      Labels: stackLabels(stack, { ...definition.labels, ...ownLabels }),
      DriverConfig: presentOrNone({ Name: definition.driver, Options: definition.options }),
    }),
  };
}

function bindOptions(bind: Section | undefined): Mount['BindOptions'] {
  if (bind === undefined) return undefined;
  const recursive = bind.choice('recursive', ['enabled', 'disabled', 'writable', 'readonly']);
  return presentOrNone({
    Propagation: bind.text('propagation'),
    CreateMountpoint: bind.flag('create_host_path'),
    NonRecursive: recursive === 'disabled' ? true : undefined,
    ReadOnlyNonRecursive: recursive === 'writable' ? true : undefined,
    ReadOnlyForceRecursive: recursive === 'readonly' ? true : undefined,
  });
}

function tmpfsOptions(tmpfs: Section | undefined): Mount['TmpfsOptions'] {
  if (tmpfs === undefined) return undefined;
  return presentOrNone({ SizeBytes: tmpfs.size('size'), Mode: fileMode(tmpfs, 'mode') });
}

/** Reads a number or an octal string. Returns undefined if it is absent or invalid. */
export function fileMode(section: Section, key: string): number | undefined {
  const node = section.node.entries.get(key);
  const text = section.text(key);
  if (text === undefined || node?.kind !== 'scalar') return undefined;
  const mode = typeof node.value === 'number' ? node.value : octal(text);
  if (mode !== undefined && Number.isInteger(mode) && mode >= 0 && mode <= 0o7777) return mode;
  section.fail(key, `${text} is not a file mode: expected an octal number, such as 0440`);
  return undefined;
}

function octal(text: string): number | undefined {
  const [, digits] = /^(?:0o)?([0-7]{1,5})$/.exec(text) ?? [];
  return digits === undefined ? undefined : Number.parseInt(digits, 8);
}

/** Converts a `tmpfs` entry such as `/run` or `/run:size=64m,mode=755,noexec`. */
function convertTmpfs(service: Section, text: string): PlacedMount {
  const split = text.indexOf(':');
  const target = split === -1 ? text : text.slice(0, split);
  const fields = split === -1 ? [] : text.slice(split + 1).split(',');
  let bytes: number | undefined;
  let mode: number | undefined;
  const options: string[][] = [];
  for (const field of fields) {
    const [name = '', value] = field.split('=', 2);
    if (name === 'size') bytes = parseSizeBytes(value ?? '');
    else if (name === 'mode') mode = octal(value ?? '');
    else options.push(value === undefined ? [name] : [name, value]);
    const isWrong =
      (name === 'size' && bytes === undefined) || (name === 'mode' && mode === undefined);
    if (isWrong || name === '') {
      service.fail('tmpfs', `${JSON.stringify(text)}: expected a path, or path:size=64m,mode=1777`);
    }
  }
  return {
    Type: 'tmpfs',
    Target: normalizePath(target),
    ...present({ TmpfsOptions: presentOrNone({ SizeBytes: bytes, Mode: mode, Options: options }) }),
  };
}
