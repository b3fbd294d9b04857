import * as z from 'zod';
import type { Infer } from '../../core/schemas.ts';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import { gossipSettingsSchema } from '../../protocol/gossip-protocol.ts';
import { recoveredSideSchema } from '../../protocol/recovery.ts';

/** Record of how the advertised address was chosen, and of its interface. */
export type AddressChoice = Infer<typeof addressChoiceSchema>;
const addressChoiceSchema = z.object({
  /** Address or interface of this host that the operator chose. Absent if the agent chose. */
  wanted: z.string().min(1).exactOptional(),
  /** Value of the agent's `--advertise-addr` flag when the advertised address was chosen. */
  flag: z.string().min(1).exactOptional(),
  /** Host of the agent's `--listen-addr` flag at that time. Absent for a wildcard. */
  listenFlag: z.string().min(1).exactOptional(),
  /** Name of the network interface that last had the node's source address. */
  device: z.string(),
  mtuBytes: z.number().int().positive(),
  /** Time of the last change of the advertised address, since the Unix epoch. */
  movedAtMs: z.number().int().min(0).exactOptional(),
});

/** Work that a host lost when it rejoined its cluster after a recovery. */
export type RecoveryLosses = Infer<typeof lossesSchema>;
const lossesSchema = z.object({
  /** Names of the tasks that this host stopped when it rejoined the recovered cluster. */
  tasks: z.array(z.string()).exactOptional(),
  /** Changes in this host's former cluster state that the recovered cluster lacks. */
  changes: z.array(z.string()).exactOptional(),
  /** Path of the backup of this host's cluster state from before the recovery. */
  backup: z.string().exactOptional(),
});

/** Identity and addresses of this node, saved in the state directory. */
export type Identity = Infer<typeof identitySchema>;
const identitySchema = z.object({
  clusterId: z.string().min(1),
  nodeId: z.string().min(1),
  role: z.enum(['worker', 'manager']),
  /** IP address, without a port, at which other nodes reach this node. */
  advertiseAddress: z.string().min(1),
  /** Address of this host to which a router translates `advertiseAddress`. Absent without NAT. */
  localAddress: z.string().min(1).exactOptional(),
  /** Absent in the files of older agents. */
  addressChoice: addressChoiceSchema.exactOptional(),
  /** UDP port of VXLAN, the same on every node of the cluster. */
  dataPathPort: z.number().int(),
  gossipPort: z.number().int(),
  /** `host:port` on which this node accepts other nodes while it is a manager. */
  listenAddress: z.string().min(1),
  /** Addresses (`host:port`) of the managers that were known when the node joined. */
  managers: z.array(z.string()),
  /** Highest gossip generation (restart counter) used. The next start needs a higher one. */
  generation: z.number().int(),
  /** Settings of the join response. Absent if the node joined under an older weft. */
  gossip: gossipSettingsSchema.optional(),
  /** Last recovery that this node accepted, with the recovered cluster's managers. */
  recovered: recoveredSideSchema.exactOptional(),
  losses: lossesSchema.exactOptional(),
});

/** Returns the source address of a node's packets, which one of its interfaces has. */
export function sourceAddressOf(node: Pick<Identity, 'advertiseAddress' | 'localAddress'>): string {
  return node.localAddress ?? node.advertiseAddress;
}

/** A host without this file is in no cluster. */
export class IdentityFile extends VersionedFile<Identity> {
  constructor(path: string, pending?: PendingWrites) {
    super(path, { schema: identitySchema, migrations: [] }, pending);
  }
}
