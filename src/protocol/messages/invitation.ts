import * as z from 'zod';
import { type Infer, lazyObject } from '../../core/schemas.ts';

/** Type and location of the cluster store. May hold credentials, so keep the value secret. */
export type StateSettings = Infer<typeof stateSettingsSchema>;
export type EtcdSettings = Omit<Extract<StateSettings, { kind: 'etcd' }>, 'kind'>;
export const stateSettingsSchema = z.discriminatedUnion('kind', [
  // SQLite, for a cluster with one manager.
  z.object({ kind: z.literal('file') }),
  // etcd that weft runs, with one member on each manager.
  z.object({ kind: z.literal('members') }),
  z.object({
    kind: z.literal('etcd'),
    endpoints: z.array(z.string()).min(1),
    prefix: z.string(),
    tls: z
      .object({
        ca: z.string().exactOptional(),
        cert: z.string().exactOptional(),
        key: z.string().exactOptional(),
      })
      .optional(),
    credentials: z.object({ user: z.string(), password: z.string() }).optional(),
  }),
]);

/** Store settings and encryption key that the leader sends to a new manager. Secret. */
export type Invitation = Infer<typeof invitationSchema>;
export const invitationSchema = lazyObject(() => ({
  settings: stateSettingsSchema,
  /** Key that encrypts the cluster state, in base64. */
  stateKey: z.string(),
  /** Names of the etcd members. Absent unless the cluster uses managed etcd. */
  members: z.array(z.string()).exactOptional(),
  /** Version of the managed etcd's cluster, such as `3.5.0`. Absent from older leaders. */
  etcdVersion: z.string().exactOptional(),
  managers: z.array(z.object({ nodeId: z.string(), address: z.string() })),
}));
