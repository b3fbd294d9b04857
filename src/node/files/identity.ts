import { z } from 'zod';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import { GOSSIP_PROFILES, type GossipSettings } from '../../manager/protocol/gossip-protocol.ts';
import { type RecoveredSide, recoveredSideSchema } from '../../manager/protocol/recovery.ts';

/** Origin of a node's advertised address, and the interface that has the address. */
export interface AddressChoice {
  /** Address or interface that a request or a flag gave; absent if the agent chose the address by itself. */
  readonly wanted?: string;
  /** The agent's own `--advertise-addr` at that time. */
  readonly flag?: string;
  /** The interface that had the address last. */
  readonly device: string;
  readonly mtuBytes: number;
  /** Time at which the node took this address in place of another one, in milliseconds since the Unix epoch. */
  readonly movedAtMs?: number;
}

/** Who this node is in its cluster. Kept in the state directory; its certificate is beside it. */
export interface Identity {
  readonly clusterId: string;
  readonly nodeId: string;
  readonly role: 'worker' | 'manager';
  /** Address, without port, at which the other nodes reach this one. */
  readonly advertiseAddress: string;
  /** Absent in the files of older agents. */
  readonly addressChoice?: AddressChoice;
  /** UDP port of VXLAN, the same on every node of the cluster. */
  readonly dataPathPort: number;
  readonly gossipPort: number;
  /** `host:port` on which this node takes sessions while it is a manager. */
  readonly listenAddress: string;
  /** `host:port` of the managers known when the node joined. */
  readonly managers: readonly string[];
  /** The largest gossip generation used so far: the next start must use a larger one. */
  readonly generation: number;
  /** How the cluster gossips, as told when this node joined; absent if it joined before there were settings. */
  readonly gossip?: GossipSettings | undefined;
  /** Recovered cluster that this node follows; absent if the node knows of no recovery. */
  readonly recovered?: RecoveredSide;
  readonly losses?: RecoveryLosses;
}

/** Losses of a host that has changed over to a recovered cluster. */
export interface RecoveryLosses {
  /** Names of the tasks that ended. */
  readonly tasks?: readonly string[];
  /** Changes that this host's manager had, and the recovered cluster lacks. */
  readonly changes?: readonly string[];
  /** Path of the backup that has these changes. */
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

/** The file in the state directory that holds the node's identity. A host without this file is in no cluster. */
export class IdentityFile extends VersionedFile<Identity> {
  constructor(path: string, pending?: PendingWrites) {
    super(path, { schema: identitySchema, migrations: [] }, pending);
  }
}
