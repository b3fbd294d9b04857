/**
 * Objects of the Docker Engine API (v1.54), as weft serves them. The manager builds these types, and
 * the CLI and stacks derive their own types from them. `service-spec.ts` and `container-spec.ts`
 * define the specs of services. All times are RFC 3339 strings.
 */

import type { TaskEjection } from '../messages/ejection.ts';
import type {
  EndpointSpec,
  GenericResourceSpec,
  PortConfig,
  ServiceSpec,
  TaskSpec,
} from './service-spec.ts';

export type Labels = Readonly<Record<string, string>>;

export type DriverOptions = Readonly<Record<string, string>>;

/** An update must send the current `Index`, so that concurrent changes are detected. */
export interface ObjectVersion {
  readonly Index: number;
}

export interface ObjectHeader {
  readonly ID: string;
  readonly Version: ObjectVersion;
  readonly CreatedAt: string;
  readonly UpdatedAt: string;
}

/** Response of `GET /services/{id}`. */
export interface Service extends ObjectHeader {
  readonly Spec: ServiceSpec;
  readonly PreviousSpec?: ServiceSpec;
  readonly Endpoint: ServiceEndpoint;
  readonly UpdateStatus?: UpdateStatus;
  /** Current run of a Swarm job. `JobIteration` counts the job's runs. */
  readonly JobStatus?: { readonly JobIteration: ObjectVersion; readonly LastExecution: string };
  /** Task counts of the service. Present only in the response of `GET /services?status=true`. */
  readonly ServiceStatus?: ServiceStatus;
}

/** Ports and VIPs that the manager has allocated to a service. */
export interface ServiceEndpoint {
  readonly Spec: EndpointSpec;
  readonly Ports?: readonly PortConfig[];
  readonly VirtualIPs?: readonly { readonly NetworkID: string; readonly Addr: string }[];
  /** Floating addresses at which the ingress ports answer. Docker has no such field. */
  readonly FloatingAddresses?: readonly string[];
}

/** Progress of a service's latest update or rollback. */
export interface UpdateStatus {
  /** Extension of weft. Node that holds the update up, with the reason. */
  readonly WaitsFor?: string;
  /** Extension of weft. Task whose failure has paused the update, or has started its rollback. */
  readonly FailedTaskID?: string;
  readonly State: UpdateState;
  readonly StartedAt: string;
  readonly CompletedAt?: string;
  readonly Message: string;
  /** Extension of weft. Present while the update runs only its canary tasks. */
  readonly Canary?: CanaryStatus;
}

export interface CanaryStatus {
  /** Share of the new connections that the canary tasks get together, from 0 to 1. */
  readonly Share: number;
  readonly DesiredTasks: number;
  readonly TaskIDs: readonly string[];
  /** True while clients connect to the tasks' own addresses, past the share. */
  readonly IsBypassed?: boolean;
}

export type UpdateState =
  | 'updating'
  | 'paused'
  | 'completed'
  | 'rollback_started'
  | 'rollback_paused'
  | 'rollback_completed';

export interface ServiceStatus {
  readonly RunningTasks: number;
  readonly DesiredTasks: number;
  /** Number of completed tasks of a job. Always 0 for other services. */
  readonly CompletedTasks: number;
  /** Extension of weft. Number of a job's tasks on which the restart policy has given up. */
  readonly FailedTasks?: number;
  /** Extension of weft. Number of a job's tasks that have failed and are tried again. */
  readonly RetriedTasks?: number;
}

/** Response of `GET /tasks/{id}`. */
export interface Task extends ObjectHeader {
  readonly Name: string;
  readonly Labels: Labels;
  readonly Spec: TaskSpec;
  readonly ServiceID: string;
  readonly Slot?: number;
  readonly NodeID?: string;
  readonly Status: TaskStatus;
  readonly DesiredState: TaskState;
  readonly NetworksAttachments?: readonly {
    readonly Network: TaskNetwork;
    /** Addresses of the task. Absent on the networks `host` and `bridge`. */
    readonly Addresses?: readonly string[];
  }[];
  readonly AssignedGenericResources?: readonly GenericResourceSpec[];
  readonly GenericResources?: readonly GenericResourceSpec[];
  readonly JobIteration?: ObjectVersion;
  /** Cluster volumes of the task, which weft does not support. */
  readonly Volumes: null;
}

export type TaskState =
  | 'new'
  | 'pending'
  | 'assigned'
  | 'accepted'
  | 'preparing'
  | 'ready'
  | 'starting'
  | 'running'
  | 'complete'
  | 'shutdown'
  | 'failed'
  | 'rejected'
  | 'remove'
  | 'orphaned';

export interface TaskStatus {
  readonly Timestamp: string;
  readonly State: TaskState;
  readonly Message: string;
  readonly Err?: string;
  /** Absent until the task's node has reported on the task. */
  readonly ContainerStatus?: {
    readonly ContainerID: string;
    readonly PID: number;
    readonly ExitCode: number;
  };
  /** Ports that the task publishes in host mode. */
  readonly PortStatus: { readonly Ports?: readonly PortConfig[] };
  /** Extension of weft. Present while outlier detection ejects the task. */
  readonly Ejection?: TaskEjection;
  /** Extension of weft. True if the task is pending only because no node has a Docker engine. */
  readonly LacksEngine?: boolean;
}

/** Network of a task, in swarmkit's format. A deleted network has only its `ID`. */
export interface TaskNetwork extends Partial<ObjectHeader> {
  readonly ID: string;
  readonly Spec?: {
    readonly Name: string;
    readonly Labels: Labels;
    readonly DriverConfiguration?: TaskNetwork['DriverState'];
    readonly IPv6Enabled?: boolean;
    readonly Internal?: boolean;
    readonly Attachable?: boolean;
    readonly Ingress?: boolean;
    readonly IPAMOptions?: Partial<TaskNetwork['IPAMOptions']>;
    readonly Scope?: string;
  };
  readonly DriverState?: { readonly Name: string; readonly Options?: DriverOptions };
  readonly IPAMOptions?: {
    readonly Driver: { readonly Name: string };
    readonly Configs: readonly IpamConfig[];
  };
}

/** Response of `GET /nodes/{id}`. */
export interface Node extends ObjectHeader {
  readonly Spec: NodeSpec;
  readonly Description: {
    readonly Hostname: string;
    readonly Platform: { readonly Architecture: string; readonly OS: string };
    readonly Resources: NodeResources;
    readonly Engine: {
      readonly EngineVersion: string;
      readonly Labels?: Labels;
      readonly Plugins: readonly EnginePlugin[];
    };
    readonly TLSInfo: Partial<TlsInfo>;
  };
  readonly Status: {
    readonly State: NodeState;
    readonly Message?: string;
    readonly Addr: string;
    /** Extension of weft. Address to which a router translates `Addr`. */
    readonly LocalAddr?: string;
    /** Extension of weft. True from the drain for a host's shutdown until the node returns. */
    readonly ShuttingDown?: boolean;
    /** Extension of weft. True if no interface of the node has `LocalAddr`, or else `Addr`. */
    readonly AddrMissing?: boolean;
    /** Extension of weft. Present while the node is sick. */
    readonly Conditions?: readonly { readonly Type: string; readonly Reason: string }[];
    /** Extension of weft. True if the node gets no new tasks, because its peers cannot reach it. */
    readonly Unreachable?: boolean;
    /** Present while the node keeps its tasks without heartbeats. Docker does not have this field. */
    readonly Absence?: NodeAbsence;
  };
  /** Leadership and reachability of a manager node. Absent on workers. */
  readonly ManagerStatus?: ManagerStatus;
}

export type NodeRole = 'worker' | 'manager';

/** Scheduling mode of a node. `pause` prevents new tasks, and `drain` also stops existing tasks. */
export type NodeAvailability = 'active' | 'pause' | 'drain';

/** Liveness of a node. `unknown` means that the leader has not received a heartbeat yet. */
export type NodeState = 'unknown' | 'ready' | 'down';

/**
 * States of a node that sends no heartbeats and is not down. `held` means that the leader doubts
 * its own view.
 */
export const NODE_ABSENCES = ['restarting', 'silent', 'held'] as const;
export type NodeAbsence = (typeof NODE_ABSENCES)[number];

/** Body of `POST /nodes/{id}/update`. */
export interface NodeSpec {
  /** Free text. As in Docker, requests refer to a node by its ID or hostname only. */
  readonly Name?: string;
  readonly Labels: Labels;
  readonly Role: NodeRole;
  readonly Availability: NodeAvailability;
}

export interface NodeResources {
  readonly NanoCPUs: number;
  readonly MemoryBytes: number;
  readonly GenericResources?: readonly GenericResourceSpec[];
}

export interface EnginePlugin {
  readonly Type: string;
  readonly Name: string;
}

export interface ManagerStatus {
  readonly Leader?: boolean;
  readonly Reachability: 'reachable' | 'unreachable' | 'unknown';
  /** Extension of weft. Reason why the manager does not serve requests yet. */
  readonly State?: 'locked' | 'starting';
  readonly Addr: string;
}

export interface TlsInfo {
  /** Trusted root certificates in PEM format. */
  readonly TrustRoot: string;
  readonly CertIssuerSubject: string;
  /** Public key (SubjectPublicKeyInfo) of the CA that issues node certificates, in base64. */
  readonly CertIssuerPublicKey: string;
}

/** Body of `POST /networks/create`. */
export interface NetworkCreateRequest {
  readonly Name: string;
  readonly Driver?: string;
  readonly Scope?: string;
  readonly CheckDuplicate?: boolean;
  readonly EnableIPv4?: boolean;
  /** True for a dual-stack network, whose endpoints have an IPv4 and an IPv6 address. */
  readonly EnableIPv6?: boolean;
  readonly Internal?: boolean;
  readonly Attachable?: boolean;
  readonly Ingress?: boolean;
  readonly ConfigOnly?: boolean;
  readonly ConfigFrom?: { readonly Network?: string };
  readonly IPAM?: Ipam;
  readonly Options?: DriverOptions;
  readonly Labels?: Labels;
}

export interface Ipam {
  readonly Driver?: string;
  readonly Options?: DriverOptions;
  readonly Config?: readonly IpamConfig[];
}

export interface IpamConfig {
  readonly Subnet?: string;
  readonly Gateway?: string;
  readonly IPRange?: string;
  readonly AuxiliaryAddresses?: Readonly<Record<string, string>>;
}

/** Entry in the response of `GET /networks`. */
export interface NetworkSummary
  extends Required<Omit<NetworkCreateRequest, 'CheckDuplicate' | 'IPAM'>> {
  readonly Id: string;
  readonly Created: string;
  readonly IPAM: Required<Omit<Ipam, 'Options'>> & { readonly Options: DriverOptions | null };
}

/** Response of `GET /networks/{id}` (Docker `NetworkInspect`). */
export interface Network extends NetworkSummary {
  /** Endpoints on the network, by ID. */
  readonly Containers: Readonly<Record<string, NetworkContainer>>;
  readonly Peers?: readonly NetworkPeer[];
  /** Services by name. Present only if the network was inspected with `verbose=true`. */
  readonly Services?: Readonly<Record<string, NetworkService>>;
  readonly Status: NetworkStatus;
}

/** Endpoint of a task or container on a network. The IP addresses include the prefix length. */
export interface NetworkContainer {
  readonly Name: string;
  readonly EndpointID: string;
  readonly MacAddress: string;
  readonly IPv4Address: string;
  readonly IPv6Address: string;
}

/** Node that has endpoints on a network. */
export interface NetworkPeer {
  readonly Name: string;
  readonly IP: string;
}

export interface NetworkService {
  readonly VIP: string;
  readonly Ports: readonly string[];
  readonly LocalLBIndex: number;
  readonly Tasks: readonly NetworkTask[];
}

export interface NetworkTask {
  readonly Name: string;
  readonly EndpointID: string;
  readonly EndpointIP: string;
  readonly Info: Readonly<Record<string, string>>;
}

/** Number of used and free addresses in each subnet of a network. */
export interface NetworkStatus {
  readonly IPAM: {
    readonly Subnets: Readonly<
      Record<string, { readonly IPsInUse: number; readonly DynamicIPsAvailable: number }>
    >;
  };
}

/** Kind of data that tasks receive as files. Clients can read a config back, but not a secret. */
export type ContentKind = 'secret' | 'config';

/** Spec of a secret or config (Docker `SecretSpec`, `ConfigSpec`). */
export interface ContentSpec {
  readonly Name: string;
  readonly Labels: Labels;
  /** Data of the secret or config, in padded base64. */
  readonly Data: string;
  /** Template driver that renders the data for each task. The only driver is `golang`. */
  readonly Templating?: {
    readonly Name?: string;
    readonly Options?: Readonly<Record<string, string>>;
  };
}

/** Response of `GET /secrets/{id}` and `GET /configs/{id}`. A secret has no `Spec.Data`. */
export interface Content extends ObjectHeader {
  readonly Spec: Omit<ContentSpec, 'Data'> &
    Partial<ContentSpec> & {
      /** Secret driver. weft has no drivers and never sets this field. */
      readonly Driver?: { readonly Name: string };
    };
}

/** Response of `GET /swarm`. */
export interface Swarm extends ClusterInfo {
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string };
}

/** Description of a cluster, without its join tokens. */
export interface ClusterInfo extends ObjectHeader {
  readonly Spec: SwarmSpec;
  readonly TLSInfo: TlsInfo;
  readonly RootRotationInProgress: boolean;
  readonly DefaultAddrPool: readonly string[];
  readonly SubnetSize: number;
  readonly DataPathPort: number;
}

/** Body of `POST /swarm/init`. The agent's configuration supplies absent fields. */
export interface SwarmInitRequest extends NodeSettings {
  readonly DataPathPort?: number;
  readonly DefaultAddrPool?: readonly string[];
  readonly SubnetSize?: number;
  readonly ForceNewCluster?: boolean;
  readonly AutoLockManagers?: boolean;
  readonly Spec?: SwarmSpec;
}

/** Body of `POST /swarm/join`. The agent's configuration supplies absent fields. */
export interface SwarmJoinRequest extends NodeSettings {
  readonly JoinToken: string;
  readonly RemoteAddrs: readonly string[];
  /** Extension of weft. True to join even if the manager cannot reach this host. */
  readonly SkipPortTest?: boolean;
}

/** Each address is `HOST[:PORT]`, where HOST is an IP address or an interface. */
interface NodeSettings {
  readonly ListenAddr?: string;
  readonly AdvertiseAddr?: string;
  readonly DataPathAddr?: string;
  /** Availability of the node. An empty string selects `active`. */
  readonly Availability?: NodeAvailability | '';
}

/** Body of `POST /swarm/update`. Durations are in nanoseconds. */
export interface SwarmSpec {
  readonly Name?: string;
  readonly Labels?: Labels;
  readonly Orchestration?: { readonly TaskHistoryRetentionLimit?: number };
  readonly Raft?: {
    readonly SnapshotInterval?: number;
    readonly KeepOldSnapshots?: number;
    readonly LogEntriesForSlowFollowers?: number;
    readonly ElectionTick?: number;
    readonly HeartbeatTick?: number;
  };
  readonly Dispatcher?: { readonly HeartbeatPeriod?: number };
  readonly CAConfig?: {
    readonly NodeCertExpiry?: number;
    readonly ExternalCAs?: readonly unknown[];
    readonly SigningCACert?: string;
    readonly SigningCAKey?: string;
    readonly ForceRotate?: number;
  };
  readonly TaskDefaults?: {
    readonly LogDriver?: { readonly Name?: string; readonly Options?: DriverOptions };
  };
  readonly EncryptionConfig?: { readonly AutoLockManagers?: boolean };
}

/** Cluster membership of a host, as `GET /info` reports it. */
export interface SwarmInfo {
  readonly NodeID: string;
  readonly NodeAddr: string;
  /** Extension of weft. Address to which a router translates `NodeAddr`. */
  readonly LocalAddr?: string;
  readonly LocalNodeState: 'inactive' | 'active' | 'locked';
  readonly ControlAvailable: boolean;
  readonly Error: string;
  readonly RemoteManagers: readonly { readonly NodeID: string; readonly Addr: string }[] | null;
  readonly Nodes?: number;
  readonly Managers?: number;
  readonly Cluster?: ClusterInfo;
  readonly Warnings?: readonly string[];
}

/** Response of `GET /info`. */
export interface SystemInfo {
  readonly ID: string;
  readonly Containers: number;
  readonly ContainersRunning: number;
  readonly ContainersPaused: number;
  readonly ContainersStopped: number;
  readonly Images: number;
  readonly Driver: string;
  readonly DriverStatus: readonly (readonly string[])[];
  readonly DockerRootDir: string;
  readonly Plugins: Readonly<
    Record<'Volume' | 'Network' | 'Authorization' | 'Log', readonly string[]>
  >;
  readonly IPv4Forwarding: boolean;
  readonly Debug: boolean;
  readonly NFd: number;
  readonly NGoroutines: number;
  readonly SystemTime: string;
  readonly LoggingDriver: string;
  readonly CgroupDriver: string;
  readonly NEventsListener: number;
  readonly KernelVersion: string;
  readonly OperatingSystem: string;
  readonly OSVersion: string;
  readonly OSType: string;
  readonly Architecture: string;
  readonly NCPU: number;
  readonly MemTotal: number;
  readonly MemoryLimit: boolean;
  readonly SwapLimit: boolean;
  readonly CpuCfsPeriod: boolean;
  readonly CpuCfsQuota: boolean;
  readonly CPUShares: boolean;
  readonly CPUSet: boolean;
  readonly PidsLimit: boolean;
  readonly OomKillDisable: boolean;
  readonly BridgeNfIptables: boolean;
  readonly BridgeNfIp6tables: boolean;
  readonly IndexServerAddress: string;
  readonly RegistryConfig: {
    readonly InsecureRegistryCIDRs: readonly string[];
    readonly IndexConfigs: Readonly<Record<string, never>>;
    readonly Mirrors: readonly string[];
  };
  readonly GenericResources: readonly GenericResourceSpec[];
  readonly HttpProxy: string;
  readonly HttpsProxy: string;
  readonly NoProxy: string;
  readonly Name: string;
  readonly Labels: readonly string[];
  readonly ExperimentalBuild: boolean;
  readonly ServerVersion: string;
  readonly Runtimes: Readonly<Record<string, { readonly path: string }>>;
  readonly DefaultRuntime: string;
  readonly Swarm: SwarmInfo;
  readonly LiveRestoreEnabled: boolean;
  readonly Isolation: string;
  readonly InitBinary: string;
  readonly ContainerdCommit: { readonly ID: string };
  readonly RuncCommit: { readonly ID: string };
  readonly InitCommit: { readonly ID: string };
  readonly SecurityOptions: readonly string[];
  readonly DefaultAddressPools: readonly { readonly Base: string; readonly Size: number }[];
  readonly Warnings: readonly string[];
  readonly CDISpecDirs: readonly string[];
}

/** Response of `GET /version`. */
export interface SystemVersion {
  readonly Platform: { readonly Name: string };
  readonly Version: string;
  readonly ApiVersion: string;
  readonly MinAPIVersion: string;
  readonly Os: string;
  readonly Arch: string;
  readonly KernelVersion: string;
  readonly GitCommit: string;
  readonly GoVersion: string;
  readonly BuildTime: string;
  readonly Components: readonly {
    readonly Name: string;
    readonly Version: string;
    readonly Details: Readonly<Record<string, string>>;
  }[];
}
