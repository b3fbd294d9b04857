import { imageVolumeWarning } from '../../protocol/docker/named-volumes.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { keepsVolumes } from '../../protocol/options/volume-labels.ts';
import { isExpected } from '../common/cli-error.ts';
import type { Service } from '../common/docker-types.ts';
import type { WaitDeps } from './wait-clock.ts';

/**
 * Names each `VOLUME` without a mount in the running tasks of services. The leader learns of one
 * only when a node has pulled the image, which can be after it has sent the `printed` warnings.
 */
export async function warnAboutImageVolumes(
  { client, terminal, clock }: WaitDeps,
  services: readonly Service[],
  printed: readonly string[],
): Promise<void> {
  const names = services.flatMap(({ Spec: { Name = '', Labels } = {} }) =>
    runtimeOf(Labels) === 'docker' && keepsVolumes(Labels) ? Name : [],
  );
  if (names.length === 0 || clock.isInterrupted) return;
  const volumes = await client.list('GET /weft/volumes').catch((error: unknown) => {
    if (isExpected(error)) return []; // An older agent lacks the route.
    throw error;
  });
  const warnings = volumes.flatMap(({ ImagePath, Users: [user] }) =>
    ImagePath && user?.State === 'active' && names.includes(user.Service)
      ? imageVolumeWarning(user.Service, ImagePath)
      : [],
  );
  for (const warning of new Set(warnings)) {
    if (!printed.includes(warning)) terminal.writeError(`Warning: ${warning}\n`);
  }
}
