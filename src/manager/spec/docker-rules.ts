import type { ContainerSpec, Mount } from '../../protocol/docker/container-spec.ts';
import { isImageReference } from '../../protocol/docker/image-syntax.ts';
import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';

const PATH = 'TaskTemplate.ContainerSpec';
const WINDOWS = 'only Windows containers support it, and nodes are Linux hosts';

/** Container settings that the Docker API defines but weft refuses, each with the reason. */
const REFUSED: readonly {
  readonly field: string;
  readonly reason: string;
  /** Zero values do not count, because Go clients send them for unset fields. */
  readonly isUsed: (container: ContainerSpec) => boolean;
}[] = [
  {
    field: 'Isolation',
    reason: WINDOWS,
    isUsed: ({ Isolation = '' }) => Isolation !== '' && Isolation !== 'default',
  },
  {
    field: 'Privileges.CredentialSpec',
    reason: WINDOWS,
    isUsed: ({ Privileges }) => Object.values(Privileges?.CredentialSpec ?? {}).some(Boolean),
  },
  {
    field: 'Configs',
    reason: `a config that is a credential spec cannot be used: ${WINDOWS}`,
    isUsed: ({ Configs = [] }) => Configs.some(({ Runtime }) => Runtime !== undefined),
  },
  {
    field: 'Mounts',
    reason: `npipe mounts are not supported: ${WINDOWS}`,
    isUsed: ({ Mounts = [] }) => Mounts.some(({ Type }) => Type === 'npipe'),
  },
  {
    field: 'Mounts',
    reason: 'cluster volumes are not supported, expected the type volume with a driver',
    isUsed: ({ Mounts = [] }) => Mounts.some(({ Type }) => Type === 'cluster'),
  },
];

/** Refuses a spec that no container can run. Nodes check what depends on their engine. */
export function checkDockerSpec({ TaskTemplate }: ServiceSpec): void {
  const container = TaskTemplate.ContainerSpec;
  const { Image = '', Mounts = [] } = container;
  if (Image === '') {
    throw invalid('ContainerSpec: image reference must be provided', `${PATH}.Image`);
  }
  if (!isImageReference(Image)) {
    throw invalid(`ContainerSpec: "${Image}" is not a valid repository/tag`, `${PATH}.Image`);
  }
  checkTargets(Mounts);
  for (const { field, reason, isUsed } of REFUSED) {
    if (!isUsed(container)) continue;
    throw invalid(`Invalid ${PATH}.${field}: ${reason}`, `${PATH}.${field}`);
  }
}

function checkTargets(mounts: readonly Mount[]): void {
  const targets = new Set<string>(); // The set of mount points is BOUNDED by the number of mounts.
  for (const { Target = '' } of mounts) {
    if (targets.has(Target)) {
      throw invalid(`ContainerSpec: duplicate mount point: ${Target}`, `${PATH}.Mounts`);
    }
    targets.add(Target);
  }
}
