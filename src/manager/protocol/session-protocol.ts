/**
 * Protocol between agents and managers: JSON over HTTP on the managers' TCP port (2377).
 *
 * - `POST /weft/v1/join` {@link JoinRequest} -> {@link JoinResponse}. The join token is the
 *   credential.
 * - `GET /weft/v1/session` -> newline-delimited {@link SessionMessage}, until either side closes
 *   the stream.
 * - `POST /weft/v1/status` {@link StatusReport} -> {@link StatusResponse}. Also serves as the
 *   heartbeat.
 * - `POST /weft/v1/logs/<requestId>` newline-delimited {@link LogRecord} -> 204. Streams the log
 *   that a `logs` message requested. The upload ends with the log, or early with a
 *   {@link LogRefusal}. The manager can stop the upload by sending `endLogs` or by responding.
 * - `POST /weft/v1/logs/<requestId>/refusal` {@link LogRefusal} -> 204. Refuses a `logs` message.
 * - `POST /weft/v1/addresses` {@link AddressRequest} -> {@link AddressResponse}. Leases addresses
 *   for containers that weft did not start.
 * - `POST /weft/v1/networks` {@link NetworkRequest} -> {@link NetworkAssignment}. 404 if the
 *   network does not exist and the request does not create it. 409 if the existing network differs
 *   from the request. 403 if the network is not attachable.
 * - `POST /weft/v1/certificate` {@link CertificateRequest} -> {@link CertificateResponse}
 * - `POST /weft/v1/leave` -> 204
 * - `GET /weft/v1/recovery` -> {@link ClusterSide}. Also open to nodes that the cluster does not
 *   know.
 * - `POST /weft/v1/recovery` {@link RecoveredSide} -> 204. A recovered cluster sends this to a
 *   manager of an earlier fork.
 * - `GET /weft/v1/recovery/inventory` -> {@link Inventory}. For managers of this fork and of
 *   earlier forks.
 * - `POST /weft/v1/invitation` -> the data that a new manager needs to reach the cluster store.
 *   Managers only.
 * - `/weft/v1/api/…`: a user's Docker API request, forwarded by a follower. Managers only.
 *
 * Errors have the body `{"message": …}`:
 * - 400: malformed message
 * - 401: invalid certificate or token
 * - 403: a worker called a route that is for managers only
 * - 404: a log that the manager did not request from this node, or no longer waits for
 * - 409: a status report without an open session
 *
 * Connections use TLS, and the client certificate identifies the node (`src/io/pki`). Only a join
 * needs no certificate. A follower that forwards a request to the leader names the original client
 * in the `weft-peer` header.
 */

import type { HealthConfig, Mount, Privileges } from '../../core/container-spec.ts';
import type { TaskState } from '../../core/docker-api.ts';
import type { GossipKeysAssignment, GossipKeysReport, GossipSettings } from './gossip-protocol.ts';
import type { Recovery } from './recovery.ts';

/** Maximum timestamp in a message: the latest time that a Date can hold (ECMA-262, time values). */
export const TIMESTAMP_MS_MAX = 8_640_000_000_000_000;

/** Task states in Swarm's order (swarmkit `api/types.proto`): a task only ever moves forward. */
export const TASK_STATES = [
  'new',
  'pending',
  'assigned',
  'accepted',
  'preparing',
  'ready',
  'starting',
  'running',
  'complete',
  'shutdown',
  'failed',
  'rejected',
  'remove',
  'orphaned',
] as const;

/** Description that a node reports about itself. */
export interface NodeDescription {
  readonly hostname: string;
  readonly platform: { readonly architecture: string; readonly os: string };
  readonly resources: { readonly nanoCpus: number; readonly memoryBytes: number };
  /** Version of weft on the node. */
  readonly agentVersion: string;
  /**
   * X25519 public key for the node's encrypted channels: 32 bytes in base64. The private key never
   * leaves the node.
   */
  readonly publicKey?: string;
  /** Labels that `engine.labels.*` constraints match. */
  readonly labels?: Readonly<Record<string, string>>;
  /** Runtimes that the node supports. Absent from older agents, which only run processes. */
  readonly runtimes?: readonly RuntimeKind[];
  /** The node's Docker Engine. Absent while the engine is unreachable. */
  readonly engine?: {
    readonly version: string;
    /** Installed `Log`, `Network` and `Volume` plugins. */
    readonly plugins: readonly { readonly type: string; readonly name: string }[];
  };
  /** Resources other than CPU and memory, as configured by the operator (`gpu`: 2). */
  readonly genericResources?: readonly GenericResource[];
  /** Trusted root and certificate issuer of the node. Absent in a join request. */
  readonly tls?: NodeTls;
}

/** Trusted root and certificate issuer of a node (Docker `TLSInfo`). */
export interface NodeTls {
  /** Root certificate that the node trusts, in PEM. */
  readonly trustRoot: string;
  /** Subject and public key of the issuer, each as DER in base64. */
  readonly issuerSubject: string;
  readonly issuerPublicKey: string;
}

/** Runtime of a task: a process on the host, or a container in the host's Docker Engine. */
export type RuntimeKind = 'process' | 'docker';

/**
 * A resource that tasks can reserve: either a count or a single named item (Docker
 * `GenericResources`).
 */
export type GenericResource =
  | { readonly kind: string; readonly count: number }
  | { readonly kind: string; readonly name: string };

/** Request of a host to join the cluster as a node. */
export interface JoinRequest {
  /** Join token: `SWMTKN-1-<digest>-<secret>`. */
  readonly token: string;
  readonly description: NodeDescription;
  /** IP address at which other nodes reach this node, for VXLAN and gossip. */
  readonly advertiseAddress: string;
  readonly gossipPort: number;
  /** TCP port on which the node accepts sessions while it is a manager. */
  readonly managerPort: number;
  readonly availability: 'active' | 'pause' | 'drain';
  /**
   * Certificate signing request (PKCS #10, PEM). The leader refuses a key that another node already
   * uses.
   */
  readonly certificateRequest: string;
}

/** Request of a node to renew its certificate. */
export interface CertificateRequest {
  /** Certificate signing request (PKCS #10, PEM). */
  readonly certificateRequest: string;
}

/** A node's certificate and the root certificate that the node must trust. */
export interface CertificateResponse {
  /** Node certificate with its intermediates, in PEM. The certificate includes the node's role. */
  readonly certificate: string;
  /** Root certificate of the cluster, in PEM. */
  readonly trust: string;
}

/** A new node's identity. */
export interface JoinResponse extends CertificateResponse {
  readonly clusterId: string;
  readonly nodeId: string;
  readonly role: 'worker' | 'manager';
  /** UDP port of VXLAN, the same on every node of the cluster. */
  readonly dataPathPort: number;
  /** Gossip settings. Absent from older managers. */
  readonly gossip?: GossipSettings;
  /**
   * Gossip keys that the node needs before it sends its first packet. Absent while the cluster has
   * no keys.
   */
  readonly gossipKeys?: GossipKeysAssignment;
}

/** A network of the cluster: every node gets every network. */
export interface NetworkAssignment {
  readonly id: string;
  readonly name: string;
  /** VXLAN network identifier, in [4096, 2^24). */
  readonly vni: number;
  /** IPv4 subnet, as `a.b.c.d/n`. */
  readonly subnet: string;
  readonly gateway: string;
  /** IPv6 subnet and gateway. Both are present on a dual-stack network. */
  readonly subnet6?: string;
  readonly gateway6?: string;
  /** True for the ingress network, which carries the routing mesh. */
  readonly ingress: boolean;
  /** True if all traffic of the network must be encrypted on the underlay. */
  readonly encrypted?: boolean;
  /** True if the network gives its containers no route out of the cluster (Docker `Internal`). */
  readonly internal?: boolean;
  /**
   * True if hosts can reach the network's endpoints by address and name. Older managers omit the
   * field, which means false.
   */
  readonly hostReach?: boolean;
  /**
   * True if containers that weft did not start may attach (Docker `Attachable`). Always true for a
   * network that a {@link NetworkRequest} created. If absent, only tasks may attach.
   */
  readonly attachable?: boolean;
  /**
   * True if the network is removed but still has allocated addresses. Nodes must attach nothing new
   * and must release their spare leases. Another network may already use the name.
   */
  readonly removed?: boolean;
}

/**
 * Identity of a node for encrypted channels. The owner of the matching private key is authenticated
 * as that node.
 */
export interface NodeAssignment {
  readonly id: string;
  /** X25519 public key: 32 bytes in base64. */
  readonly publicKey: string;
  /** Address of the node's VTEP. */
  readonly address: string;
  readonly dataPathPort: number;
}

/** Addresses of a service or task on one network. */
export interface AddressAssignment {
  readonly networkId: string;
  readonly address: string;
  /** IPv6 address, on a dual-stack network. */
  readonly address6?: string;
}

/** A published port. */
export interface PortAssignment {
  readonly protocol: 'tcp' | 'udp';
  readonly targetPort: number;
  /** Port that clients connect to. In `hostPorts` only, 0 lets the node choose the port. */
  readonly publishedPort: number;
}

/** A service that the node must load-balance. Every node receives every service. */
export interface ServiceAssignment {
  readonly id: string;
  readonly name: string;
  /** VIPs of the service on the networks of its tasks. */
  readonly vips: readonly AddressAssignment[];
  /** VIP on the ingress network. Absent if the service publishes no port in ingress mode. */
  readonly ingressVip?: string;
  /**
   * IPv6 VIP on the ingress network. Also absent if the tasks' first network lacks IPv6, because no
   * backend could respond.
   */
  readonly ingressVip6?: string;
  /** Ports published in `ingress` mode. */
  readonly ports: readonly PortAssignment[];
  /**
   * DNS names of the service on each of its networks, including networks without a VIP. Absent from
   * older managers.
   */
  readonly names?: readonly ServiceNames[];
}

/** Names of a service on one network. */
export interface ServiceNames {
  readonly networkId: string;
  /** DNS names in addition to the service's own name. */
  readonly aliases: readonly string[];
}

/**
 * Health check of a task (Docker `HealthConfig`), with defaults filled in. Exit code 0 means
 * healthy. A service that disables its health check has no such assignment.
 */
export interface HealthCheckAssignment {
  /** Complete argument vector. A `CMD-SHELL` command is already wrapped in a shell call. */
  readonly argv: readonly string[];
  readonly intervalMs: number;
  /** Timeout after which a running check counts as failed. */
  readonly timeoutMs: number;
  /** Number of consecutive failures that make a task unhealthy. */
  readonly retries: number;
  /** Period after the task's start during which failed checks do not count. */
  readonly startPeriodMs: number;
  /** Interval between checks during the start period. */
  readonly startIntervalMs: number;
}

/** Resource limits of a task. An absent field means no limit. */
export interface LimitsAssignment {
  /** CPU limit. 10^9 equals one CPU. */
  readonly nanoCpus?: number;
  readonly memoryBytes?: number;
  readonly pids?: number;
}

/** A secret or config that a task receives as a file. */
export interface FileAssignment {
  readonly kind: 'secret' | 'config';
  /** ID of the {@link ContentAssignment} that holds the file's data. */
  readonly contentId: string;
  /** Name of the secret or config in the service spec. */
  readonly name: string;
  /** Absolute path of the file inside the task. */
  readonly path: string;
  readonly uid: number;
  readonly gid: number;
  /** Permission bits of the file. */
  readonly mode: number;
}

/**
 * Data of a secret, a config or registry credentials that this node's tasks use. Secret: never
 * write it to disk.
 */
export interface ContentAssignment {
  /** ID of the secret, config or credentials. The data of an ID never changes. */
  readonly id: string;
  /** Data in base64. */
  readonly data: string;
}

/** Soft and hard resource limit of a process, as in setrlimit(2). -1 means no limit. */
export interface UlimitAssignment {
  /** Name of the resource, such as `nofile`. */
  readonly name: string;
  readonly soft: number;
  readonly hard: number;
}

/** Resolver configuration of a task, as in resolv.conf(5) (Docker `DNSConfig`). */
export interface ResolverAssignment {
  /** IP addresses of the name servers. */
  readonly nameservers: readonly string[];
  readonly search: readonly string[];
  readonly options: readonly string[];
}

/**
 * A task for this node, with everything that the node needs to run it while no manager is
 * reachable.
 */
export interface TaskAssignment {
  readonly id: string;
  readonly serviceId: string;
  readonly serviceName: string;
  readonly slot: number;
  /** Task name: `<service>.<slot>.<id>`. */
  readonly name: string;
  readonly desiredState: 'running' | 'shutdown' | 'remove';
  readonly runtime: RuntimeKind;
  /**
   * Command and arguments. Only a container's vector may be empty, and the image's command then
   * runs.
   */
  readonly argv: readonly string[];
  /** Environment variables, as `NAME=value`. */
  readonly env: readonly string[];
  readonly directory?: string;
  /** User name or `uid[:gid]`. */
  readonly user?: string;
  readonly hostname?: string;
  /**
   * Stop signal, such as SIGTERM. A container may use its image's signal instead: see
   * {@link ContainerAssignment}.
   */
  readonly stopSignal: string;
  readonly stopGraceMs: number;
  /** Addresses of the task on each network. The first attachment is `eth0`. */
  readonly attachments: readonly AddressAssignment[];
  /** Ports that the task publishes in host mode. Absent if there are none. */
  readonly hostPorts?: readonly PortAssignment[];
  /**
   * Health check of a process task. Without one, a running task counts as healthy. Absent for
   * containers, which the engine checks.
   */
  readonly healthCheck?: HealthCheckAssignment;
  readonly limits?: LimitsAssignment;
  readonly ulimits?: readonly UlimitAssignment[];
  /** Secrets and configs of the task. Absent if there are none. */
  readonly files?: readonly FileAssignment[];
  /**
   * Resolver configuration of a process task, if its service sets one. For containers, see
   * {@link ContainerAssignment}.
   */
  readonly dns?: ResolverAssignment;
  /** Container settings. Present if `runtime` is `docker`. */
  readonly container?: ContainerAssignment;
}

/**
 * Settings of a task's container, with templates expanded. Settings common to all runtimes (`env`,
 * `user`, `limits`, …) are in {@link TaskAssignment}. Command, arguments, stop signal and health
 * check are repeated here, because an absent value selects the image's default.
 */
export interface ContainerAssignment {
  /** Image reference from the service spec, with a digest if the client resolved one. */
  readonly image: string;
  /**
   * ID of the {@link ContentAssignment} that holds the `X-Registry-Auth` value for the pull. Absent
   * without credentials.
   */
  readonly registryAuthId?: string;
  /** Entry point of the container, which overrides the image's entry point. */
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  /** Signal that stops the container, such as SIGTERM. */
  readonly stopSignal?: string;
  /**
   * Container labels from the spec. The runtime adds the labels that identify the service and task.
   */
  readonly labels: Readonly<Record<string, string>>;
  /** Health check from the service spec. The engine runs the check. */
  readonly healthCheck?: HealthConfig;
  readonly groups?: readonly string[];
  readonly tty?: boolean;
  readonly openStdin?: boolean;
  readonly readOnly?: boolean;
  readonly mounts?: readonly Mount[];
  /** Lines of /etc/hosts: `address name…`, as Docker's `ContainerSpec.Hosts`. */
  readonly hosts?: readonly string[];
  readonly dns?: ResolverAssignment;
  readonly init?: boolean;
  readonly isolation?: string;
  readonly oomScoreAdj?: number;
  readonly sysctls?: Readonly<Record<string, string>>;
  readonly capabilityAdd?: readonly string[];
  readonly capabilityDrop?: readonly string[];
  readonly privileges?: Privileges;
  /** Log driver (Docker `LogConfig`). If absent, the engine uses its default. */
  readonly logDriver?: {
    readonly name: string;
    readonly options: Readonly<Record<string, string>>;
  };
  /** Memory reservation, in bytes. */
  readonly reservedMemoryBytes?: number;
  readonly swapBytes?: number;
  readonly memorySwappiness?: number;
}

/** Complete assignments of a node. The set replaces all earlier assignments. */
export interface AssignmentSet {
  readonly clusterId: string;
  readonly nodeId: string;
  /** This node's own address on the ingress network, `a.b.c.d`. */
  readonly ingressAddress: string;
  /** This node's IPv6 address on the ingress network. Absent if the ingress network has no IPv6. */
  readonly ingressAddress6?: string;
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  readonly tasks: readonly TaskAssignment[];
  /**
   * Secrets, configs and registry credentials that `tasks` use, each listed once. Secret. Absent
   * from older managers.
   */
  readonly contents?: readonly ContentAssignment[];
  /** All nodes that can use encrypted channels, including this node. */
  readonly nodes: readonly NodeAssignment[];
  /** `host:port` of every manager. */
  readonly managers: readonly string[];
  /**
   * Required properties of the node's certificate. The node renews a mismatching certificate at
   * once.
   */
  readonly certificate: CertificateAssignment;
  /** `host:port` of the members through which the node joins gossip. */
  readonly gossipSeeds: readonly string[];
  /** Gossip settings. Absent from older managers. */
  readonly gossip?: GossipSettings;
  /**
   * Gossip keys. Secret: do not save them with the other assignments. Absent while the cluster has
   * no keys.
   */
  readonly gossipKeys?: GossipKeysAssignment;
  /**
   * Last recovery of the cluster, if any. A node does not follow managers whose cluster predates
   * this recovery.
   */
  readonly recovery?: Recovery;
}

/** Required properties of a node's certificate. */
export interface CertificateAssignment {
  /** Role that the certificate must state. */
  readonly role: 'worker' | 'manager';
  /** Public key of the required issuer, as DER in base64. */
  readonly issuerPublicKey: string;
  /** Root certificate that the node must trust, in PEM. */
  readonly trust: string;
}

/** A change to an {@link AssignmentSet}: removals by id, and the objects that are new or changed. */
export interface AssignmentChange {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  readonly tasks: readonly TaskAssignment[];
  readonly nodes: readonly NodeAssignment[];
  /**
   * New secrets, configs and credentials. Removals are not sent: the node discards data that no
   * task uses.
   */
  readonly contents?: readonly ContentAssignment[];
  readonly removedNetworks: readonly string[];
  readonly removedServices: readonly string[];
  readonly removedTasks: readonly string[];
  readonly removedNodes: readonly string[];
  readonly managers: readonly string[];
  readonly certificate: CertificateAssignment;
  readonly gossipSeeds: readonly string[];
  /** Gossip settings. `gossip`, `gossipKeys` and `recovery` are present only if they changed. */
  readonly gossip?: GossipSettings;
  readonly gossipKeys?: GossipKeysAssignment;
  readonly recovery?: Recovery;
}

/** One line of the session stream. The first message is always `complete`. */
export type SessionMessage =
  | { readonly kind: 'complete'; readonly sequence: number; readonly assignments: AssignmentSet }
  | { readonly kind: 'change'; readonly sequence: number; readonly change: AssignmentChange }
  /** Keepalive, sent every few seconds so that the node detects a dead connection. */
  | { readonly kind: 'ping'; readonly sequence: number }
  /**
   * Notice that a newer session of the same node replaces this session. The newer agent owns the
   * node.
   */
  | { readonly kind: 'superseded'; readonly sequence: number }
  /**
   * Notice that the node was removed from the cluster. The agent must stop all tasks and forget the
   * cluster.
   */
  | { readonly kind: 'removed'; readonly sequence: number }
  | (LogSessionMessage & { readonly sequence: number });

/** Session messages that request or cancel a task log. Log requests end with their session. */
export type LogSessionMessage =
  | {
      readonly kind: 'logs';
      /** Unguessable ID that pairs the node's upload with this request. */
      readonly requestId: string;
      readonly taskId: string;
      /** True to keep streaming new output until the task exits. */
      readonly follow: boolean;
      /** Number of most recent records to send first. If absent, the node sends all records. */
      readonly tail?: number;
    }
  /** Request to stop an upload, because the log has no reader any more. */
  | { readonly kind: 'endLogs'; readonly requestId: string };

/** One line of a task's output, or part of a line. */
export interface LogRecord {
  /** Time of the log line, in milliseconds since the Unix epoch. */
  readonly timestampMs: number;
  readonly stream: 'stdout' | 'stderr';
  /** Text without the trailing newline. */
  readonly line: string;
}

/** Reason for a node to refuse a log request or to end the upload early. */
export interface LogRefusal {
  /** Reason, shown after the node's name, such as `it does not have the log of this task`. */
  readonly message: string;
}

/** Observed state of one task, as its node reports it. */
export interface TaskStatusReport {
  readonly taskId: string;
  readonly state: TaskState;
  readonly message: string;
  /** Reason for the task's failure or rejection. */
  readonly error?: string;
  readonly pid?: number;
  readonly exitCode?: number;
  /** Engine's ID of the task's container. Absent if the task has no container. */
  readonly containerId?: string;
  /**
   * Host-mode ports of the task, with the port numbers that the node chose. Absent if there are
   * none.
   */
  readonly ports?: readonly PortAssignment[];
  /** Time of the task status, in milliseconds since the Unix epoch. */
  readonly timestampMs: number;
}

/** States of a node's own manager. `none`: the node runs no manager. `unreachable`: the manager has lost the store. */
export const MANAGER_STATES = ['none', 'starting', 'locked', 'reachable', 'unreachable'] as const;

export type ReportedManagerState = (typeof MANAGER_STATES)[number];

/** Changes on a node since its last report. A report without changes is a plain heartbeat. */
export interface StatusReport {
  /** State of the node's own manager. Absent from older agents. */
  readonly managerState?: ReportedManagerState;
  /** The node's clock minus the leader's, in milliseconds; absent while the two agree. */
  readonly clockOffsetMs?: number;
  /**
   * Task statuses that changed since the last report. The first report of a session includes all
   * tasks.
   */
  readonly tasks: readonly TaskStatusReport[];
  /** Node description. Present in the first report of a session and after each change. */
  readonly description?: NodeDescription;
  /** The node's address for other nodes, in the first report of a session; absent from older agents. */
  readonly advertised?: AdvertisedAddress;
  /** Published ports that this node cannot serve, each with its current holder. */
  readonly portConflicts: readonly {
    readonly protocol: 'tcp' | 'udp';
    readonly port: number;
    readonly holder: string;
  }[];
  /** Gossip keys that this node uses. Absent from agents without key support. */
  readonly gossipKeys?: GossipKeysReport;
  /**
   * IDs of all leases that the node holds or has requested. Sent in the first report of a session.
   * The leader releases the node's other leases, except those claimed during this session. Absent
   * from agents without lease support.
   */
  readonly leases?: readonly string[];
  /**
   * Complete list of the node's discovered containers. Sent in the first report of a session and
   * after each change. Absent if nothing changed.
   */
  readonly labelled?: readonly DiscoveredContainer[];
}

/** Confirmation that the leader has stored a status report. */
export interface StatusResponse {
  /** The leader's time, in milliseconds since the Unix epoch; absent from older managers. */
  readonly nowMs?: number;
  /** Maximum delay until the node's next report, in milliseconds. */
  readonly heartbeatMs: number;
  /**
   * Refused label requests of this node's containers, as of the last reconciliation. Absent if
   * there are none.
   */
  readonly labelRefusals?: readonly LabelRefusal[];
}

/** The address at which other nodes reach a node. */
export interface AdvertisedAddress {
  /** IP address without port. */
  readonly address: string;
  /**
   * True if no interface of the node has the address, so that other nodes cannot reach the node.
   */
  readonly isMissing: boolean;
}

/** A container that weft did not start, and the service that its labels name. */
export interface DiscoveredContainer {
  readonly id: string;
  /** Container name in the engine, for display. */
  readonly name: string;
  /** Service name from the `weft.service` label. */
  readonly service: string;
  /** Network name from the `weft.network` label. */
  readonly network: string;
  /**
   * Ports from the `weft.port` label. A `publishedPort` of 0 means that the port is not published.
   */
  readonly ports: readonly PortAssignment[];
  /**
   * True if the container may get new flows: it is running, not paused, and passes its health
   * check, if any.
   */
  readonly serves: boolean;
}

/**
 * A request in a container's labels that the leader refused. The container still joins its service
 * where possible.
 */
export interface LabelRefusal {
  readonly containerId: string;
  /** Reason for the refusal, as a complete sentence. */
  readonly message: string;
}

/**
 * Request of a node to release address leases and then to claim new ones. A lease lasts until the
 * node releases it, leaves or is removed, even while the node is unreachable. A node may send this
 * request before it has a session.
 */
export interface AddressRequest {
  readonly claims: readonly LeaseClaim[];
  /** IDs of the leases to release. The leader ignores IDs that the node does not hold. */
  readonly releases: readonly string[];
}

/** Request for one address, or for an address pair on a dual-stack network. */
export interface LeaseClaim {
  /**
   * Random 128-bit ID in hexadecimal, chosen by the node. Repeating a claim returns the same
   * addresses. If the leader has lost the lease, a repeated claim that names its addresses succeeds
   * while they are free.
   */
  readonly leaseId: string;
  /** ID of an attachable network, or of a network that `service` uses. */
  readonly networkId: string;
  /**
   * Specific address to lease. If absent, any address fits. The address of the other family is
   * derived from this one.
   */
  readonly address?: string;
  readonly address6?: string;
  /**
   * Name or description of the container that uses the lease. Absent for a spare lease. Spare
   * leases do not block a network's removal, and are refused when few addresses are free. When a
   * container takes a spare lease, the node repeats the claim with the container's name.
   */
  readonly container?: string;
  /**
   * Name of the service that the container joins by its labels. The container may attach to that
   * service's networks.
   */
  readonly service?: string;
}

/** Result of each claim, in the order of the request. */
export interface AddressResponse {
  readonly claims: readonly (
    | { readonly leaseId: string; readonly address: string; readonly address6?: string }
    /** A refused claim, with the reason as a complete sentence. */
    | { readonly leaseId: string; readonly message: string }
  )[];
}

/** Request for a network by name, optionally creating the network if it does not exist. */
export interface NetworkRequest {
  readonly name: string;
  /** Settings for creating the network. If absent, the network must already exist. */
  readonly create?: NetworkChoice;
}

/** Required settings of a network. An absent field matches any value. */
export interface NetworkChoice {
  readonly subnet?: string;
  readonly gateway?: string;
  readonly ipRange?: string;
  /** Addresses to exclude from allocation. An existing network ignores this list. */
  readonly apart?: readonly string[];
  /** True if the network must have IPv6. False also matches an existing network with IPv6. */
  readonly ipv6: boolean;
  readonly subnet6?: string;
  readonly gateway6?: string;
  readonly apart6?: readonly string[];
  readonly internal: boolean;
  /** Driver options, as in `docker network create -d overlay`. */
  readonly options: Readonly<Record<string, string>>;
  /** Labels for a new network. An existing network keeps its own labels. */
  readonly labels: Readonly<Record<string, string>>;
}
