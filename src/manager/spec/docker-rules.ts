import type { ContainerSpec, Mount } from '../../core/container-spec.ts';
import type { ServiceSpec } from '../../core/service-spec.ts';
import { invalid } from './manager-error.ts';
import { checkTemplates } from './template-rules.ts';

const PATH = 'TaskTemplate.ContainerSpec';
const WINDOWS = 'it is for containers of Windows, and nodes are Linux hosts';

/** What the API has words for and no container here can be, and why. Fields of the container spec. */
const REFUSED: readonly {
  readonly field: string;
  readonly reason: string;
  /** Whether a container asks for it. What asks for nothing is no wish: clients written in Go send it. */
  readonly isAsked: (container: ContainerSpec) => boolean;
}[] = [
  {
    field: 'Isolation',
    reason: WINDOWS,
    isAsked: ({ Isolation = '' }) => Isolation !== '' && Isolation !== 'default',
  },
  {
    field: 'Privileges.CredentialSpec',
    reason: WINDOWS,
    isAsked: ({ Privileges }) => Object.values(Privileges?.CredentialSpec ?? {}).some(Boolean),
  },
  {
    field: 'Configs',
    reason: `a config that is a credential spec cannot be used: ${WINDOWS}`,
    isAsked: ({ Configs = [] }) => Configs.some(({ Runtime }) => Runtime !== undefined),
  },
  {
    field: 'Mounts',
    reason: `a mount of the type npipe cannot be made: ${WINDOWS}`,
    isAsked: ({ Mounts = [] }) => Mounts.some(({ Type }) => Type === 'npipe'),
  },
  {
    field: 'Mounts',
    reason:
      'a mount of the type cluster cannot be made: there are no cluster volumes, expected the type volume with a driver',
    isAsked: ({ Mounts = [] }) => Mounts.some(({ Type }) => Type === 'cluster'),
  },
];

/**
 * Checks that a service asks of the docker runtime what it can do. What depends on a node's engine, such
 * as its plugins, is found out there.
 *
 * @throws {ManagerError} INVALID naming the field
 */
export function checkDockerSpec({ TaskTemplate }: ServiceSpec): void {
  const container = TaskTemplate.ContainerSpec;
  const { Image = '', Mounts = [] } = container;
  checkTemplates(`${PATH}.Hostname`, [container.Hostname ?? '']);
  checkTemplates(`${PATH}.Env`, container.Env ?? []);
  checkTemplates(`${PATH}.Mounts`, Mounts.flatMap(templatesOf));
  if (Image === '') {
    throw invalid('ContainerSpec: image reference must be provided', `${PATH}.Image`);
  }
  if (!isImageReference(Image)) {
    throw invalid(`ContainerSpec: "${Image}" is not a valid repository/tag`, `${PATH}.Image`);
  }
  checkTargets(Mounts);
  for (const { field, reason, isAsked } of REFUSED) {
    if (!isAsked(container)) continue;
    throw invalid(`Invalid ${PATH}.${field}: ${reason}`, `${PATH}.${field}`);
  }
}

/** The texts of a mount in which templates are expanded. */
function templatesOf({ Source = '', Target = '', VolumeOptions }: Mount): readonly string[] {
  const { Labels = {}, DriverConfig } = VolumeOptions ?? {};
  const options = Object.values(DriverConfig?.Options ?? {});
  return [Source, Target, ...Object.values(Labels), ...options];
}

function checkTargets(mounts: readonly Mount[]): void {
  const targets = new Set<string>(); // BOUNDED by the mounts
  for (const { Target = '' } of mounts) {
    if (targets.has(Target)) {
      throw invalid(`ContainerSpec: duplicate mount point: ${Target}`, `${PATH}.Mounts`);
    }
    targets.add(Target);
  }
}

/** Longer names have no place in a registry (distribution `reference`: NameTotalLengthMax). */
const NAME_LENGTH_MAX = 255;
/** Of a whole reference: name, tag and the longest digest. */
const LENGTH_MAX = 600;
const DOMAIN_PART = '(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])';
const DOMAIN = `(?:${DOMAIN_PART}(?:\\.${DOMAIN_PART})*|\\[[a-fA-F0-9:]+\\])(?::[0-9]+)?`;
const PATH_PART = '[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*';
const TAG = '[\\w][\\w.-]{0,127}';
const DIGEST = '[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}';
const REFERENCE = new RegExp(
  `^((?:${DOMAIN}/)?${PATH_PART}(?:/${PATH_PART})*)(?::${TAG})?(?:@${DIGEST})?$`,
);
const IMAGE_ID = /^[a-f0-9]{64}$/;

/** Whether `text` can be the name of an image (distribution `reference`: ParseNormalizedNamed). */
export function isImageReference(text: string): boolean {
  const name = text.length > LENGTH_MAX ? undefined : REFERENCE.exec(text)?.[1];
  return name !== undefined && name.length <= NAME_LENGTH_MAX && !IMAGE_ID.test(text);
}
