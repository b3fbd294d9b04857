import { z } from 'zod';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import { GOSSIP_PROFILES, type GossipSettings } from '../../protocol/gossip-protocol.ts';
import { type RecoveredSide, recoveredSideSchema } from '../../protocol/recovery.ts';

/** Record of how the advertised address was chosen, and of its interface. */
export interface AddressChoice {
  /** Address or interface that the operator chose. Absent if the agent chose. */
  readonly wanted?: string;
  /** Value of the agent's `--advertise-addr` flag when the advertised address was chosen. */
  readonly flag?: string;
  /** Name of the network interface that last had the advertised address. */
  readonly device: string;
  readonly mtuBytes: number;
  /** Time of the last change of the advertised address, since the Unix epoch. */
  readonly movedAtMs?: number;
}

/** Identity and addresses of this node, saved in the state directory. */
export interface Identity {
  readonly clusterId: string;
  readonly nodeId: string;
  readonly role: 'worker' | 'manager';
  /** IP address, without a port, at which other nodes reach this node. */
  readonly advertiseAddress: string;
  /** Absent in the files of older agents. */
  readonly addressChoice?: AddressChoice;
  /** UDP port of VXLAN, the same on every node of the cluster. */
  readonly dataPathPort: number;
  readonly gossipPort: number;
  /** `host:port` on which this node accepts other nodes while it is a manager. */
  readonly listenAddress: string;
  /** Addresses (`host:port`) of the managers that were known when the node joined. */
  readonly managers: readonly string[];
  /** Highest gossip generation (restart counter) used. The next start needs a higher one. */
  readonly generation: number;
  /** Settings of the join response. Absent if the node joined under an older weft. */
  readonly gossip?: GossipSettings | undefined;
  /** Last recovery that this node accepted, with the recovered cluster's managers. */
  readonly recovered?: RecoveredSide;
  readonly losses?: RecoveryLosses;
}

/** Work that a host lost when it rejoined its cluster after a recovery. */
export interface RecoveryLosses {
  /** Names of the tasks that this host stopped when it rejoined the recovered cluster. */
  readonly tasks?: readonly string[];
  /** Changes in this host's former cluster state that the recovered cluster lacks. */
  readonly changes?: readonly string[];
  /** Path of the backup of this host's cluster state from before the recovery. */
  readonly backup?: string;
}

const gossipSchema = z.object({
  encryption: z.boolean(),
  profile: z.enum(GOSSIP_PROFILES),
  compression: z.boolean(),
  label: z.string().exactOptional(),
});
const addressChoiceSchema: z.ZodType<AddressChoice> = z.object({
  wanted: z.string().min(1).exactOptional(),
  flag: z.string().min(1).exactOptional(),
  device: z.string(),
  mtuBytes: z.number().int().positive(),
  movedAtMs: z.number().int().min(0).exactOptional(),
});
const identitySchema: z.ZodType<Identity> = z.object({
  clusterId: z.string().min(1),
  nodeId: z.string().min(1),
  role: z.enum(['worker', 'manager']),
  advertiseAddress: z.string().min(1),
  addressChoice: addressChoiceSchema.exactOptional(),
  dataPathPort: z.number().int(),
  gossipPort: z.number().int(),
  listenAddress: z.string().min(1),
  managers: z.array(z.string()),
  generation: z.number().int(),
  gossip: gossipSchema.optional(),
  recovered: recoveredSideSchema.exactOptional(),
  losses: z
    .object({
      tasks: z.array(z.string()).exactOptional(),
      changes: z.array(z.string()).exactOptional(),
      backup: z.string().exactOptional(),
    })
    .exactOptional(),
});

/** A host without this file is in no cluster. */
export class IdentityFile extends VersionedFile<Identity> {
  constructor(path: string, pending?: PendingWrites) {
    super(path, { schema: identitySchema, migrations: [] }, pending);
  }
}
