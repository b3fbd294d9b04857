import * as z from 'zod';
import {
  component,
  flag,
  type Infer,
  integer,
  lazyObject,
  optional,
  text,
  texts,
  time,
} from '../../core/schemas.ts';
import { ENCRYPTION_MODES } from '../options/encryption-mode.ts';
import { namesAddressSchema } from './diagnostic-messages.ts';

const role = z.enum(['manager', 'worker']);

export const managerStandingSchema = component('ManagerStanding', () => ({
  state: z.enum(['leading', 'following', 'locked', 'starting', 'waiting']),
  reason: optional(text, 'Reason why the manager is waiting.'),
}));

const nodeSchema = lazyObject(() => ({
  id: text.optional(),
  hostname: text,
  role: role.optional(),
  advertiseAddress: text.optional(),
  localAddress: optional(
    text,
    'Address of this host to which a router translates the advertised address.',
  ),
  isAddressMissing: optional(flag, "True if no interface of this host has the node's address."),
}));

const certificateSchema = lazyObject(() => ({
  role,
  notAfter: time,
  issuer: text.describe("SHA-256 hash of the issuer's public key."),
}));

const clusterSchema = lazyObject(() => ({
  id: text,
  managers: texts,
  connected: flag,
  reason: optional(text, 'Reason why the node has no session with the leader.'),
  isRemoved: optional(flag, 'True while a removed node stops its tasks, before it leaves.'),
  encryption: optional(z.enum(ENCRYPTION_MODES), 'Mode of encryption that this node applies.'),
  warning: optional(text, 'Present if the node may send plaintext beyond its site.'),
}));

const recoverySchema = lazyObject(() => ({
  description: text,
  tasks: texts.optional(),
  changes: texts.optional(),
  backup: text.optional(),
  advice: text.optional(),
}));

export type FastPathStatus = Infer<typeof fastPathSchema>;
const fastPathSchema = component('FastPathStatus', () => ({
  isActive: flag,
  reason: optional(text, 'Reason why all packets take the userspace path.'),
  port: optional(integer, 'UDP port on which the fast path receives from other nodes.'),
  portReason: optional(
    text,
    'Reason why an active fast path has no port. Packets between hosts then take the userspace path.',
  ),
  entries: integer.describe('Number of entries in use. A flow takes one entry per direction.'),
  capacity: integer.describe('Maximum number of entries; 0 while the fast path is not active.'),
  tapEndpoints: integer.describe(
    'Number of local endpoints that have a TAP interface, and get the fast path when they are replaced.',
  ),
}));

const offloadSchema = lazyObject(() => ({
  offload: z.enum(['udp-segment', 'udp-gro', 'tcp-superframes', 'udp-superframes']),
  device: z.enum(['underlay', 'interfaces']),
  enabled: flag,
  reason: optional(text, 'Reason why the offload is disabled.'),
}));

const dataPlaneSchema = lazyObject(() => ({
  threads: integer,
  ports: integer,
  vteps: integer,
  networks: integer,
  endpoints: integer,
  services: integer,
  flows: z
    .record(text, integer)
    .describe('Number of flows with NAT or a return path, by protocol.'),
  mtuBytes: integer,
  aead: text.describe('Implementation that encrypts the datagrams of encrypted networks.'),
  offloads: z.array(offloadSchema),
  fastPath: fastPathSchema,
  packets: z.record(text, integer),
  drops: z.record(text, integer).describe('Number of dropped packets by reason, unless it is 0.'),
}));

const pathSchema = lazyObject(() => ({
  node: text.optional(),
  address: text,
  directAddress: optional(
    text,
    'Local address of a peer in the same site, to which this node sends.',
  ),
  isEncrypted: optional(
    z.boolean(),
    "True if the cluster's mode encrypts all networks on the path.",
  ),
  state: text,
  mtuBytes: optional(integer, 'Size of the largest outer packet that this node sends to the peer.'),
  rttMs: optional(z.number(), 'Smoothed round-trip time. Absent until a probe succeeds.'),
  rttMinMs: z.number().optional(),
  lossRatio: optional(z.number(), 'Share of the recent probes that were lost.'),
  fastPath: optional(
    z.object({
      state: z.enum(['off', 'unsupported', 'probing', 'open', 'blocked']),
      port: integer.optional(),
      blockedAt: z.enum(['path', 'output', 'program', 'some-paths']).optional(),
      offload: z.enum(['checksum', 'segmentation']).optional(),
    }),
    "State of the peer's fast path port. `blockedAt` is the likely place of the loss. `offload` is present if only the packets that need this offload of a network card are lost.",
  ),
}));

export type Directions = Infer<typeof directionsSchema>;
const directionsSchema = lazyObject(() => ({ in: integer, out: integer }));

export type PeerReport = Infer<typeof peerSchema>;
const peerSchema = lazyObject(() => ({
  id: text,
  name: text,
  address: text,
  port: integer,
  datagrams: directionsSchema,
  bytes: directionsSchema,
  drops: directionsSchema,
}));

const taskSchema = lazyObject(() => ({
  id: text,
  name: text,
  state: text,
  message: text.optional(),
  error: text.optional(),
  pid: integer.optional(),
  closedPorts: optional(texts, 'Published TCP ports on which the task does not listen.'),
}));

const labelledSchema = lazyObject(() => ({
  id: text,
  name: text,
  service: text.optional(),
  network: text.optional(),
  address: text.optional(),
  state: z.enum(['refused', 'waiting', 'warm', 'active', 'draining']),
  problems: texts,
}));

const absentNodeSchema = lazyObject(() => ({
  id: text,
  hostname: text,
  state: z.enum(['restarting', 'silent', 'held', 'down']),
  reason: text,
}));

const floatingSchema = lazyObject(() => ({
  address: text,
  nodeId: optional(text, 'Holder of the address.'),
  reason: z.enum(['no-node', 'in-use', 'pending']).optional(),
  isHeld: flag.describe('True if this node is the holder.'),
  device: optional(text, "Interface on the address's link."),
}));

const networkConflictSchema = lazyObject(() => ({
  network: text,
  subnet: text,
  holder: text,
  hasNames: flag.describe("True if this host's tasks can still use the network's DNS."),
  takenAddress: optional(
    text,
    "This node's address on the ingress network, if another machine may have that address.",
  ),
}));

export type WeftStatus = Infer<typeof statusSchema>;
export const statusSchema = component('WeftStatus', () => {
  const list = <Item extends z.ZodType>(item: Item, description: string) =>
    optional(z.array(item), description);
  return {
    version: text,
    problems: list(text, 'Problems of this host, each with the command or event that resolves it.'),
    hangs: list(text, 'Conditions that keep this node from stopping tasks.'),
    node: nodeSchema,
    certificate: optional(certificateSchema, 'TLS certificate that identifies the node.'),
    manager: optional(managerStandingSchema, "State of this host's manager. Absent on a worker."),
    cluster: clusterSchema.optional(),
    recovery: optional(recoverySchema, 'Last recovery of the cluster, and what this host lost.'),
    dataPlane: dataPlaneSchema.optional(),
    paths: list(pathSchema, "Underlay paths to the other nodes' VTEPs."),
    sessions: list(
      z.object({ node: text, address: text, state: text, ageSeconds: integer.optional() }),
      'Encrypted channels to the other nodes.',
    ),
    gossip: z
      .object({ members: z.array(z.object({ name: text, address: text, state: text })) })
      .optional(),
    peers: list(peerSchema, 'Traffic from and to each other node.'),
    tasks: z.array(taskSchema).optional(),
    labelled: list(labelledSchema, 'Containers that join a service through their labels.'),
    absentNodes: list(
      absentNodeSchema,
      'Nodes that send no heartbeats. Only a manager lists them. A node keeps its tasks unless it is `down`.',
    ),
    portConflicts: z.array(z.object({ protocol: text, port: integer, holder: text })).optional(),
    floatingAddresses: list(floatingSchema, 'Floating addresses, as gossip reports them.'),
    networkConflicts: list(networkConflictSchema, 'Networks that overlap an interface or route.'),
    dashboard: optional(
      z.object({ address: text.optional(), problem: text.optional() }),
      'Address of the dashboard, and the reason why the agent does not listen there. Absent if the dashboard is off.',
    ),
    failedRepairs: list(
      z.object({ part: text, error: text, attempts: integer }),
      "Failed repairs of the host's network state. The agent keeps retrying them.",
    ),
    names: list(namesAddressSchema, "Listen addresses of this node's DNS server, if it has one."),
  };
});
