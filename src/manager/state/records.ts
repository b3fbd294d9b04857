import type {
  ContentSpec,
  NodeAvailability,
  NodeRole,
  NodeState,
  TaskState,
  UpdateState,
} from '../../protocol/docker/docker-api.ts';
import type {
  GenericResourceSpec,
  PortConfig,
  ServiceSpec,
  TaskSpec,
} from '../../protocol/docker/service-spec.ts';
import type {
  GossipKeyMode,
  GossipKeysReport,
  GossipSettings,
} from '../../protocol/gossip-protocol.ts';
import type { VolumeBinding } from '../../protocol/messages/volume-reports.ts';
import type { EncryptionMode } from '../../protocol/options/encryption-mode.ts';
import type { HttpRoute } from '../../protocol/options/http-routes.ts';
import type { PortRestriction } from '../../protocol/options/port-restrictions.ts';
import type { RootAuthority } from '../../protocol/pki/authority.ts';
import type { OwnCertificate } from '../../protocol/pki/site-certificate.ts';
import type { Recovery } from '../../protocol/recovery.ts';
import type { ReportedManagerState } from '../../protocol/reported-states.ts';
import type {
  DiscoveredContainer,
  LabelRefusal,
  NodeDescription,
  PortAssignment,
} from '../../protocol/session-protocol.ts';
import type { RequestedSettings } from '../spec/cluster-spec.ts';
import type { NetworkCreate } from '../spec/network-spec.ts';
import type { FloatingEntry } from './floating-records.ts';

/** Fields common to all stored objects. An object's version is the store revision of its key. */
export interface ObjectRecord {
  readonly id: string;
  /** Creation time. Like every `…AtMs` field of a record, in milliseconds since the Unix epoch. */
  readonly createdAtMs: number;
  readonly updatedAtMs: number;
}

/** Cluster-wide settings. The cluster store holds exactly one such record. */
export interface ClusterRecord extends ObjectRecord {
  readonly tokenSecrets: { readonly worker: string; readonly manager: string };
  /** Default IPv4 address pools (`a.b.c.d/n`), for networks that request no specific subnet. */
  readonly addressPools: readonly string[];
  /** Address at which subnets of the default pool start. Absent for chosen pools and older clusters. */
  readonly poolStart?: string;
  /** Default IPv6 address pools. Absent if an agent without IPv6 support created the cluster. */
  readonly addressPools6?: readonly string[];
  /** True if the operator chose the IPv6 address pools. Older agents do not record this. */
  readonly hasChosenPools6?: true;
  /** Prefix length of the subnets allocated from the default IPv4 address pools. */
  readonly subnetPrefix: number;
  readonly dataPathPort: number;
  /** Maximum number of finished tasks kept per slot (Swarm's task history limit). */
  readonly taskHistoryLimit: number;
  /** Cluster labels. Like `heartbeatMs`, absent if an older agent created the cluster. */
  readonly labels?: Readonly<Record<string, string>>;
  /** Maximum interval between a node's status reports. */
  readonly heartbeatMs?: number;
  /** Settings as the last request gave them. Absent if only older agents wrote this record. */
  readonly requested?: RequestedSettings;
  /** Gossip settings. Absent if an older agent created the cluster. */
  readonly gossip?: ClusterGossip;
  /** Validity period of node certificates. */
  readonly certificateLifeMs: number;
  /** Counter that users increment to force a rotation of the root certificate. */
  readonly forceRotate?: number;
  /** True if a restarted manager needs the unlock key. See {@link UNLOCK_KEY}. */
  readonly autolock?: boolean;
  /** Mode in force, if any was set. An older leader stores the label without effect. */
  readonly encryption?: EncryptionMode;
  /** True if tasks wait for their volumes by default. Absent if an older agent created the cluster. */
  readonly waitsForVolumes?: true;
  /** True if image cleanup and bounded logs are on by default. Absent in an upgraded cluster. */
  readonly guardsDisks?: true;
  /** Last recovery by `--force-new-cluster` or `--restore`, if any. */
  readonly recovery?: Recovery;
  /** Recoveries before the last one, oldest first. */
  readonly earlierRecoveries?: readonly Recovery[];
  /** Nodes that belonged to the cluster at any recovery, even if they were removed since. */
  readonly formerNodes?: readonly FormerNode[];
}

/** A node that belonged to the cluster at the time of a `--force-new-cluster` or `--restore`. */
export interface FormerNode {
  readonly id: string;
  /** The node's `host:port` before the recovery. Absent if it was a worker. */
  readonly managerAddress?: string;
}

/** Stored gossip settings of a cluster. The key ring determines whether gossip is encrypted. */
export interface ClusterGossip extends Omit<GossipSettings, 'encryption'> {
  /** Interval between automatic rotations of the gossip key. 0 disables rotation. */
  readonly keyRotationMs: number;
}

/**
 * Gossip keys, and the progress of the current key change in Unix times. BOUNDED by {@link
 * GOSSIP_KEYS_MAX} keys, plus one during a rotation.
 */
export interface GossipKeyRing {
  /** Gossip encryption keys, oldest first. */
  readonly keys: readonly GossipKey[];
  /** ID of the key that nodes encrypt with. Absent while gossip is not encrypted. */
  readonly primaryId?: string;
  /** Time at which nodes were instructed to encrypt with the current primary gossip key. */
  readonly primarySinceMs?: number;
  /** ID of the gossip key that becomes primary as soon as every node holds it. */
  readonly nextId?: string;
  readonly mode: GossipKeyMode;
  /** Start of the step that nodes must confirm. Absent while no key change is in progress. */
  readonly stepSinceMs?: number;
}

export interface GossipKey {
  /** ID of the gossip key: the first 10 hexadecimal digits of its SHA-256. */
  readonly id: string;
  /** Gossip encryption key in base64. */
  readonly key: string;
  readonly createdAtMs: number;
  /** True if a removed node may have the key, which the leader therefore replaces. */
  readonly isExposed?: true;
}

/** The cluster's CA, including its private key. Only managers get this record. */
export interface AuthorityRecord {
  /** Root CA that all nodes trust. */
  readonly root: Signer;
  /** Root CA rotation in progress, if any. */
  readonly rotation?: Rotation;
}

/** A root certificate and key that sign node certificates, with the root's identity. */
export interface Signer extends RootAuthority {
  /** SHA-256 of the root certificate, in lowercase hexadecimal. Join tokens contain this digest. */
  readonly digest: string;
  /** Subject and public key as DER in base64, by which Docker clients compare issuers. */
  readonly subject: string;
  readonly publicKey: string;
}

/**
 * A root CA rotation in progress. The new root already issues certificates. Nodes trust the old
 * root until every node has a new certificate. Meanwhile, a cross-signed certificate links the new
 * root to the old root (swarmkit `ca/reconciler.go`).
 */
export interface Rotation {
  readonly root: Signer;
  /** Cross-signed certificate: the new root's subject and key, signed by the old root. PEM. */
  readonly bridge: string;
}

export interface NodeRecord extends ObjectRecord {
  /** `Name` of the node's spec, which has no effect. */
  readonly name?: string;
  readonly role: NodeRole;
  readonly availability: NodeAvailability;
  readonly labels: Readonly<Record<string, string>>;
  readonly description: NodeDescription;
  readonly advertiseAddress: string;
  /** True if no interface of the node has `advertiseAddress`. The node then gets no new tasks. */
  readonly isAddressMissing?: true;
  readonly dataPathPort: number;
  readonly gossipPort: number;
  /** TCP port on which the node accepts connections from other nodes while it is a manager. */
  readonly managerPort: number;
  /** The node's own address on the ingress network. */
  readonly ingressAddress: string;
  /** The node's IPv6 address on the ingress network. Absent if the ingress network has no IPv6. */
  readonly ingressAddress6?: string;
  readonly state: NodeState;
  /** Reason for the node's current `state`. May be empty. */
  readonly message: string;
  /** Code of `message`, if the two messages are equal. An older leader changes only the outer one. */
  readonly cause?: { readonly code: NodeCause; readonly message: string };
  readonly stateSinceMs: number;
  /** The certificate's SubjectPublicKeyInfo in base64. No other node may join with it. */
  readonly certifiedKey: string;
  /** Names of the refused hosts with this node's identity. BOUNDED by `CLONES_MAX`. */
  readonly clones?: readonly string[];
  /** True if the node left the cluster. Its certificate is then no longer accepted. */
  readonly hasLeft?: true;
  /** Published ports that the node cannot serve. BOUNDED by the limits of a report. */
  readonly portConflicts: readonly PortConflict[];
  /** Keys that the node has reported. Absent before that, and for agents without keys. */
  readonly gossipKeys?: GossipKeysReport;
  /** State of the node's manager, such as `locked`, if its last report had one. */
  readonly managerState?: ReportedManagerState;
  /** Lead of the node's clock over the leader's. Absent while the clocks agree. */
  readonly clockOffsetMs?: number;
  /** Present from a recovery until the node's first status report. */
  readonly awaited?: AwaitedNode;
}

/** Reason why a node keeps its tasks although the leader gets no heartbeats. */
export type AbsenceCause = 'restart' | 'silence' | 'outage' | 'overload';
/**
 * Verdict on a node that has a session, but that gossip has lost. An `unreachable` node gets no new
 * tasks. An `unheard` one does, as the leader may be at fault.
 */
export type ReachCause = 'unreachable' | 'unheard';
export type NodeCause = AbsenceCause | ReachCause | 'heartbeat';

export interface AwaitedNode {
  /** Role of the node before the `--force-new-cluster` or `--restore`. */
  readonly role: NodeRole;
  /** Unix time until which it keeps its tasks after `--restore`. If absent, the usual timeout. */
  readonly untilMs?: number;
}

/** Discovered containers of one node, which join services by their labels. */
export interface DiscoveredRecord {
  /** ID of the node that runs these containers. */
  readonly id: string;
  /** Labeled containers that the node last reported. BOUNDED by the limits of a report. */
  readonly containers: readonly DiscoveredContainer[];
  /** Reasons why labels were not applied. BOUNDED by the containers and their ports. */
  readonly refusals: readonly LabelRefusal[];
}

/** A published port that a node cannot serve because something else on the host holds the port. */
export interface PortConflict {
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
  readonly holder: string;
}

export interface NetworkRecord extends ObjectRecord {
  readonly name: string;
  /** Request that created the network. */
  readonly spec: NetworkCreate;
  /** IPv4 subnet, as `a.b.c.d/n`. */
  readonly subnet: string;
  readonly gateway: string;
  /** IPv6 subnet and gateway. Both are present on a dual-stack network. */
  readonly subnet6?: string;
  readonly gateway6?: string;
  readonly vni: number;
  readonly ingress: boolean;
  /** True for the network between the HTTP proxy and the VIPs of the routed services. */
  readonly isHttp?: true;
  /**
   * True if the network is removed and hidden from users. The network keeps its subnet and VNI
   * until its last address is released. An ingress network stays until another one replaces it.
   */
  readonly isRemoved?: boolean;
}

/**
 * Addresses leased to a node for a container that weft did not start, or in advance for a future
 * container. The lease lasts until the node releases it or is removed.
 */
export interface LeaseRecord extends ObjectRecord, NetworkAddress {
  readonly nodeId: string;
  /** Name of the container. Absent if the node has leased the addresses in advance. */
  readonly container?: string;
}

/** A secret or config, which tasks receive as a file. Names are unique within a kind. */
export interface ContentRecord extends ObjectRecord {
  readonly spec: ContentSpec;
  /** Present if the HTTP proxy may use the secret. Older versions stored its label as plain text. */
  readonly certificate?: OwnCertificate;
}
/** A secret. The leader sends the data only to nodes whose tasks use the secret. */
export type SecretRecord = ContentRecord;
/** A config. Unlike a secret's data, a config's data is visible to every API client. */
export type ConfigRecord = ContentRecord;

/** Certificate of a removed secret, which serves until it has a successor. Older versions ignore it. */
export interface KeptCertificateRecord extends OwnCertificate {
  /** ID of the content, which the nodes already have. */
  readonly id: string;
  /** Name that the secret had. */
  readonly secret: string;
  readonly data: string;
}

/** Addresses of a service or task on one network. */
export interface NetworkAddress {
  readonly networkId: string;
  readonly address: string;
  /** IPv6 address, on a dual-stack network. */
  readonly address6?: string;
}

/** Credentials for an image registry. Only the nodes whose tasks need them get them. */
export interface RegistryAuth {
  /** ID of these registry credentials. Changed credentials get a new ID. */
  readonly id: string;
  /** Value of the `X-Registry-Auth` header: JSON in URL-safe base64. */
  readonly value: string;
}

/** A service: the desired state of a set of tasks. */
export interface ServiceRecord extends ObjectRecord {
  /** Service spec as received through the Docker API, with network names replaced by IDs. */
  readonly spec: ServiceSpec;
  /** Version of the task definition, which tasks record. Changes when new tasks are needed. */
  readonly taskVersion: number;
  /** Published ports, including the automatically assigned numbers of ingress ports. */
  readonly ports: readonly PortConfig[];
  readonly vips: readonly NetworkAddress[];
  /** Floating addresses, at which alone the ingress ports then answer. Never an empty list. */
  readonly addresses?: readonly FloatingEntry[];
  /** HTTP routes in effect. Never an empty list. */
  readonly routes?: readonly HttpRoute[];
  /**
   * True if the container labels for host options, such as `weft.privileged`, take effect. Older
   * versions stored such labels without checking the cluster setting.
   */
  readonly hasHostOptions?: boolean;
  /** True if the access labels take effect. Older versions stored them as plain text. */
  readonly hasAccessLabels?: boolean;
  /** Networks that the service's tasks attach to. The first network is on `eth0`. */
  readonly networkIds: readonly string[];
  /** State before the last update, which a rollback restores. Absent if there is none. */
  readonly previous?: Pick<
    ServiceRecord,
    'spec' | 'taskVersion' | 'registryAuthId' | 'hasAccessLabels' | 'routes'
  >;
  /** Highest `taskVersion` so far. If absent, the current one is the highest. */
  readonly lastTaskVersion?: number;
  /** Counter of updates and rollbacks, which their tasks record. Absent means 0. */
  readonly round?: number;
  /** Status of the service's last rolling update. Absent if that update had no task to replace. */
  readonly update?: UpdateRecord;
  /** Unfinished canary tasks, even stopping ones. Never empty. BOUNDED by the tasks. */
  readonly canaryTaskIds?: readonly string[];
  /** Last change of the number of replicas by autoscaling. */
  readonly scaled?: ScalingRecord;
  /** Current execution of the job. Present only if the service is a replicated or global job. */
  readonly job?: JobRecord;
  readonly labelled?: DiscoveredMark;
  /** Credentials of the service and its tasks. No response, event or log shows them. */
  readonly registryAuths?: readonly RegistryAuth[];
  /** ID of the registry credentials for new tasks. Absent if the service has none. */
  readonly registryAuthId?: string;
}

/** Marks a service that has no tasks, and exists for containers whose labels name it. */
export interface DiscoveredMark {
  /** Time at which the last labeled container disappeared. Absent while there are some. */
  readonly emptySinceMs?: number;
}

/** Progress of an update or rollback, with all that a new leader needs to resume it. */
export interface UpdateRecord {
  readonly state: UpdateState;
  readonly message: string;
  readonly startedAtMs: number;
  readonly completedAtMs?: number;
  /** Start of this round. Later than `startedAtMs` if the update turned into a rollback. */
  readonly roundAtMs: number;
  /** Number of tasks to replace, the denominator of the failure ratio, once it is counted. */
  readonly slots?: number;
  /** Number of this round's tasks that failed within the monitor period. */
  readonly failures: number;
  /** Time at which the last task was replaced, and the final monitor period began. */
  readonly watchedFromMs?: number;
  /** Node for which the update waits, with the reason. */
  readonly waitsFor?: string;
  /** Present while the update runs only its canary tasks. */
  readonly canary?: CanaryRecord;
  /** Reason why the leader has continued or rolled back the canary, with the figures. */
  readonly verdict?: string;
  /** Task whose failure has paused or reverted the update. */
  readonly failedTaskId?: string;
  /** True while clients connect to the tasks' own addresses, past the canary's share. */
  readonly isBypassed?: boolean;
}

/** Parts of a service before its canary update, which an old task needs besides `previous`. */
export type CanaryRecord = Pick<ServiceRecord, 'networkIds' | 'ports' | 'hasHostOptions'>;

export interface ScalingRecord {
  readonly atMs: number;
  readonly from: number;
  readonly to: number;
  readonly reason: string;
  /** Value of {@link ServiceRecord.round} at the change. */
  readonly round: number;
  /** Version of the service before the first such change in that round. */
  readonly version: number;
}

/** Current execution of a job (Docker `JobStatus`). */
export interface JobRecord {
  readonly iteration: number;
  readonly startedAtMs: number;
}

export interface TaskStatus {
  readonly state: TaskState;
  readonly message: string;
  /** Reason that the task is blocked, failed or was rejected. */
  readonly err?: string;
  /** True if `err` asks for a decision about a volume that may lack the task's data. */
  readonly doubtsVolume?: true;
  /** True if `err` says that only the lack of a Docker engine keeps the task from every node. */
  readonly lacksEngine?: true;
  /** True if the task's end is no result of the task, but its node's doing. */
  readonly isNodeFault?: true;
  readonly timestampMs: number;
  /** Time of storing, by the leader's clock. Absent in the records of older versions. */
  readonly appliedAtMs?: number;
  readonly pid?: number;
  readonly exitCode?: number;
  readonly containerId?: string;
  /** Host-mode ports of the task, with the port numbers that its node chose. */
  readonly ports?: readonly PortAssignment[];
  /** Names of the task's volumes that its node has found not to be on its disk. */
  readonly remoteVolumes?: readonly string[];
}

/** A `ready` task waits for its start time or its predecessor. `complete` is for jobs. */
export type DesiredState = 'ready' | 'running' | 'complete' | 'shutdown' | 'remove';

/** Port that a task publishes in host mode. */
export interface TaskPortRecord extends PortConfig {
  /** Restriction from the last spec of the service that had this port. */
  readonly restriction?: PortRestriction;
}

/** One run of a service's command, on one node. */
export interface TaskRecord extends ObjectRecord {
  readonly serviceId: string;
  /** Name and labels of the service, copied here because a task can outlive its service. */
  readonly serviceName: string;
  readonly serviceLabels: Readonly<Record<string, string>>;
  /** From 1 in replicated services, from 0 in replicated jobs. Always 0 in global ones. */
  readonly slot: number;
  /** ID of the slot's first task. Only a later task of a service with the policy `client` has it. */
  readonly slotId?: string;
  /** True for tasks of replicated jobs, where 0 is a regular slot number. */
  readonly isNumbered?: true;
  /** True for a task of `weft service run`, which is none of its service's tasks. */
  readonly isOneOff?: true;
  readonly nodeId?: string;
  readonly desiredState: DesiredState;
  readonly status: TaskStatus;
  readonly spec: TaskSpec;
  /** ID of the service's {@link RegistryAuth} for pulling the image. Absent without credentials. */
  readonly registryAuthId?: string;
  readonly taskVersion: number;
  readonly hostPorts: readonly TaskPortRecord[];
  /** Copy of {@link ServiceRecord.hasHostOptions}. */
  readonly hasHostOptions?: boolean;
  readonly networkIds: readonly string[];
  /** Addresses in the order of `networkIds`. Empty at first, and history after release. */
  readonly attachments: readonly NetworkAddress[];
  /** True from the allocation of `attachments` until the task finishes. */
  readonly holdsAddresses: boolean;
  /** Earliest time at which a task with the desired state `ready` may start. */
  readonly startAtMs?: number;
  /** ID of the older task, for whose end this task waits before it starts. */
  readonly replaces?: string;
  /**
   * True if a host's shutdown has ended the slot's last run. The task waits for its volumes in any
   * cluster, also after the boot, when the node returns before its engine.
   */
  readonly followsShutdown?: true;
  /** True if the service's order lets the task run beside a predecessor that is stopping. */
  readonly startsFirst?: true;
  /** ID of the task that this task is to replace by rebalancing. A successful move removes it. */
  readonly movesFrom?: string;
  /** ID of the node whose task has replaced this task by rebalancing. */
  readonly movedTo?: string;
  /** True if the restart policy gave up. The task keeps its slot until the service changes. */
  readonly isFinal: boolean;
  /** Earlier restarts in the slot, newest last. BOUNDED by the policy's `MaxAttempts`. */
  readonly restartsAtMs: readonly number[];
  /** Recent failures of the slot's earlier tasks, newest last. BOUNDED: see slot-failures.ts. */
  readonly failures?: readonly SlotFailure[];
  /** Generic resources assigned to the task. Absent if the task reserves none. */
  readonly genericResources?: readonly GenericResourceSpec[];
  /** Job execution that the task belongs to. */
  readonly jobIteration?: number;
  /** Number of the service update or rollback that created the task. Absent for other tasks. */
  readonly round?: number;
  /** Time at which the leader first saw the task running or finished. Absent until then. */
  readonly upAtMs?: number;
  /** True if its failure already counts toward the failure ratio of its update. */
  readonly isCountedFailure?: true;
  /** Outcome of the task's Go templates. Absent before scheduling, and if the task has none. */
  readonly templates?: TaskTemplates;
  /** Absent before scheduling, and if no local volume binds the task. */
  readonly binding?: VolumeBinding;
  /** Latest command that a manager has asked to run in the task. Each new `id` is an event. */
  readonly lastExec?: {
    readonly id: string;
    readonly program: string;
    readonly user?: string;
    /** Host name of that manager. */
    readonly from: string;
  };
}

export interface SlotFailure {
  readonly nodeId: string;
  readonly atMs: number;
  readonly hasStarted: boolean;
}

/** Outcome of the scheduler's trial of a task's templates. The record holds no rendered data. */
export interface TaskTemplates {
  /** Values of the node at that time, so that every later rendering gives the same result. */
  readonly node: { readonly hostname: string; readonly architecture: string; readonly os: string };
  /** IDs of the task's secrets and configs that are templates. */
  readonly contentIds: readonly string[];
  /** Size of the rendered secrets and configs, in base64. */
  readonly sizeBytes: number;
  /** Number of steps that one rendering takes. */
  readonly steps: number;
  /** Error of a template. The leader rejects such a task and never sends the task to its node. */
  readonly error?: string;
}
