import { z } from 'zod';
import { parseBase64 } from '../../core/base64.ts';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import {
  GOSSIP_KEY_MODES,
  type GossipKeysAssignment,
} from '../../manager/protocol/gossip-protocol.ts';

/** AES-128, AES-192 and AES-256. */
const KEY_BYTES: readonly number[] = [16, 24, 32];

const keySchema = z.string().refine((text) => KEY_BYTES.includes(parseBase64(text)?.length ?? 0), {
  error: 'expected 16, 24 or 32 bytes in base64',
});
const keysSchema: z.ZodType<GossipKeysAssignment> = z.object({
  mode: z.enum(GOSSIP_KEY_MODES),
  keys: z.array(z.object({ id: z.string().min(1), key: keySchema })),
});

/**
 * The file in the state directory that holds the keys of gossip, so that a node can speak to the
 * others while no manager answers. Only its owner may read it.
 */
export class GossipKeyFile extends VersionedFile<GossipKeysAssignment> {
  constructor(path: string, pending?: PendingWrites) {
    const advice = `remove it (rm ${path}) and start the agent: a manager sends the keys again`;
    super(path, { schema: keysSchema, migrations: [], advice }, pending);
  }
}
