import * as z from 'zod';
import type { Infer } from '../../core/schemas.ts';
import type { PendingWrites } from '../pending-writes.ts';
import { VersionedFile } from '../versioned-file.ts';

/** A host's certificate, private key and trusted roots, all in PEM. The key is secret. */
export type TlsIdentity = Infer<typeof identitySchema>;
const identitySchema = z.object({
  /** The host's certificate, followed by any intermediates up to a root that its peers trust. */
  certificate: z.string().min(1),
  key: z.string().min(1),
  /** One or more trusted root certificates. */
  trust: z.string().min(1),
});

/**
 * File that stores a host's {@link TlsIdentity}, readable only by its owner. A single file keeps
 * the certificate and the key consistent after a crash.
 */
export class TlsIdentityFile extends VersionedFile<TlsIdentity> {
  constructor(path: string, pending?: PendingWrites) {
    super(path, { schema: identitySchema, migrations: [] }, pending);
  }
}
