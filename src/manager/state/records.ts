import type {
  GenericResourceSpec,
  PortConfig,
  ServiceSpec,
  TaskSpec,
} from '../../core/service-spec.ts';
import type { RootAuthority } from '../../pki/authority.ts';
import type {
  GossipKeyMode,
  GossipKeysReport,
  GossipSettings,
} from '../protocol/gossip-protocol.ts';
import type { Recovery } from '../protocol/recovery.ts';
import type {
  DiscoveredContainer,
  LabelRefusal,
  NodeDescription,
  PortAssignment,
  ReportedManagerState,
  TaskState,
} from '../protocol/session-protocol.ts';
import type { ContentSpec } from '../spec/content-spec.ts';
import type { NetworkCreate } from '../spec/network-spec.ts';

/** What every stored object has. Its version is the store's revision of its key. */
export interface ObjectRecord {
  readonly id: string;
  /** Milliseconds since the Unix epoch, here and in every other `…AtMs` of a record. */
  readonly createdAtMs: number;
  readonly updatedAtMs: number;
}

/** The cluster itself: one per store. */
export interface ClusterRecord extends ObjectRecord {
  readonly tokenSecrets: { readonly worker: string; readonly manager: string };
  /** `a.b.c.d/n`, from which networks without a subnet of their own get one. */
  readonly addressPools: readonly string[];
  /** The same for IPv6; absent in a cluster that an agent without IPv6 created. */
  readonly addressPools6?: readonly string[];
  /** Prefix length of the IPv4 subnets. */
  readonly subnetPrefix: number;
  readonly dataPathPort: number;
  /** Finished tasks kept in each slot (Swarm's task history limit). */
  readonly taskHistoryLimit: number;
  /** Absent, as `heartbeatMs`, in a cluster that an agent without these settings created. */
  readonly labels?: Readonly<Record<string, string>>;
  /** Nodes report at least this often. */
  readonly heartbeatMs?: number;
  /** How its nodes gossip; absent in a cluster that an agent without these settings created. */
  readonly gossip?: ClusterGossip;
  /** How long certificates of nodes are good for. */
  readonly certificateLifeMs: number;
  /** Counts the changes of the root certificate that people have asked for. */
  readonly forceRotate?: number;
  /** Managers lock their state: see {@link UNLOCK_KEY}. */
  readonly autolock?: boolean;
  /** Last recovery; absent in a cluster that was never forced or restored. */
  readonly recovery?: Recovery;
  /** Recoveries before the last one, oldest first. */
  readonly earlierRecoveries?: readonly Recovery[];
  /** Nodes that the cluster had at its recoveries. An entry outlives the removal of its node. */
  readonly formerNodes?: readonly FormerNode[];
}

/** A node as the cluster had it at a recovery. */
export interface FormerNode {
  readonly id: string;
  /** `host:port`; absent if the node was a worker. */
  readonly managerAddress?: string;
}

/** How the nodes of a cluster gossip. Whether they encrypt is told by the keys that there are. */
export interface ClusterGossip extends Omit<GossipSettings, 'encryption'> {
  /** How long a key seals before the next one does; 0 for ever. */
  readonly keyRotationMs: number;
}

/** A manager holds the cluster's state; both run tasks. */
export type NodeRole = 'worker' | 'manager';
/** `pause`: no new tasks; `drain`: no tasks at all. */
export type NodeAvailability = 'active' | 'pause' | 'drain';
/** `unknown`: joined, or known from before a manager's restart, and not heard of yet. */
export type NodeState = 'unknown' | 'ready' | 'down';

/** A host of the cluster. */
export interface NodeRecord extends ObjectRecord {
  readonly role: NodeRole;
  readonly availability: NodeAvailability;
  readonly labels: Readonly<Record<string, string>>;
  readonly description: NodeDescription;
  readonly advertiseAddress: string;
  /** No interface of the node has `advertiseAddress`: the node gets no new tasks. */
  readonly isAddressMissing?: true;
  readonly dataPathPort: number;
  readonly gossipPort: number;
  /** TCP port on which it takes sessions while it is a manager. */
  readonly managerPort: number;
  /** Its own address on the ingress network. */
  readonly ingressAddress: string;
  /** Absent if that network has no IPv6. */
  readonly ingressAddress6?: string;
  readonly state: NodeState;
  /** Why it is in `state`; may be empty. */
  readonly message: string;
  readonly stateSinceMs: number;
  /** Of its certificate's key: no other node joins by it. SubjectPublicKeyInfo in base64. */
  readonly certifiedKey: string;
  /** It took its leave: its certificate counts no more. */
  readonly hasLeft?: true;
  /** Published ports that it cannot serve. BOUNDED by the session API's limit. */
  readonly portConflicts: readonly PortConflict[];
  /** The keys of gossip that it has confirmed; absent before, and if its agent knows none. */
  readonly gossipKeys?: GossipKeysReport;
  /** State of the node's manager in its last report; absent if its agent reports none. */
  readonly managerState?: ReportedManagerState;
  /** The node's clock minus the leader's, in milliseconds; absent while the two agree. */
  readonly clockOffsetMs?: number;
  /** Present from a recovery of the cluster until the node's first report. */
  readonly awaited?: AwaitedNode;
}

/** A node that has not reported since the cluster was recovered. */
export interface AwaitedNode {
  /** Role of the node before the recovery. */
  readonly role: NodeRole;
  /** Time until which the node keeps its tasks, in milliseconds since the Unix epoch. Absent: heartbeats decide. */
  readonly untilMs?: number;
}

/** The containers of one node whose labels name services. */
export interface DiscoveredRecord {
  /** The node's. */
  readonly id: string;
  /** BOUNDED by the session API's limit. */
  readonly containers: readonly DiscoveredContainer[];
  /** What of it could not be done. BOUNDED by the containers and their ports. */
  readonly refusals: readonly LabelRefusal[];
}

/** A published port of which a node says that something else holds it. */
export interface PortConflict {
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
  readonly holder: string;
}

/** An overlay network. */
export interface NetworkRecord extends ObjectRecord {
  readonly name: string;
  /** The request that made it. */
  readonly spec: NetworkCreate;
  /** `a.b.c.d/n`. */
  readonly subnet: string;
  readonly gateway: string;
  /** Both are present on a dual-stack network. */
  readonly subnet6?: string;
  readonly gateway6?: string;
  readonly vni: number;
  readonly ingress: boolean;
  /** Nobody sees it any more: it keeps its subnet and VNI until the last of its addresses is given back. */
  readonly isRemoved?: boolean;
}

/**
 * Addresses that a node has for a container that weft did not start, or spare for the next one. They are
 * the node's until it gives them back or is removed.
 */
export interface LeaseRecord extends ObjectRecord, NetworkAddress {
  readonly nodeId: string;
  /** What has them, as its node calls it; absent while they are spare. */
  readonly container?: string;
}

/** What tasks find in a file, under a name that is unique among its kind. */
export interface ContentRecord extends ObjectRecord {
  readonly spec: ContentSpec;
}
/** Its data leaves the manager only for nodes that run tasks which use it. */
export type SecretRecord = ContentRecord;
/** The same, of which everybody who may ask sees the data. */
export type ConfigRecord = ContentRecord;

/** What a service or a task is reached by on one network. */
export interface NetworkAddress {
  readonly networkId: string;
  readonly address: string;
  /** On a dual-stack network. */
  readonly address6?: string;
}

/** Credentials for the registry of an image. Secret: they leave the manager only for nodes that pull by them. */
export interface RegistryAuth {
  /** Of these credentials: others have another id. */
  readonly id: string;
  /** As `X-Registry-Auth` had it: JSON in URL-safe base64. */
  readonly value: string;
}

/** A wish for tasks. */
export interface ServiceRecord extends ObjectRecord {
  /** As the API gave it, with network ids for network names. */
  readonly spec: ServiceSpec;
  /** Counts the changes after which tasks must be replaced; tasks carry the one they are made by. */
  readonly taskVersion: number;
  /** `spec`'s ports, with every published port known. */
  readonly ports: readonly PortConfig[];
  readonly vips: readonly NetworkAddress[];
  /** The networks its tasks attach to, the one of `eth0` first. */
  readonly networkIds: readonly string[];
  /** What `spec` was before the last update, which a rollback goes back to; absent if there is none. */
  readonly previous?: Pick<ServiceRecord, 'spec' | 'taskVersion' | 'registryAuthId'>;
  /** The highest `taskVersion` so far; absent if it is the present one. */
  readonly lastTaskVersion?: number;
  /** Counts updates and rollbacks, so that the tasks that one of them made are known; absent: 0. */
  readonly round?: number;
  /** How the last update goes or went; absent if it had no task to replace. */
  readonly update?: UpdateRecord;
  /** Of jobs only. */
  readonly job?: JobRecord;
  /** Present on a service that labels of containers made: see {@link DiscoveredMark}. */
  readonly labelled?: DiscoveredMark;
  /** The credentials that it and its tasks name. Secret: no answer, event or log has them. */
  readonly registryAuths?: readonly RegistryAuth[];
  /** The ones that its next tasks pull by; absent if there are none. */
  readonly registryAuthId?: string;
}

/** That a service has no tasks of its own and is there for containers whose labels name it. */
export interface DiscoveredMark {
  /** Since when there is none; absent while there are some. */
  readonly emptySinceMs?: number;
}

/** Where an update is (Docker `UpdateStatus.State`). */
export type UpdateState =
  | 'updating'
  | 'paused'
  | 'completed'
  | 'rollback_started'
  | 'rollback_paused'
  | 'rollback_completed';

/** The course of an update, or of a rollback: all that a manager which starts anew needs to go on. */
export interface UpdateRecord {
  readonly state: UpdateState;
  readonly message: string;
  readonly startedAtMs: number;
  readonly completedAtMs?: number;
  /** When this round began: later than `startedAtMs` if an update turned into a rollback. */
  readonly roundAtMs: number;
  /** Slots to be changed, which failures are measured against; absent until they are counted. */
  readonly slots?: number;
  /** Tasks of this round that failed while they were watched. */
  readonly failures: number;
  /** When the last slot was done: the tasks are watched for some time more. */
  readonly watchedFromMs?: number;
}

/** Which execution a job is at (Docker `JobStatus`). */
export interface JobRecord {
  readonly iteration: number;
  readonly startedAtMs: number;
}

/** What is known about a task's process. */
export interface TaskStatus {
  readonly state: TaskState;
  readonly message: string;
  /** Why it cannot proceed, failed or was rejected. */
  readonly err?: string;
  readonly timestampMs: number;
  /** When the manager took note of it, by its own clock; absent from records of before. */
  readonly appliedAtMs?: number;
  readonly pid?: number;
  readonly exitCode?: number;
  readonly containerId?: string;
  /** Ports of its node that lead to it, with the numbers that the node chose. */
  readonly ports?: readonly PortAssignment[];
}

/**
 * What the orchestrator wants of a task: `ready` waits for its start time or its predecessor, and
 * `complete` is a job's, which is to run to its end.
 */
export type DesiredState = 'ready' | 'running' | 'complete' | 'shutdown' | 'remove';

/** One run of a service's command, on one node. */
export interface TaskRecord extends ObjectRecord {
  readonly serviceId: string;
  /** The service's name and labels: they outlive it here. */
  readonly serviceName: string;
  readonly serviceLabels: Readonly<Record<string, string>>;
  /** 1 and up for replicated services, 0 and up for replicated jobs, 0 for global services and jobs. */
  readonly slot: number;
  /** Of replicated jobs: `slot` is a number even if it is 0. */
  readonly isNumbered?: true;
  readonly nodeId?: string;
  readonly desiredState: DesiredState;
  readonly status: TaskStatus;
  readonly spec: TaskSpec;
  /** Of its service's {@link RegistryAuth}s, the one to pull its image by; absent if it has none. */
  readonly registryAuthId?: string;
  readonly taskVersion: number;
  /** Ports that it takes on its own node (PublishMode host). */
  readonly hostPorts: readonly PortConfig[];
  readonly networkIds: readonly string[];
  /** In the order of `networkIds`; empty until allocated, and kept for the record when released. */
  readonly attachments: readonly NetworkAddress[];
  /** Whether `attachments` are its own: false before allocation and once it is finished. */
  readonly holdsAddresses: boolean;
  /** A `ready` task becomes `running` no earlier than this. */
  readonly startAtMs?: number;
  /** A `ready` task waits for this one to end, for a bounded time. */
  readonly replaces?: string;
  /** Its restart policy has ended: it keeps its slot filled until the service is changed. */
  readonly isFinal: boolean;
  /** When its predecessors were restarted, newest last. BOUNDED by the policy's MaxAttempts. */
  readonly restartsAtMs: readonly number[];
  /** What it has of the generic resources that it reserves; absent if it reserves none. */
  readonly genericResources?: readonly GenericResourceSpec[];
  /** The execution of its job that it belongs to. */
  readonly jobIteration?: number;
  /** The round of updates that made it; absent if it came about in another way. */
  readonly round?: number;
  /** When it was first known to run, or to have ended; absent before. */
  readonly upAtMs?: number;
  /** Its failure is among those of its round. */
  readonly isCountedFailure?: true;
}

/** Who signs the certificates of a cluster's nodes. */
export interface Signer extends RootAuthority {
  /** What join tokens know it by: SHA-256 of its certificate. In lower-case hexadecimal. */
  readonly digest: string;
  /** DER in base64, both: how Docker's clients compare issuers. */
  readonly subject: string;
  readonly publicKey: string;
}

/** The cluster's certificate authority. Secret: it leaves a manager for other managers alone. */
export interface AuthorityRecord {
  /** The one that all nodes trust. */
  readonly root: Signer;
  /** Present while the nodes change over to another root. */
  readonly rotation?: Rotation;
}

/**
 * The next root, under which certificates are issued already. Until all nodes have such a one they trust the
 * present root, which vouches for the next one by `bridge` (swarmkit `ca/reconciler.go`).
 */
export interface Rotation {
  readonly root: Signer;
  /** The next root's name and key, signed by the present root. PEM. */
  readonly bridge: string;
}

/** A key of the cluster's ring, as it is stored. */
export interface GossipKey {
  /** The first 10 hexadecimal digits of the key's SHA-256. */
  readonly id: string;
  /** In base64. */
  readonly key: string;
  readonly createdAtMs: number;
}

/**
 * The keys by which the nodes gossip, and how far a change of them has come. All times are
 * milliseconds since the Unix epoch. BOUNDED: {@link GOSSIP_KEYS_MAX} keys, and one that is to go.
 */
export interface GossipKeyRing {
  /** Oldest first. */
  readonly keys: readonly GossipKey[];
  /** The key that nodes seal by; absent while nothing is sealed. */
  readonly primaryId?: string;
  /** When it became that. */
  readonly primarySinceMs?: number;
  /** The key that becomes the primary one as soon as every node holds it. */
  readonly nextId?: string;
  readonly mode: GossipKeyMode;
  /** Since when nodes have had to confirm what the ring says now; absent when there is nothing to wait for. */
  readonly stepSinceMs?: number;
}
