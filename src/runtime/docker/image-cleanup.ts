import type { Log } from '../../core/capabilities.ts';
import { EngineRefusal } from '../../io/docker/engine-client.ts';
import type { EngineImage, RunClient } from '../../io/docker/run-client.ts';
import type { DiskSpace } from '../../io/linux/file-system.ts';
import { imageKey } from '../../protocol/docker/image-names.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';
import type { PulledImages } from './pulled-images.ts';

/** Free shares of the disk below which the cleanup starts, and at which it ends, as the kubelet's. */
const START_SHARE = 0.15;
const END_SHARE = 0.2;

type Needs = Pick<AssignmentSet, 'disk' | 'services' | 'tasks'>;

export interface ImageCleanupDeps {
  readonly log: Log;
  readonly client: Pick<RunClient, 'usedImageIds'>;
  readonly pulled: PulledImages;
  readonly space: () => Promise<DiskSpace | undefined>;
  /** Returns undefined unless the assignments are up to date. */
  readonly assignments: () => Needs | undefined;
}

/** Removes weft's oldest unneeded images while the engine's disk is nearly full. */
export async function cleanUpImages(deps: ImageCleanupDeps): Promise<void> {
  const { log, client, pulled, assignments } = deps;
  const isBelow = async (share: number): Promise<boolean> => {
    const space = await deps.space();
    if (space === undefined) return false;
    return (
      space.availableBytes < share * space.sizeBytes || space.freeInodes < share * space.inodes
    );
  };
  const isNeeded = (image: EngineImage): boolean => mustStay(image, assignments());
  if (pulled.isEmpty || !assignments()?.disk?.removesImages) return;
  if (!(await isBelow(START_SHARE))) return;
  const unneeded = (await pulled.own()).filter((image) => !isNeeded(image));
  if (unneeded.length === 0) return;
  const used = await client.usedImageIds();
  for (const image of unneeded.filter(({ id }) => !used.has(id))) {
    try {
      if (await pulled.remove(image.id, isNeeded)) {
        log.info({ ...image }, 'removed an image, because the disk is nearly full');
      }
    } catch (error) {
      if (!(error instanceof EngineRefusal)) throw error;
      // A conflict is no fault: a new container or a user's image depends on this one.
      if (error.status !== 409)
        log.warn({ ...image, error: error.message }, 'cannot remove an image');
    }
    if (!(await isBelow(END_SHARE))) return;
  }
}

function mustStay({ id, tags, digests }: EngineImage, needs: Needs | undefined): boolean {
  if (!needs?.disk?.removesImages) return true;
  // A spec may also name an image by any prefix of its ID.
  const prefixes = Array.from(id, (_, index) => id.slice(0, index + 1)).slice('sha256:'.length);
  const keys = new Set([...tags, ...digests, ...prefixes].map(imageKey));
  return (
    needs.services.some(({ imageKeys = [] }) => imageKeys.some((key) => keys.has(key))) ||
    needs.tasks.some(
      ({ desiredState, container }) =>
        desiredState === 'running' && container && keys.has(imageKey(container.image)),
    )
  );
}
