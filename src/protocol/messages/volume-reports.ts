// The leader tells a node what a task must find in its volumes. The node checks that, and reports
// each use. These reports correct a leader whose records have gone back in time.

import * as z from 'zod';
import { cutText, type Infer, lazyObject } from '../../core/schemas.ts';
import { VOLUME_NAME_MAX } from '../docker/named-volumes.ts';

/** Maximum length of each list of a report, which must fit into one record of the store. */
const VOLUME_REPORT_MAX = 512;
/** Time of creation of a volume whose age is unknown. It matches every other time. */
export const UNKNOWN_TIME = 0;

export type VolumeFault = 'missing' | 'replaced';

/** Local volumes of a task, as the leader knew them when it chose the node. */
export interface VolumeBinding {
  /** Time of that choice. It exceeds all earlier ones for these volumes, whatever the clock says. */
  readonly boundAtMs: number;
  readonly volumes: readonly BoundVolume[];
}

export interface BoundVolume {
  /** Name in the leader's records, in which the templates for the node are not filled. */
  readonly id: string;
  /** Path in the container, which identifies the mount. */
  readonly target: string;
  /** Name in the engine, if the mount's template no longer yields it. */
  readonly name?: string;
  /** Time of creation that the volume must have. Absent if the task may start a new volume. */
  readonly createdAtMs?: number;
  /** Absent if the task only visits the volume of another slot, as a backup does. */
  readonly claim?: Pick<VolumeUse, 'service' | 'slot' | 'isSole'>;
}

export type VolumeReport = Infer<typeof volumeReportSchema>;
export type VolumeUse = VolumeReport['uses'][number];
export type ImageVolume = VolumeReport['images'][number];

/** Lists of a node's volumes, each with the most recent entry last. */
export const volumeReportSchema = lazyObject(() => {
  const name = cutText(VOLUME_NAME_MAX);
  const timeMs = z.number().min(0).max(8.64e15); // The range of a Date.
  const slot = z.int().min(0).exactOptional();
  return {
    /** Volumes to which tasks were bound on this node. */
    named: z.array(
      z.object({
        id: name,
        name,
        /** Absent if the engine lacks the volume. */
        createdAtMs: timeMs.exactOptional(),
        /** Time of the last start or end of a task on the volume. */
        usedAtMs: timeMs.exactOptional(),
        /** Time at which the node forgets a missing volume. */
        expiresAtMs: timeMs.exactOptional(),
      }),
    ),
    /** Last task that each slot has started on one of those volumes. */
    uses: z.array(
      z.object({
        id: name,
        service: name,
        slot,
        taskId: cutText(64),
        boundAtMs: timeMs,
        /** Time of creation of the volume that the task had. */
        createdAtMs: timeMs,
        /** True if no slot claimed a copy on another node at `boundAtMs`. */
        isSole: z.literal(true).exactOptional(),
      }),
    ),
    /** Volumes that the engine has created for an image's `VOLUME` without a mount. */
    images: z.array(
      z.object({
        name,
        image: name,
        path: name,
        service: name,
        slot,
        taskId: cutText(64),
        createdAtMs: timeMs,
        /** Expected time of the removal. Absent while the task's container exists. */
        expiresAtMs: timeMs.exactOptional(),
        /** Time that the agent must still run until then. Only this decides, as a clock can be wrong. */
        remainingMs: timeMs.exactOptional(),
      }),
    ),
  };
});

export const NO_VOLUMES: VolumeReport = { named: [], uses: [], images: [] };

export function boundedReport({ named, uses, images }: VolumeReport): VolumeReport {
  const cut = <Item>(items: readonly Item[]) => items.slice(-VOLUME_REPORT_MAX);
  return { named: cut(named), uses: cut(uses), images: cut(images) };
}

/** Compares the time of creation that a volume must have, if any, with the one on the disk. */
export function volumeFault(
  expectedMs: number | undefined,
  foundMs: number | undefined,
): VolumeFault | undefined {
  if (expectedMs === undefined || expectedMs === foundMs) return undefined;
  if (foundMs === undefined) return 'missing';
  return expectedMs === UNKNOWN_TIME || foundMs === UNKNOWN_TIME ? undefined : 'replaced';
}
