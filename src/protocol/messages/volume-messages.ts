import * as z from 'zod';
import {
  component,
  type Infer,
  integer,
  lazyObject,
  optional,
  text,
  time,
} from '../../core/schemas.ts';
import type { ApiRoutes } from '../route.ts';

export type NodeVolume = Infer<typeof volumeSchema>;
const volumeSchema = component('NodeVolume', () => ({
  Name: text,
  Node: z.object({
    ID: text,
    Hostname: text,
    Unavailable: optional(text, 'Reason why the node takes no task, such as `down` or `drained`.'),
  }),
  Binding: z
    .enum(['wait', 'move', 'none'])
    .describe(
      'While the node is unavailable, tasks `wait` for it, or `move` without the data. `none` is for network file systems, other drivers and caches.',
    ),
  Users: z.array(
    z.object({
      Service: text,
      Slot: optional(integer, 'Absent for a global service.'),
      State: z
        .enum(['active', 'stopping', 'waiting', 'stopped'])
        .describe(
          'The slot has a task on this node, one that still stops there, a pending one, or none.',
        ),
      HasSuccessor: z
        .boolean()
        .exactOptional()
        .describe('True if a new task waits behind the stopping one.'),
    }),
  ),
  LeftBy: optional(text, 'Service that has moved to another node without this data.'),
  CreatedAt: optional(time, 'Absent unless the node has reported it.'),
  LastUsedAt: optional(time, "Last start or end of a task on the volume, by the node's clock."),
  Fault: optional(
    z.enum(['missing', 'replaced']),
    'The volume that the tasks have used was deleted, or deleted and created again.',
  ),
  ImagePath: optional(
    text,
    "Path of an image's `VOLUME` without a mount, which this volume holds.",
  ),
  KeptUntil: optional(time, 'Time at which the node deletes such a volume of a removed container.'),
}));

const releaseQuery = lazyObject(() => ({
  node: optional(text, 'Host name or ID of the node. Required if several have the volume.'),
}));

export const VOLUME_ROUTES = {
  NodeVolumeList: {
    request: 'GET /weft/volumes',
    summary: 'List the volumes of services, once for each node that has them',
    output: z.array(volumeSchema),
    returns: 'The volumes, sorted by name and host name.',
    errors: ['NotAManager'],
  },
  NodeVolumeReleaseCheck: {
    request: 'GET /weft/volumes/:id/release',
    summary: 'Name the other copies of a volume that its tasks can get after a release',
    id: 'Name of the volume.',
    query: releaseQuery,
    output: lazyObject(() => ({ Warnings: z.array(text) })),
    returns: 'Warnings about copies that may be outdated, or that other slots use.',
    errors: ['NotFound', 'NotAManager'],
  },
  NodeVolumeRelease: {
    request: 'POST /weft/volumes/:id/release',
    summary: "Let the tasks of a local volume start on any node, without the volume's data",
    id: 'Name of the volume.',
    query: releaseQuery,
    returns:
      'The cluster has forgotten the volume on that node. Its data stays there. If the node is available, and the volume is replaced, or missing while a task waits, tasks instead start there with the volume as it is.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;
