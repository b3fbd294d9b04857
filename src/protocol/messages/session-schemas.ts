// Requests from nodes to managers. peer-routes.ts lists the routes, and session-protocol.ts names the
// types. A status report cuts long texts and lists, because a node whose reports fail appears down.

import * as z from 'zod';
import { parseIpCidr } from '../../core/net/cidr.ts';
import { HOST_SUBNETS_MAX } from '../../core/net/host-subnet.ts';
import { isIpAddress } from '../../core/net/ip.ts';
import { cutText, lazyObject } from '../../core/schemas.ts';
import { REMOTE_VOLUMES_MAX, VOLUME_NAME_MAX } from '../docker/named-volumes.ts';
import { GOSSIP_KEY_MODES } from '../gossip-protocol.ts';
import { accessLabelsOf } from '../options/access-labels.ts';
import { DEVICES_MAX } from '../options/host-config-devices.ts';
import { INTERFACES_MAX } from '../options/port-restrictions.ts';
import { MANAGER_STATES, TASK_STATES } from '../reported-states.ts';
import { boundedReport, volumeReportSchema } from './volume-reports.ts';

/** Maximum number of ACME tokens that the HTTP proxies know at a time. */
export const TOKENS_MAX = 32;

/** Maximum timestamp in a message: the latest time that a Date can hold (ECMA-262, time values). */
export const TIMESTAMP_MS_MAX = 8_640_000_000_000_000;
/** Maximum number of leases per node. Exceeds the number of containers that fit on a host. */
export const LEASES_PER_NODE_MAX = 4_096;
const TASKS_MAX = 10_000;
const PORT_CONFLICTS_MAX = 1_000;
/** Maximum number of ports in a task's status. Equals the port limit of a service. */
const TASK_PORTS_MAX = 1_000;
/** Maximum number of gossip keys in a report. Even a rotation never has this many. */
const GOSSIP_KEYS_MAX = 16;
/** Maximum number of labeled containers per node. Further ones are ignored. */
const DISCOVERED_CONTAINERS_MAX = 4_096;
/** Maximum number of ports in the `weft.port` label of one container. Agents use the same limit. */
const DISCOVERED_PORTS_MAX = 64;
/** Maximum number of lease IDs in a report. Exceeds the number that a node may hold. */
const LEASES_MAX = 10_000;

/** Task states that an agent may report. Only the leader sets the other states. */
const REPORTED_STATES = TASK_STATES.filter(
  (state) => !['new', 'pending', 'assigned', 'orphaned'].includes(state),
);

const text = (lengthMax: number) =>
  z.string('expected a string').max(lengthMax, `expected ${lengthMax} characters at most`);
const count = z.number('expected a number').min(0, 'expected 0 or more');
const port = z.number('expected a port number').int().min(1).max(65_535);

function isIpCidr(value: string): boolean {
  try {
    return parseIpCidr(value) !== undefined;
  } catch {
    return false;
  }
}

export const tlsSchema = lazyObject(() => ({
  /** Root certificate that the node trusts, in PEM. */
  trustRoot: text(16_384),
  /** Subject and public key of the CA that issued the node's certificate, each as DER in base64. */
  issuerSubject: text(1_024),
  issuerPublicKey: text(4_096),
}));

export const conditionSchema = lazyObject(() => ({
  /** One of `CONDITION_KINDS`. A newer agent may have further ones. */
  kind: text(32),
  /** Clause such as "the Docker engine does not answer". */
  reason: cutText(512),
  /** Set if the node cannot stop its tasks either. */
  isHung: z.literal(true).exactOptional(),
}));

export const descriptionSchema = lazyObject(() => ({
  hostname: text(255).min(1, 'expected a host name'),
  platform: z.object({ architecture: text(64), os: text(64) }),
  resources: z.object({ nanoCpus: count, memoryBytes: count }),
  /** Version of weft on the node. */
  agentVersion: text(64),
  /** `NODE_FEATURES` of that version. A newer agent may list names that are unknown here. */
  features: z.array(text(64)).max(256).exactOptional(),
  /** X25519 key for encrypted channels: 32 bytes in base64. The private key stays on the node. */
  publicKey: z
    .string()
    .regex(/^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/, 'expected 32 bytes in base64')
    .exactOptional(),
  /** Address to which a router translates the advertised address. Absent without NAT. */
  localAddress: text(64).refine(isIpAddress, 'expected an IP address').exactOptional(),
  /** Set if the node hears no peer of another site at its advertised address. */
  isUnheardOutside: z.literal(true).exactOptional(),
  /** Faults that keep the node from starting tasks. Absent if there are none. */
  conditions: z.array(conditionSchema).max(16).exactOptional(),
  /** Set if the host is about to shut down. An older leader ignores it. */
  isShuttingDown: z.literal(true).exactOptional(),
  /** Thumbprint of the ACME account with which the node's HTTP proxies answer challenges. */
  acmeThumbprint: text(64).exactOptional(),
  /** Tokens that those proxies answer instead of passing them to a task. */
  acmeTokens: z.array(text(256)).max(TOKENS_MAX).exactOptional(),
  /** Node labels that `engine.labels.*` placement constraints match. */
  labels: z.record(z.string(), text(4_096)).exactOptional(),
  /** Absent from older agents, which only run processes. */
  runtimes: z
    .array(z.enum(['process', 'docker']))
    .max(2)
    .exactOptional(),
  /** The node's Docker Engine. Absent while the engine is unreachable. */
  engine: z
    .object({
      /** Absent from older agents. */
      id: text(128).exactOptional(),
      version: text(128),
      /** `Log`, `Network` and `Volume` plugins installed in the node's Docker Engine. */
      plugins: z.array(z.object({ type: text(64), name: text(256) })).max(256),
    })
    .exactOptional(),
  /** Presence of the devices in `ServiceAssignment.devices` on the node, by name. */
  devices: z
    .record(z.string(), z.boolean())
    .refine((all) => Object.keys(all).length <= DEVICES_MAX, `expected ${DEVICES_MAX} at most`)
    .exactOptional(),
  /** Names of the host's interfaces, without those of guests. Absent if they are unknown. */
  interfaces: z.array(cutText(15)).max(INTERFACES_MAX).exactOptional(),
  /** Resources other than CPU and memory, as configured by the operator (`gpu`: 2). */
  genericResources: z
    .array(
      z.union([
        z.object({ kind: text(128), count: z.int().min(0) }),
        z.object({ kind: text(128), name: text(128) }),
      ]),
    )
    .max(256)
    .exactOptional(),
  /** Subnets that the node's host needs outside the overlay. Absent from older agents. */
  hostSubnets: z
    .array(
      z.object({
        destination: text(64).refine(isIpCidr, 'expected a subnet'),
        holder: text(64),
        isRouted: z.literal(true).exactOptional(),
      }),
    )
    .max(HOST_SUBNETS_MAX)
    .exactOptional(),
  /** Trusted root and certificate issuer of the node. Absent in a join request. */
  tls: tlsSchema.exactOptional(),
}));

const certificateRequest = text(16_384).min(1, 'expected a PKCS #10 request in PEM');
export const certificateSchema = lazyObject(() => ({ certificateRequest }));

/** Join token: `SWMTKN-1-<digest>-<secret>`. */
const token = text(256);
export const tokenSchema = lazyObject(() => ({ token }));

/** Version of each etcd program of a host. It is empty for a program that prints none. */
export const etcdVersionsSchema = z.array(text(64)).max(8);

export const joinSchema = lazyObject(() => ({
  token,
  description: descriptionSchema,
  /** IP address at which other nodes reach this node, for VXLAN and gossip. */
  advertiseAddress: text(64),
  gossipPort: port,
  /** TCP port on which the node accepts connections from other nodes while it is a manager. */
  managerPort: port,
  availability: z.enum(['active', 'pause', 'drain']),
  /** PKCS #10 in PEM. The leader refuses a key that another node already uses. */
  certificateRequest,
  /** Absent from older agents. */
  etcdVersions: etcdVersionsSchema.exactOptional(),
}));

export const portTestSchema = lazyObject(() => ({
  token,
  /** Tells a reinstalled host from a second one behind the same address. */
  hostname: text(255).exactOptional(),
  advertiseAddress: text(64),
  localAddress: text(64).refine(isIpAddress, 'expected an IP address').exactOptional(),
  gossipPort: port,
  managerPort: port,
  /** Asks for a probe to each `missing` port, such as `4789/udp`. Absent until the host listens. */
  probe: z
    .object({
      nonce: text(32).regex(/^[0-9a-f]{32}$/, 'expected 32 hexadecimal digits'),
      missing: z.array(text(9)).max(4, 'expected 4 ports at most'),
    })
    .exactOptional(),
}));

/** Maximum number of address leases that a node may ask for in one request. */
const CLAIMS_MAX = 256;
/** Schema of a lease's ID, which cannot collide with the IDs of other objects. */
export const leaseIdSchema = z
  .string('expected a string')
  .regex(/^[0-9a-f]{32}$/, 'expected 32 hexadecimal digits');
const addressSchema = z
  .string('expected an address')
  .max(64, 'expected an address')
  .exactOptional();

export const claimSchema = lazyObject(() => ({
  /**
   * Random 128-bit ID of the address lease in hexadecimal, chosen by the node. Repeating a request
   * with the same ID returns the same addresses. If the leader has lost the lease, a repeated
   * request that names its addresses succeeds while they are free.
   */
  leaseId: leaseIdSchema,
  /** The network must be attachable, or be used by the service named in `service`. */
  networkId: z.string('expected the id of a network').max(64, 'expected the id of a network'),
  /**
   * Specific IPv4 address to lease. If absent, any address fits. On a dual-stack network, the IPv4
   * and IPv6 addresses determine each other.
   */
  address: addressSchema,
  address6: addressSchema,
  /**
   * Name or description of the container that uses the leased address. Absent for a spare lease,
   * which a node requests in advance. Spare leases do not block a network's removal, and are
   * refused when few addresses are free. When a container takes a spare lease, the node repeats the
   * request with the container's name.
   */
  container: cutText(256).exactOptional(),
  /** Service that the container joins by its labels, and whose networks it may attach to. */
  service: z.string('expected the name of a service').max(64).exactOptional(),
}));

export const addressRequestSchema = lazyObject(() => ({
  claims: z.array(claimSchema).max(CLAIMS_MAX, `expected ${CLAIMS_MAX} claims at most`),
  /** IDs of the address leases to release. The leader ignores IDs that the node does not hold. */
  releases: z
    .array(leaseIdSchema)
    .max(LEASES_PER_NODE_MAX, `expected ${LEASES_PER_NODE_MAX} at most`),
}));

export const taskStatusSchema = lazyObject(() => ({
  taskId: text(64),
  state: z.enum(REPORTED_STATES),
  message: cutText(4_096),
  /** Reason for the task's failure, rejection or wait. */
  error: cutText(16_384).exactOptional(),
  /** Set if the node's host, engine or disk has ended the task, or has prevented its start. */
  isNodeFault: z.literal(true).exactOptional(),
  pid: z.int().min(0).exactOptional(),
  exitCode: z.int().exactOptional(),
  /** Engine's ID of the task's container. Absent if the task has no container. */
  containerId: text(128).exactOptional(),
  /** Host-mode ports, with the numbers that the node chose. Absent if there are none. */
  ports: z
    .array(z.object({ protocol: z.enum(['tcp', 'udp']), targetPort: port, publishedPort: port }))
    .max(TASK_PORTS_MAX)
    .exactOptional(),
  /** Named volumes of the task whose data is not on the node's disk. Absent if there are none. */
  remoteVolumes: z.array(text(VOLUME_NAME_MAX)).max(REMOTE_VOLUMES_MAX).exactOptional(),
  /** Time of the task status, in milliseconds since the Unix epoch. */
  timestampMs: z.number().min(0).max(TIMESTAMP_MS_MAX),
}));

export const discoveredContainerSchema = lazyObject(() => ({
  id: text(64),
  /** Name of the container in the Docker Engine, for display. */
  name: cutText(255),
  /** Service name from the `weft.service` label. */
  service: cutText(255),
  /** Network name from the `weft.network` label. */
  network: cutText(255),
  /** Ports from the `weft.port` label. A `publishedPort` of 0 means not published. */
  ports: z
    .array(
      z.object({
        protocol: z.enum(['tcp', 'udp']),
        targetPort: port,
        publishedPort: z.int().min(0).max(65_535),
      }),
    )
    .transform((ports) => ports.slice(0, DISCOVERED_PORTS_MAX)),
  /** Labels for traffic rules and port restrictions, such as `weft.allow-from`. Absent if none. */
  access: z
    .record(z.string(), z.string())
    .transform((labels) => accessLabelsOf(labels))
    .exactOptional(),
  /** True if it may get new flows: it runs, is not paused, and passes any health check. */
  serves: z.boolean('expected true or false'),
}));

export const advertisedSchema = lazyObject(() => ({
  /** IP address without port. */
  address: text(64).refine(isIpAddress, 'expected an IP address'),
  /** True if no interface has the address, so that other nodes cannot reach the node. */
  isMissing: z.boolean('expected true or false'),
}));

export const restartSchema = lazyObject(() => ({
  /** Address at which the node will return. Absent if the address stays. */
  advertised: advertisedSchema.exactOptional(),
}));

export const revisionSchema = lazyObject(() => ({
  /** `rulesRevision` of the last assignments that the node has both saved and applied. */
  revision: z.int().min(0),
  /** Revision of the last assignments, if a step has failed. Older agents omit the field. */
  failedRevision: z.int().min(0).exactOptional(),
  /** Reason why the last assignments are not saved or not applied. */
  fault: cutText(256).exactOptional(),
}));

export const reportSchema = lazyObject(() => ({
  /** Statuses that have changed. The first report of a session includes all tasks. */
  tasks: z.array(taskStatusSchema).max(TASKS_MAX),
  /** ID of the session, and the report's number in it. Older agents omit the field. */
  order: z.object({ sessionId: z.string().max(64), number: z.int() }).exactOptional(),
  /** Number of the session's last liveness check, if any. */
  rollCall: z.int().exactOptional(),
  /** Older agents omit the field. */
  managerState: z.enum(MANAGER_STATES).exactOptional(),
  /** The node's clock minus the leader's, in milliseconds; absent while the two agree. */
  clockOffsetMs: z.int().exactOptional(),
  /** Present in the first report of a session and after each change. */
  description: descriptionSchema.exactOptional(),
  /** Present with each description, unless the agent is older or uses no engine. */
  volumes: volumeReportSchema.transform(boundedReport).exactOptional(),
  /** The node's address for other nodes, in the first report of a session; absent from older agents. */
  advertised: advertisedSchema.exactOptional(),
  /** Published ports that this node cannot serve, each with what occupies it. */
  portConflicts: z
    .array(z.object({ protocol: z.enum(['tcp', 'udp']), port, holder: cutText(256) }))
    .transform((conflicts) => conflicts.slice(0, PORT_CONFLICTS_MAX)),
  /** Gossip keys that this node uses. Agents that do not support gossip keys omit the field. */
  gossipKeys: z
    .object({
      mode: z.enum(GOSSIP_KEY_MODES),
      ids: z
        .array(z.string().regex(/^[0-9a-f]{10}$/, 'expected 10 hexadecimal digits'))
        .max(GOSSIP_KEYS_MAX),
    })
    .exactOptional(),
  /**
   * All containers on the node that join a service by their `weft.*` labels. Sent in the first
   * status report of a session and after each change. Absent if nothing changed.
   */
  labelled: z
    .array(discoveredContainerSchema)
    .transform((containers) => containers.slice(0, DISCOVERED_CONTAINERS_MAX))
    .exactOptional(),
  /**
   * IDs of all address leases that the node holds or has requested. Sent in the first status report
   * of a session. The leader releases the node's other leases, except those requested during this
   * session. Agents that do not support leases omit the field.
   */
  leases: z.array(leaseIdSchema).max(LEASES_MAX).exactOptional(),
  /** Confirmation of the assignments, named like `rulesRevision`. Older agents omit the field. */
  rules: revisionSchema.exactOptional(),
}));

export const logRecordSchema = lazyObject(() => ({
  /** Time of the log line, in milliseconds since the Unix epoch. */
  timestampMs: z.number().min(0).max(TIMESTAMP_MS_MAX),
  stream: z.enum(['stdout', 'stderr']),
  /** Text of the log line, without the trailing newline. */
  line: z.string(),
  /** True if the line has no newline. Older agents omit this. */
  partial: z.boolean().optional(),
  /** Log driver's attributes, as URL-escaped `name=value` with commas. Older agents omit them. */
  attributes: z.string().optional(),
}));

export const logRefusalSchema = lazyObject(() => ({
  /**
   * Reason why the task's log is unavailable, such as `it does not have the log of this task`.
   * Users see it after the node's name.
   */
  message: z.string('expected a string').max(1_024, 'expected 1024 characters at most'),
  /** Set if the node does not have the log, so that a later attempt would fail too. */
  isAbsent: z.literal(true).exactOptional(),
}));

export const execRequestSchema = lazyObject(() => ({
  requestId: z.string().regex(/^[0-9a-z]{25}$/, 'expected an ID'),
  taskId: z.string(),
  /** Program and user for the event. Arguments and variables may be secret, and stay out of it. */
  program: z.string().max(256),
  user: z.string().max(256).exactOptional(),
}));

/** Driver options or labels. The rules of `POST /networks/create` check them later. */
const texts = z.record(z.string(), z.string('expected a string'));
/** Maximum number of addresses per subnet that a request may exclude from allocation. */
const EXCLUDED_ADDRESSES_MAX = 256;
const apart = z
  .array(text(256))
  .max(EXCLUDED_ADDRESSES_MAX, `expected ${EXCLUDED_ADDRESSES_MAX} addresses at most`)
  .exactOptional();

export const choiceSchema = lazyObject(() => ({
  subnet: text(256).exactOptional(),
  gateway: text(256).exactOptional(),
  ipRange: text(256).exactOptional(),
  /** Addresses that a new network must not allocate. Ignored if the network already exists. */
  apart,
  /** True if the network must have IPv6. If false, an existing network may have IPv6 or not. */
  ipv6: z.boolean('expected true or false'),
  subnet6: text(256).exactOptional(),
  gateway6: text(256).exactOptional(),
  apart6: apart,
  internal: z.boolean('expected true or false'),
  /** Driver options, as in `docker network create -d overlay`. */
  options: texts,
  /** Labels for a new network. An existing network keeps its own labels. */
  labels: texts,
}));

export const networkRequestSchema = lazyObject(() => ({
  name: text(256).min(1, 'expected the name of a network'),
  /** Settings for creating the network. If absent, the network must already exist. */
  create: choiceSchema.exactOptional(),
}));
