import type { Mount } from '../../../protocol/docker/container-spec.ts';
import { engineTaskSpec } from '../../../protocol/docker/engine-spec.ts';
import { normalizePath } from '../compose/file-path.ts';
import { compareTexts } from '../compose/stack-error.ts';

/** Returns mounts as the API shows them, with normalized paths and in a fixed order. */
export function mountsOf(mounts: readonly Mount[]): Mount[] {
  const { Mounts = [] } = engineTaskSpec({ ContainerSpec: { Mounts: mounts } }).ContainerSpec;
  const normalized = Mounts.map((mount) => ({
    ...mount,
    Target: normalizePath(mount.Target ?? ''),
    ...(mount.Type === 'bind' ? { Source: normalizePath(mount.Source ?? '') } : {}),
  }));
  return normalized.sort((a, b) => compareTexts(a.Target, b.Target));
}
