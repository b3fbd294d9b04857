/**
 * What a manager and an agent say to each other on the manager's TCP address (2377), all JSON over
 * HTTP:
 *
 * - `POST /weft/v1/join` {@link JoinRequest} -> {@link JoinResponse}; the token is the credential
 * - `GET  /weft/v1/session` -> newline-delimited {@link SessionMessage}, open until either side ends it
 * - `POST /weft/v1/status` {@link StatusReport} -> {@link StatusResponse}; also the heartbeat
 * - `POST /weft/v1/logs/<requestId>` newline-delimited {@link LogRecord} -> 204; the answer to a
 *   `logs` message, sent as the log grows. It ends when the log does, with a {@link LogRefusal} if
 *   that is too early, or when the manager says so: by `endLogs`, or by its answer
 * - `POST /weft/v1/logs/<requestId>/refusal` {@link LogRefusal} -> 204; the other answer
 * - `POST /weft/v1/addresses` {@link AddressRequest} -> {@link AddressResponse}; of containers that
 *   weft did not start
 * - `POST /weft/v1/networks` {@link NetworkRequest} -> {@link NetworkAssignment}; 404 if there is none of
 *   that name and none is to be made, 409 if there is one that is not as asked, 403 if containers that
 *   weft did not start may not be on it
 * - `POST /weft/v1/certificate` {@link CertificateRequest} -> {@link CertificateResponse}
 * - `POST /weft/v1/leave` -> 204
 * - `GET  /weft/v1/recovery` -> {@link ClusterSide}; also for a node that the cluster does not know
 * - `POST /weft/v1/recovery` {@link RecoveredSide} -> 204; from a recovered cluster to a manager of an earlier one
 * - `GET  /weft/v1/recovery/inventory` -> {@link Inventory}; for managers of this cluster and of an earlier one
 * - `POST /weft/v1/invitation` -> what a node that has become a manager needs for that; for managers alone
 * - `/weft/v1/api/…`: a request of people that another manager hands on; for managers alone
 *
 * Refusals are `{"message": …}`: 401 for a certificate or token that does not count, 403 for a worker
 * where only managers are let in, 409 for a status without an open session, 404 for a log that the manager
 * did not ask of this node or does not wait for any more, 400 for a malformed message.
 *
 * The connection is TLS, and who asks is who its certificate says: see `src/pki`. Only a join needs none.
 * A manager that hands a request on to the one that leads names in `weft-peer` whose it is.
 */

import type { HealthConfig, Mount, Privileges } from '../../core/container-spec.ts';
import type { GossipKeysAssignment, GossipKeysReport, GossipSettings } from './gossip-protocol.ts';
import type { Recovery } from './recovery.ts';

/** The last moment that a Date can hold (ECMA-262, time values): no message names a later one. */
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
/** One of {@link TASK_STATES}. */
export type TaskState = (typeof TASK_STATES)[number];

/** What a node tells about itself. */
export interface NodeDescription {
  readonly hostname: string;
  readonly platform: { readonly architecture: string; readonly os: string };
  readonly resources: { readonly nanoCpus: number; readonly memoryBytes: number };
  /** weft's own version. */
  readonly agentVersion: string;
  /** X25519 key of its encrypted channels: 32 bytes in base64. The private half never leaves the node. */
  readonly publicKey?: string;
  /** What the node says about itself for `engine.labels.*` constraints. */
  readonly labels?: Readonly<Record<string, string>>;
  /** Kinds of tasks that it can run; absent from agents of before, which run processes. */
  readonly runtimes?: readonly RuntimeKind[];
  /** Its Docker engine, while that answers. */
  readonly engine?: {
    readonly version: string;
    /** `Log`, `Network` and `Volume` plugins that it has. */
    readonly plugins: readonly { readonly type: string; readonly name: string }[];
  };
  /** What it has beside processors and memory, as its operator says (`gpu`: 2). */
  readonly genericResources?: readonly GenericResource[];
  /** Whom it trusts, and who has signed its own certificate; absent in its request to join. */
  readonly tls?: NodeTls;
}

/** What a node says of its certificate (Docker `TLSInfo`). */
export interface NodeTls {
  /** The root certificate that it trusts, PEM. */
  readonly trustRoot: string;
  /** DER in base64, both. */
  readonly issuerSubject: string;
  readonly issuerPublicKey: string;
}

/** How a task is run: as a process of the host, or as a container of its engine. */
export type RuntimeKind = 'process' | 'docker';

/** So many of something that a task may reserve, or one of it by name (Docker `GenericResources`). */
export type GenericResource =
  | { readonly kind: string; readonly count: number }
  | { readonly kind: string; readonly name: string };

/** How a host asks to become a node. */
export interface JoinRequest {
  /** `SWMTKN-1-<digest>-<secret>`. */
  readonly token: string;
  readonly description: NodeDescription;
  /** The address, without port, at which other nodes reach this one: VTEP and gossip. */
  readonly advertiseAddress: string;
  readonly gossipPort: number;
  /** TCP port on which it takes sessions if it is, or becomes, a manager. */
  readonly managerPort: number;
  readonly availability: 'active' | 'pause' | 'drain';
  /** PKCS #10, PEM: for the node's certificate. Its key is the node's for good, and nobody else's. */
  readonly certificateRequest: string;
}

/** A node's wish for a certificate in place of its present one. */
export interface CertificateRequest {
  /** PKCS #10, PEM. */
  readonly certificateRequest: string;
}

/** What a node proves itself by, and whom it believes. */
export interface CertificateResponse {
  /** PEM, with intermediates. It says the node's role, too. */
  readonly certificate: string;
  /** The cluster's root, PEM. */
  readonly trust: string;
}

/** A new node's identity. */
export interface JoinResponse extends CertificateResponse {
  readonly clusterId: string;
  readonly nodeId: string;
  readonly role: 'worker' | 'manager';
  /** UDP port of VXLAN, the same on every node of the cluster. */
  readonly dataPathPort: number;
  /** Absent from a manager of before there were settings. */
  readonly gossip?: GossipSettings;
  /** What the node must hold before its first packet; absent while the cluster has no keys. */
  readonly gossipKeys?: GossipKeysAssignment;
}

/** A network of the cluster: every node gets every network. */
export interface NetworkAssignment {
  readonly id: string;
  readonly name: string;
  /** VXLAN network identifier, in [4096, 2^24). */
  readonly vni: number;
  /** `a.b.c.d/n`. */
  readonly subnet: string;
  readonly gateway: string;
  /** Both are present on a dual-stack network. */
  readonly subnet6?: string;
  readonly gateway6?: string;
  /** True for the routing mesh's own network. */
  readonly ingress: boolean;
  /** Nothing of it crosses the underlay unsealed. */
  readonly encrypted?: boolean;
  /** Containers on it have no way out of the cluster by it (Docker `Internal`). */
  readonly internal?: boolean;
  /** Hosts reach what is on it by its addresses and names. Absent from a manager of before: they do not. */
  readonly hostReach?: boolean;
  /**
   * Containers that weft did not start may be on it (Docker `Attachable`): it was created so, or by a
   * {@link NetworkRequest}. Absent: only tasks are.
   */
  readonly attachable?: boolean;
  /**
   * It has been removed, and goes with the last of its addresses: nothing new is to be on it, and nodes
   * give back what they have spare. Another one may have its name.
   */
  readonly removed?: boolean;
}

/** A node that the manager vouches for: whoever owns this key is that node. */
export interface NodeAssignment {
  readonly id: string;
  /** X25519, 32 bytes in base64. */
  readonly publicKey: string;
  /** Its VTEP. */
  readonly address: string;
  readonly dataPathPort: number;
}

/** What a service or a task is reached by on one network. */
export interface AddressAssignment {
  readonly networkId: string;
  readonly address: string;
  /** On a dual-stack network. */
  readonly address6?: string;
}

/** A published port. */
export interface PortAssignment {
  readonly protocol: 'tcp' | 'udp';
  readonly targetPort: number;
  /** 0 where the node is to choose one, in `hostPorts` alone. */
  readonly publishedPort: number;
}

/** A service that the node's mesh must balance: every node gets every service. */
export interface ServiceAssignment {
  readonly id: string;
  readonly name: string;
  /** Its VIPs on the networks of its tasks. */
  readonly vips: readonly AddressAssignment[];
  /** Its VIP on the ingress network; absent when it publishes nothing. */
  readonly ingressVip?: string;
  /** The IPv6 one; absent if the first network of its tasks has no IPv6, too: nobody would answer. */
  readonly ingressVip6?: string;
  /** Ports published in `ingress` mode. */
  readonly ports: readonly PortAssignment[];
  /** What it is found by on each of its networks, with or without a VIP there; absent from a manager of before. */
  readonly names?: readonly ServiceNames[];
}

/** Names of a service on one network. */
export interface ServiceNames {
  readonly networkId: string;
  /** Besides the service's own name. */
  readonly aliases: readonly string[];
}

/**
 * A command whose exit code says whether a task is healthy: 0 if so (Docker `HealthConfig`). Defaults
 * are filled in; there is none at all where a service turns its check off.
 */
export interface HealthCheckAssignment {
  /** The whole argument vector; a shell's, where the service gives a command line. */
  readonly argv: readonly string[];
  readonly intervalMs: number;
  /** A check that takes longer has failed. */
  readonly timeoutMs: number;
  /** So many failures in a row make a task unhealthy. */
  readonly retries: number;
  /** In this time after the start failures do not count. */
  readonly startPeriodMs: number;
  /** Between checks of that time. */
  readonly startIntervalMs: number;
}

/** What a task may use at most; what is absent has no limit. */
export interface LimitsAssignment {
  /** Of processor time: 10^9 is one processor. */
  readonly nanoCpus?: number;
  readonly memoryBytes?: number;
  readonly pids?: number;
}

/** A secret or config that a task finds in a file. */
export interface FileAssignment {
  readonly kind: 'secret' | 'config';
  /** Of the {@link ContentAssignment} that is in it. */
  readonly contentId: string;
  /** As its service knows it. */
  readonly name: string;
  /** An absolute path. */
  readonly path: string;
  readonly uid: number;
  readonly gid: number;
  /** Permission bits. */
  readonly mode: number;
}

/** What is in a secret or config that tasks of this node use, or what they pull by. Secret: not to be kept on a disk. */
export interface ContentAssignment {
  /** Of the secret, config or credentials; the content of an id never changes. */
  readonly id: string;
  /** In base64. */
  readonly data: string;
}

/** A soft and a hard limit of a process, as setrlimit(2) has them; -1 is no limit. */
export interface UlimitAssignment {
  /** Such as `nofile`. */
  readonly name: string;
  readonly soft: number;
  readonly hard: number;
}

/** How names are found, as resolv.conf(5) has it (Docker `DNSConfig`). */
export interface ResolverAssignment {
  /** Addresses. */
  readonly nameservers: readonly string[];
  readonly search: readonly string[];
  readonly options: readonly string[];
}

/** One task for this node, with all that is needed to run it while no manager answers. */
export interface TaskAssignment {
  readonly id: string;
  readonly serviceId: string;
  readonly serviceName: string;
  readonly slot: number;
  /** `<service>.<slot>.<id>`. */
  readonly name: string;
  readonly desiredState: 'running' | 'shutdown' | 'remove';
  readonly runtime: RuntimeKind;
  /** The whole argument vector: command, then arguments. Empty at most for a container: its image's. */
  readonly argv: readonly string[];
  /** `NAME=value` lines. */
  readonly env: readonly string[];
  readonly directory?: string;
  /** User name or `uid[:gid]`. */
  readonly user?: string;
  readonly hostname?: string;
  /** Signal name, such as SIGTERM. A container's may be its image's: see {@link ContainerAssignment}. */
  readonly stopSignal: string;
  readonly stopGraceMs: number;
  /** First attachment is `eth0`. */
  readonly attachments: readonly AddressAssignment[];
  /** Ports of this node that lead to this task (PublishMode `host`); absent if none do. */
  readonly hostPorts?: readonly PortAssignment[];
  /** Absent for a task that is healthy as long as it runs, and for a container: its engine checks it. */
  readonly healthCheck?: HealthCheckAssignment;
  readonly limits?: LimitsAssignment;
  readonly ulimits?: readonly UlimitAssignment[];
  /** Secrets and configs; absent if it has none. */
  readonly files?: readonly FileAssignment[];
  /** Of a process, where its service says so: a container's stands in its {@link ContainerAssignment}. */
  readonly dns?: ResolverAssignment;
  /** What only a container has; present if `runtime` is `docker`. */
  readonly container?: ContainerAssignment;
}

/**
 * How a task's container is made. What a task of any runtime has (`env`, `user`, `limits`, …) stands in
 * its {@link TaskAssignment} and is not repeated here, but for command, arguments, stop signal and health
 * check: what is absent of these is the image's. Templates are expanded.
 */
export interface ContainerAssignment {
  /** As the service names it, with a digest if the client resolved one. */
  readonly image: string;
  /** Id of the {@link ContentAssignment} with the value of `X-Registry-Auth` to pull by; absent if it has none. */
  readonly registryAuthId?: string;
  /** Entry point. */
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  /** Signal name, such as SIGTERM. */
  readonly stopSignal?: string;
  /** Of the container; those that name its service and task are the runtime's business. */
  readonly labels: Readonly<Record<string, string>>;
  /** As the service has it: the engine runs it. */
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
  /** Docker `LogConfig`; the engine's own default if absent. */
  readonly logDriver?: {
    readonly name: string;
    readonly options: Readonly<Record<string, string>>;
  };
  /** Of memory; in bytes. */
  readonly reservedMemoryBytes?: number;
  readonly swapBytes?: number;
  readonly memorySwappiness?: number;
}

/** Everything a node must know, in one piece: it replaces what was known before. */
export interface AssignmentSet {
  readonly clusterId: string;
  readonly nodeId: string;
  /** This node's own address on the ingress network, `a.b.c.d`. */
  readonly ingressAddress: string;
  /** Absent if that network has no IPv6. */
  readonly ingressAddress6?: string;
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  readonly tasks: readonly TaskAssignment[];
  /** What the files of `tasks` hold, and what they pull by, each once. Secret; absent from a manager of before. */
  readonly contents?: readonly ContentAssignment[];
  /** All nodes that may have encrypted channels, this one among them. */
  readonly nodes: readonly NodeAssignment[];
  /** `host:port` of every manager. */
  readonly managers: readonly string[];
  /** What its certificate is to be like: one that is not is renewed at once. */
  readonly certificate: CertificateAssignment;
  /** `host:port` of gossip members to join by. */
  readonly gossipSeeds: readonly string[];
  /** Absent from a manager of before there were settings. */
  readonly gossip?: GossipSettings;
  /** Secret: not to be kept with the rest. Absent while the cluster has no keys. */
  readonly gossipKeys?: GossipKeysAssignment;
  /** Last recovery of the cluster; absent if there was none. A node follows no cluster of before the recovery. */
  readonly recovery?: Recovery;
}

/** How a node's certificate is to be. */
export interface CertificateAssignment {
  /** What the node is there for. */
  readonly role: 'worker' | 'manager';
  /** Public key of who is to have signed it: DER in base64. */
  readonly issuerPublicKey: string;
  /** The root to trust, PEM. */
  readonly trust: string;
}

/** A change to an {@link AssignmentSet}: removals by id, and the objects that are new or changed. */
export interface AssignmentChange {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  readonly tasks: readonly TaskAssignment[];
  readonly nodes: readonly NodeAssignment[];
  /** Those that are new; what no task uses any more is to be forgotten without a word. */
  readonly contents?: readonly ContentAssignment[];
  readonly removedNetworks: readonly string[];
  readonly removedServices: readonly string[];
  readonly removedTasks: readonly string[];
  readonly removedNodes: readonly string[];
  readonly managers: readonly string[];
  readonly certificate: CertificateAssignment;
  readonly gossipSeeds: readonly string[];
  /** Present if they changed. */
  readonly gossip?: GossipSettings;
  readonly gossipKeys?: GossipKeysAssignment;
  readonly recovery?: Recovery;
}

/** One line of the session stream. The first one is always `complete`. */
export type SessionMessage =
  | { readonly kind: 'complete'; readonly sequence: number; readonly assignments: AssignmentSet }
  | { readonly kind: 'change'; readonly sequence: number; readonly change: AssignmentChange }
  /** Sent every few seconds, so that a dead connection is noticed. */
  | { readonly kind: 'ping'; readonly sequence: number }
  /** Another session of this node has been opened, so this one ends: the newer agent owns the node. */
  | { readonly kind: 'superseded'; readonly sequence: number }
  /** The node has been removed from the cluster: stop all tasks and forget it. */
  | { readonly kind: 'removed'; readonly sequence: number }
  | (LogSessionMessage & { readonly sequence: number });

/** What a session says about logs. The requests of a session end with it. */
export type LogSessionMessage =
  | {
      readonly kind: 'logs';
      /** Names the answer; unguessable. */
      readonly requestId: string;
      readonly taskId: string;
      /** Go on with what is written from now on, until the task ends. */
      readonly follow: boolean;
      /** Records to begin with, from the end; all if absent. */
      readonly tail?: number;
    }
  /** Nobody reads that log any more. */
  | { readonly kind: 'endLogs'; readonly requestId: string };

/** One line of a task's output, or a piece of one. */
export interface LogRecord {
  /** Milliseconds since the Unix epoch. */
  readonly timestampMs: number;
  readonly stream: 'stdout' | 'stderr';
  /** Without its newline. */
  readonly line: string;
}

/** Why a node sends no log, or no more of it. */
export interface LogRefusal {
  /** As it goes on after the node's name: `it does not have the log of this task`. */
  readonly message: string;
}

/** The state of one task, as its node sees it. */
export interface TaskStatusReport {
  readonly taskId: string;
  readonly state: TaskState;
  readonly message: string;
  /** Why the task failed or was rejected. */
  readonly error?: string;
  readonly pid?: number;
  readonly exitCode?: number;
  /** The engine's id of its container; absent for a task without one. */
  readonly containerId?: string;
  /** Ports of the node that lead to the task, each of its `hostPorts` with a number; absent if none do. */
  readonly ports?: readonly PortAssignment[];
  /** Milliseconds since the Unix epoch. */
  readonly timestampMs: number;
}

/** What changed on a node; without news it is just a heartbeat. */
export interface StatusReport {
  /** Absent from older agents. */
  readonly managerState?: ReportedManagerState;
  /** The node's clock minus the leader's, in milliseconds; absent while the two agree. */
  readonly clockOffsetMs?: number;
  /** Statuses that changed since the last report; all of them in the first one of a session. */
  readonly tasks: readonly TaskStatusReport[];
  /** Present when it changed, and in the first report of a session. */
  readonly description?: NodeDescription;
  /** The node's address for other nodes, in the first report of a session; absent from older agents. */
  readonly advertised?: AdvertisedAddress;
  /** Published ports that this node cannot serve, and what holds them. */
  readonly portConflicts: readonly {
    readonly protocol: 'tcp' | 'udp';
    readonly port: number;
    readonly holder: string;
  }[];
  /** The keys that this node gossips by; absent from agents that know none. */
  readonly gossipKeys?: GossipKeysReport;
  /**
   * Ids of all leases that the node holds or has claimed without an answer yet, in the first report of a
   * session: the manager takes back what is not among them and was not claimed since the session was
   * opened. Absent from agents that know of no leases.
   */
  readonly leases?: readonly string[];
  /**
   * Containers whose labels name a service: all of them, when one changed and in a session's first report.
   * Absent: they are as they were.
   */
  readonly labelled?: readonly DiscoveredContainer[];
}

/** The address at which other nodes reach a node. */
export interface AdvertisedAddress {
  /** IP address without port. */
  readonly address: string;
  /** No interface of the node has the address now: other nodes cannot reach the node. */
  readonly isMissing: boolean;
}

/** A container that weft did not start, and the service that its labels name. */
export interface DiscoveredContainer {
  /** The container's id. */
  readonly id: string;
  /** What the engine calls it, for people. */
  readonly name: string;
  /** Of `weft.service`. */
  readonly service: string;
  /** Of `weft.network`, by name. */
  readonly network: string;
  /** Of `weft.port`: where it listens, and as what that is published if it is (`publishedPort` above 0). */
  readonly ports: readonly PortAssignment[];
  /** Whether it takes new flows: it runs, is not paused, and is healthy if it has a check. */
  readonly serves: boolean;
}

/** What a container's labels ask for and do not get; it is a part of its service all the same where it can be. */
export interface LabelRefusal {
  readonly containerId: string;
  /** A whole sentence. */
  readonly message: string;
}

/**
 * Addresses that a node gives back, and those that it asks for then: leases. They are the node's, whether
 * or not it can be reached, until it gives them back, leaves or is removed. It may ask for them before it
 * has a session.
 */
export interface AddressRequest {
  readonly claims: readonly LeaseClaim[];
  /** Ids of leases; one that the node does not have is given back already. */
  readonly releases: readonly string[];
}

/** One address, or a pair of them on a dual-stack network. */
export interface LeaseClaim {
  /**
   * 128 bits of chance in hexadecimal, chosen by the node: a claim that is repeated has the same answer.
   * Repeated with its addresses, it is also met by a manager that has lost it, as long as nobody else has
   * them.
   */
  readonly leaseId: string;
  /** Of a network that is attachable, or of one that `service` is on. */
  readonly networkId: string;
  /** A certain one; any if absent. The one of the other family follows from it. */
  readonly address?: string;
  readonly address6?: string;
  /**
   * Name of the container that has it, or what else the node can say of it. Absent: it is spare, which does
   * not keep a network from being removed, and is not given where few are left. Once a container has taken
   * a spare one, the node repeats the claim with its name.
   */
  readonly container?: string;
  /** Name of the service that the container is to be part of by its labels: it may be where its tasks are. */
  readonly service?: string;
}

/** What became of each claim, in order. */
export interface AddressResponse {
  readonly claims: readonly (
    | { readonly leaseId: string; readonly address: string; readonly address6?: string }
    /** Why there is no address: a whole sentence. */
    | { readonly leaseId: string; readonly message: string }
  )[];
}

/** A network by name, to be made if there is none. */
export interface NetworkRequest {
  readonly name: string;
  /** Absent: it must exist. */
  readonly create?: NetworkChoice;
}

/** How a network is to be. What is left open may be anything. */
export interface NetworkChoice {
  readonly subnet?: string;
  readonly gateway?: string;
  readonly ipRange?: string;
  /** Addresses that nobody is to be given; a network that there is may give them. */
  readonly apart?: readonly string[];
  /** True: there must be IPv6; false leaves it open where there is a network. */
  readonly ipv6: boolean;
  readonly subnet6?: string;
  readonly gateway6?: string;
  readonly apart6?: readonly string[];
  readonly internal: boolean;
  /** Of an overlay: those of `docker network create -d overlay`. */
  readonly options: Readonly<Record<string, string>>;
  /** Of a network that is made: one that there is keeps its own. */
  readonly labels: Readonly<Record<string, string>>;
}

/** The manager has stored the report. */
export interface StatusResponse {
  /** The leader's time, in milliseconds since the Unix epoch; absent from older managers. */
  readonly nowMs?: number;
  /** When the next report is due at the latest, in milliseconds from now. */
  readonly heartbeatMs: number;
  /** What labels of this node's containers do not get, as of the last reconciliation; absent if that is nothing. */
  readonly labelRefusals?: readonly LabelRefusal[];
}

/** States of a node's own manager. `none`: the node runs no manager. `unreachable`: the manager has lost the store. */
export const MANAGER_STATES = ['none', 'starting', 'locked', 'reachable', 'unreachable'] as const;
export type ReportedManagerState = (typeof MANAGER_STATES)[number];
