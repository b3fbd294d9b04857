// Messages between agents and managers. peer-routes.ts lists the routes that carry them.

import type { Infer } from '../core/schemas.ts';
import type { BalancingAssignment } from './balancing-protocol.ts';
import type { DiskAssignment, LogDriverAssignment } from './disk-protocol.ts';
import type { HealthConfig, Mount, Privileges } from './docker/container-spec.ts';
import type { FloatingAssignment } from './floating-protocol.ts';
import type { GossipKeysAssignment, GossipSettings } from './gossip-protocol.ts';
import type { HttpAssignment, ProxyAssignment } from './http-protocol.ts';
import type * as Responses from './messages/session-responses.ts';
import type * as Schemas from './messages/session-schemas.ts';
import type { VolumeBinding } from './messages/volume-reports.ts';
import type { GraceTimes } from './options/cluster-labels.ts';
import type { EncryptionMode } from './options/encryption-mode.ts';
import type { HostConfig } from './options/host-config-labels.ts';
import type { MulticastSettings } from './options/network-options.ts';
import type { PortRestriction } from './options/port-restrictions.ts';
import type { RuntimeKind } from './options/runtimes.ts';
import type { Migration } from './options/swarm-migration.ts';
import type { DenyByDefault, ServiceRules } from './options/traffic-rules.ts';
import type { Recovery } from './recovery.ts';

/** Hostname, platform, resources and capabilities that a node reports about itself. */
export type NodeDescription = Infer<typeof Schemas.descriptionSchema>;

/** Trusted root and certificate issuer of a node (Docker `TLSInfo`). */
export type NodeTls = Infer<typeof Schemas.tlsSchema>;

/** Resource that tasks can reserve: a count or one named item (Docker `GenericResources`). */
export type GenericResource = NonNullable<NodeDescription['genericResources']>[number];

/** Request of a host to join the cluster as a node. */
export type JoinRequest = Infer<typeof Schemas.joinSchema>;

/** Request of a host that wants to join, to be probed on its ports. */
export type PortTestRequest = Infer<typeof Schemas.portTestSchema>;

export type ProbedPort = PortTestPlan['ports'][number];

/** Address and ports at which a manager probes a host. */
export type PortTestPlan = Infer<typeof Responses.portTestResponseSchema>;

/** Request of a node to renew its certificate. */
export type CertificateRequest = Infer<typeof Schemas.certificateSchema>;

/** A node's certificate and the root certificate that the node must trust. */
export type CertificateResponse = Infer<typeof Responses.certificateResponseSchema>;

/** The new node's ID, role and certificate, and the cluster's settings. */
export type JoinResponse = Infer<typeof Responses.joinResponseSchema>;

/** An overlay network as the leader describes it to nodes. Every node receives every network. */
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
  /** True for the HTTP proxy's network, on which only the proxy may open flows. */
  readonly isHttp?: true;
  /** True if all traffic of the network must be encrypted on the underlay. */
  readonly encrypted?: boolean;
  /** True if the network gives its containers no route out of the cluster (Docker `Internal`). */
  readonly internal?: boolean;
  /** True if hosts can reach the endpoints by address and name. Older managers omit it: false. */
  readonly hostReach?: boolean;
  /** False if all packets of the network must take the userspace path. */
  readonly fastPath?: false;
  /** Present if the network carries multicast. */
  readonly multicast?: MulticastSettings;
  /** Present if the network refuses, or counts, the flows that no rule allows. */
  readonly denyByDefault?: DenyByDefault;
  /**
   * True if containers that weft did not start may attach to the network (Docker `Attachable`).
   * Always true for a network that a {@link NetworkRequest} created. If absent, only tasks may
   * attach.
   */
  readonly attachable?: boolean;
  /**
   * True if the network is removed but still has allocated addresses. Nodes must attach nothing new
   * and must release their unused address leases. Another network may already use the name.
   */
  readonly removed?: boolean;
}

/**
 * Public key and VTEP of a node, for encrypted channels between nodes. The owner of the matching
 * private key is authenticated as that node.
 */
export interface NodeAssignment {
  readonly id: string;
  /** X25519 public key of the node: 32 bytes in base64. */
  readonly publicKey: string;
  /** Address of the node's VTEP. */
  readonly address: string;
  /** Address to which a router translates `address`. Absent without NAT. */
  readonly localAddress?: string;
  readonly dataPathPort: number;
  /** Host name of the node. Present only if the weights of a service select the name. */
  readonly hostname?: string;
  /** Labels of the node that the weights or the preference of a service use. */
  readonly labels?: Readonly<Record<string, string>>;
}

/** Addresses of a service or task on one network. */
export interface AddressAssignment {
  readonly networkId: string;
  readonly address: string;
  /** IPv6 address, on a dual-stack network. */
  readonly address6?: string;
}

export interface PortAssignment {
  readonly protocol: 'tcp' | 'udp';
  readonly targetPort: number;
  /** Port that clients connect to. For a host-mode port, 0 lets the node choose it. */
  readonly publishedPort: number;
  /** Clients that may use the port. Absent if all may. */
  readonly restriction?: PortRestriction;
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
   * IPv6 VIP on the ingress network. Absent if the service has no ingress port, or if its tasks
   * have no IPv6 address on their first network.
   */
  readonly ingressVip6?: string;
  /** Devices that the service's containers need. Each node reports which of them it has. */
  readonly devices?: readonly string[];
  /** `imageKey` of the images of the current and the previous spec, which no node may remove. */
  readonly imageKeys?: readonly number[];
  /** Ports published in `ingress` mode without a restriction. */
  readonly ports: readonly PortAssignment[];
  /** Ports published in `ingress` mode with a restriction. An older agent leaves them closed. */
  readonly restrictedPorts?: readonly PortAssignment[];
  /**
   * Ingress ports of a service with its own floating addresses, which answer only there. The two
   * other lists are then empty, so an older agent publishes nothing.
   */
  readonly floatingPorts?: readonly PortAssignment[];
  /** DNS names on each network, including those without a VIP. Absent from older managers. */
  readonly names?: readonly ServiceNames[];
  /** Link to the service's predecessor in a Docker Swarm. Absent unless the service migrates. */
  readonly migration?: Migration;
  /** Traffic rules of the service. Absent if the service has none. */
  readonly rules?: ServiceRules;
  /** Stack of the service, if any. Absent from older managers. */
  readonly stack?: string;
  /** True if the leader scales the service, and therefore needs load reports. */
  readonly isAutoscaled?: true;
  /** Load-balancing settings of the service. Absent if all have their defaults. */
  readonly balancing?: BalancingAssignment;
  /** Absent if the service has no HTTP route. */
  readonly http?: HttpAssignment;
  /** Present only for the HTTP proxy. */
  readonly httpProxy?: ProxyAssignment;
}

/** DNS names of a service on one network. */
export interface ServiceNames {
  readonly networkId: string;
  /** DNS names in addition to the service's own name. */
  readonly aliases: readonly string[];
}

/**
 * Health check of a task (Docker `HealthConfig`), with defaults filled in. Exit code 0 means
 * healthy. The leader sends none for a service that disables its health check.
 */
export interface HealthCheckAssignment {
  /** A `CMD-SHELL` command is already wrapped in a shell call. */
  readonly argv: readonly string[];
  readonly intervalMs: number;
  /** Timeout after which a running health check counts as failed. */
  readonly timeoutMs: number;
  /** Number of consecutive failed health checks that make a task unhealthy. */
  readonly retries: number;
  /** Period after the task's start during which failed health checks do not count. */
  readonly startPeriodMs: number;
  /** Interval between health checks during the start period. */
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
  /** ID of the secret or config whose data the file contains. See {@link ContentAssignment}. */
  readonly contentId: string;
  /** Name of the secret or config in the service spec. */
  readonly name: string;
  /** Absolute path of the file inside the task. */
  readonly path: string;
  readonly uid: number;
  readonly gid: number;
  readonly mode: number;
}

/**
 * Data of a secret, a config or registry credentials that this node's tasks use. The data is
 * confidential: never write it to disk.
 */
export interface ContentAssignment {
  /** ID of the secret, config or registry credentials. The data of an ID never changes. */
  readonly id: string;
  /** Data of the secret, config or registry credentials, in base64. */
  readonly data: string;
}

/** Soft and hard resource limit of a process, as in setrlimit(2). -1 means no limit. */
export interface UlimitAssignment {
  /** Name of the ulimit, such as `nofile`. */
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

/** A task with everything that its node needs to run it while no manager is reachable. */
export interface TaskAssignment {
  readonly id: string;
  readonly serviceId: string;
  readonly serviceName: string;
  readonly slot: number;
  /** Task name: `<service>.<slot>.<id>`. */
  readonly name: string;
  readonly desiredState: 'running' | 'shutdown' | 'remove';
  /** Part of the task in a move by rebalancing. The node reports when an arriving task serves. */
  readonly move?: 'arriving' | 'leaving';
  /** True for a task of `weft service run`. It has its service's rules, but is never a backend. */
  readonly isOneOff?: true;
  /** True if a process need not wait for the earlier tasks of its slot to stop. */
  readonly startsFirst?: true;
  readonly runtime: RuntimeKind;
  /** May be empty only for a container, which then runs the image's command. */
  readonly argv: readonly string[];
  /** Environment variables, as `NAME=value`. */
  readonly env: readonly string[];
  readonly directory?: string;
  /** User that the task runs as: a name or `uid[:gid]`. */
  readonly user?: string;
  readonly hostname?: string;
  /** Signal such as SIGTERM. A container may use its image's: see {@link ContainerAssignment}. */
  readonly stopSignal: string;
  readonly stopGraceMs: number;
  /** Addresses of the task on each of its networks. The first network becomes the task's `eth0`. */
  readonly attachments: readonly AddressAssignment[];
  /** Ports that the task publishes in host mode. Absent if there are none. */
  readonly hostPorts?: readonly PortAssignment[];
  /**
   * Health check of a task that runs as a host process. Without a check, a running task counts as
   * healthy. Absent for containers, which the Docker Engine checks.
   */
  readonly healthCheck?: HealthCheckAssignment;
  readonly limits?: LimitsAssignment;
  readonly ulimits?: readonly UlimitAssignment[];
  /** Secrets and configs of the task. Absent if there are none. */
  readonly files?: readonly FileAssignment[];
  /** Resolver of a host process, if its service sets one. Containers have it in `container`. */
  readonly dns?: ResolverAssignment;
  /** Container settings. Present if `runtime` is `docker`. */
  readonly container?: ContainerAssignment;
  /** Absent if no local volume binds the task, and from older leaders. */
  readonly binding?: VolumeBinding;
  /** True if a task with local volumes has started before. A node never starts it again. */
  readonly hasUsedVolumes?: true;
}

/**
 * Settings of a task's container, with templates expanded. Settings common to all runtimes (`env`,
 * `user`, `limits`, …) are in {@link TaskAssignment}. Command, arguments, stop signal and health
 * check are repeated here, because an absent value selects the image's default.
 */
export interface ContainerAssignment {
  /** Image reference from the service spec, with a digest if the client resolved one. */
  readonly image: string;
  /** ID of the {@link ContentAssignment} with `X-Registry-Auth`. Absent without credentials. */
  readonly registryAuthId?: string;
  /** Entry point of the container, which overrides the image's entry point. */
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  /** Signal that stops the container, such as SIGTERM. */
  readonly stopSignal?: string;
  /** Labels from the spec. The runtime adds those that identify the service and task. */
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
  /** Host options that the leader has allowed. The node never reads options from labels. */
  readonly hostConfig?: HostConfig;
  /** Log driver (Docker `LogConfig`). If absent, the engine uses its default. */
  readonly logDriver?: LogDriverAssignment;
  /** Options of a service that names no log driver. They take the place of weft's bounds. */
  readonly logOptions?: LogDriverAssignment['options'];
  readonly reservedMemoryBytes?: number;
  readonly swapBytes?: number;
  readonly memorySwappiness?: number;
}

/** All tasks, networks, services and secrets of a node. Replaces everything sent earlier. */
export interface AssignmentSet {
  /** `NODE_FEATURES` of the leader. Older leaders omit the field. */
  readonly leaderFeatures?: readonly string[];
  /**
   * Store revision that the node reports once it has applied these assignments. It covers all
   * changes; under this name, older agents confirm it too. See {@link RevisionReport}.
   */
  readonly rulesRevision?: number;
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
   * Secrets, configs and registry credentials that the node's tasks use, each listed once. The data
   * is confidential. Managers of older weft versions omit the field.
   */
  readonly contents?: readonly ContentAssignment[];
  /** All nodes that can use encrypted channels, including this node. */
  readonly nodes: readonly NodeAssignment[];
  /** Traffic that is encrypted whatever its network says. Absent means `per-network`. */
  readonly encryption?: EncryptionMode;
  /** `host:port` of every manager. */
  readonly managers: readonly string[];
  /** The node renews a certificate at once if its role, issuer or root differs. */
  readonly certificate: CertificateAssignment;
  /** `host:port` of the members through which the node joins gossip. */
  readonly gossipSeeds: readonly string[];
  /** Gossip settings of the cluster. Managers of older weft versions omit the field. */
  readonly gossip?: GossipSettings;
  /**
   * Gossip encryption keys. They are confidential, so the node must not save them with the rest of
   * this message. Absent while the cluster has no keys.
   */
  readonly gossipKeys?: GossipKeysAssignment;
  /**
   * Last `--force-new-cluster` or `--restore` of the cluster, if any. The node then rejects
   * managers that still run the cluster from before that recovery.
   */
  readonly recovery?: Recovery;
  /** Older leaders omit the field, which turns its settings off. */
  readonly disk?: DiskAssignment;
  /** Floating addresses of the cluster. Absent or empty if there are none. */
  readonly addresses?: readonly FloatingAssignment[];
  /** Leader's verdict on the nodes. Older leaders omit the field. */
  readonly liveness?: LivenessAssignment;
  /** IDs of the removed nodes, oldest first, whose gossip and packets the node must drop. */
  readonly bannedNodeIds?: readonly string[];
}

/** Nodes that the leader has given up, and the times for which it waits before that. */
export interface LivenessAssignment extends GraceTimes {
  /**
   * Sorted IDs of the nodes that are down or have left, whose tasks the leader has replaced. A
   * removed node is not listed.
   */
  readonly downNodeIds: readonly string[];
}

/** Required properties of a node's certificate. */
export interface CertificateAssignment {
  /** Role that the node's certificate must state. */
  readonly role: 'worker' | 'manager';
  /** Public key of the CA that must have issued the node's certificate, as DER in base64. */
  readonly issuerPublicKey: string;
  /** Root certificate that the node must trust, in PEM. */
  readonly trust: string;
}

/** Rule by which a field of {@link AssignmentSet} travels in an {@link AssignmentChange}. */
type FieldRule<Value> =
  /** Never: another value needs a complete set. */
  | { readonly sent: 'never' }
  /** In every change, because older agents take the field from each. */
  | (undefined extends Value ? never : { readonly sent: 'always' })
  /** If it has changed. A complete set omits the value `unset`, and a change takes a value back by it. */
  | { readonly sent: 'changed'; readonly unset: NonNullable<Value> }
  /** If it has changed and has a value. A node keeps the last one. */
  | { readonly sent: 'replaced' }
  | (Value extends readonly { readonly id: string }[]
      ? /** Its new and changed items, with the IDs of the removed ones under the name `removed`. */
          | { readonly sent: 'items'; readonly removed: string }
          /** Its new items, if any. An item never changes, and the node discards it when unused. */
          | { readonly sent: 'once' }
      : never);

/** One row for each field. The complete set, a change and its merge derive from it. */
export const ASSIGNMENT_FIELDS = {
  leaderFeatures: { sent: 'never' },
  rulesRevision: { sent: 'changed', unset: 0 },
  clusterId: { sent: 'never' },
  nodeId: { sent: 'never' },
  ingressAddress: { sent: 'never' },
  ingressAddress6: { sent: 'never' },
  networks: { sent: 'items', removed: 'removedNetworks' },
  services: { sent: 'items', removed: 'removedServices' },
  tasks: { sent: 'items', removed: 'removedTasks' },
  contents: { sent: 'once' },
  nodes: { sent: 'items', removed: 'removedNodes' },
  encryption: { sent: 'changed', unset: 'per-network' },
  managers: { sent: 'always' },
  certificate: { sent: 'always' },
  gossipSeeds: { sent: 'always' },
  gossip: { sent: 'replaced' },
  gossipKeys: { sent: 'replaced' },
  recovery: { sent: 'replaced' },
  disk: { sent: 'replaced' },
  addresses: { sent: 'changed', unset: [] },
  liveness: { sent: 'replaced' },
  bannedNodeIds: { sent: 'changed', unset: [] },
} as const satisfies {
  readonly [Name in keyof Required<AssignmentSet>]: FieldRule<AssignmentSet[Name]>;
};

type Fields = typeof ASSIGNMENT_FIELDS;
export type FieldSent = Fields[keyof Fields]['sent'];
/** Names of the fields with one of the rules `Sent`. */
export type FieldName<Sent extends FieldSent> = {
  [Name in keyof Fields]: Fields[Name]['sent'] extends Sent ? Name : never;
}[keyof Fields];

/** Incremental update of an {@link AssignmentSet}. */
export type AssignmentChange = Pick<AssignmentSet, FieldName<'items' | 'always'>> &
  Partial<Pick<AssignmentSet, FieldName<'changed' | 'replaced' | 'once'>>> &
  Readonly<Record<Fields[FieldName<'items'>]['removed'], readonly string[]>>;

/**
 * One message in the stream from the leader to a node. The first message has the kind `complete`
 * and carries all of the node's tasks, networks, services and secrets.
 */
export type SessionMessage =
  | { readonly kind: 'complete'; readonly sequence: number; readonly assignments: AssignmentSet }
  | { readonly kind: 'change'; readonly sequence: number; readonly change: AssignmentChange }
  /** Keepalive, sent every few seconds so that the node detects a dead connection. */
  | { readonly kind: 'ping'; readonly sequence: number }
  /** The same node has opened a newer session, whose agent now represents it. */
  | { readonly kind: 'superseded'; readonly sequence: number }
  /** The node was removed. The agent must stop all tasks and forget the cluster. */
  | { readonly kind: 'removed'; readonly sequence: number }
  | ((LogSessionMessage | FeatureMessage | LivenessCheckMessage) & { readonly sequence: number });

/** The leader's request for a report with this number, because another host claims the node. */
export interface LivenessCheckMessage {
  readonly kind: 'rollCall';
  readonly number: number;
}

/** Request that a part of the manager sends to its feature on a node. */
export type FeatureMessage = ExecSessionMessage;

/** The leader's order to connect to a manager, and to run the command that it sends in a task. */
export interface ExecSessionMessage {
  readonly kind: 'exec';
  /** Unguessable ID under which that manager awaits the connection. */
  readonly requestId: string;
  readonly taskId: string;
  /** `host:port` of the manager. */
  readonly manager: string;
}

/** Request of a manager whose client wants to run a command in a task. */
export type ExecRequest = Infer<typeof Schemas.execRequestSchema>;

/** The leader's request for a task's log, or its cancellation. It ends with the session. */
export type LogSessionMessage =
  | {
      readonly kind: 'logs';
      /** Unguessable ID that pairs the node's upload of a task log with the leader's request. */
      readonly requestId: string;
      readonly taskId: string;
      /** True to keep streaming new output until the task exits. */
      readonly follow: boolean;
      /** Number of the most recent lines to send first. If absent, the node sends the whole log. */
      readonly tail?: number;
    }
  /** Request to stop uploading a task's log, because no client reads the log any more. */
  | { readonly kind: 'endLogs'; readonly requestId: string };

/** One line of a task's output, or part of a line. */
export type LogRecord = Infer<typeof Schemas.logRecordSchema>;

/** Reason why a node refuses to send a task's log, or stops sending the log early. */
export type LogRefusal = Infer<typeof Schemas.logRefusalSchema>;

/** Observed state of one task, as its node reports it. */
export type TaskStatusReport = Infer<typeof Schemas.taskStatusSchema>;

/** Confirmation of the assignments that a node has applied. */
export type RevisionReport = Infer<typeof Schemas.revisionSchema>;

/** Changes since a node's last report. A report without changes is a plain heartbeat. */
export type StatusReport = Infer<typeof Schemas.reportSchema>;

/** Confirmation that the leader has stored a status report. */
export type StatusResponse = Infer<typeof Responses.statusResponseSchema>;

/** Announcement that a node's agent exits and will return. The node's tasks keep running. */
export type RestartNotice = Infer<typeof Schemas.restartSchema>;

/** The address at which other nodes reach a node. */
export type AdvertisedAddress = Infer<typeof Schemas.advertisedSchema>;

/** A container that weft did not start, and the service that its labels name. */
export type DiscoveredContainer = Infer<typeof Schemas.discoveredContainerSchema>;

/**
 * Notice that the leader refused a service, network or port named in a container's `weft.*` labels.
 * The container still joins its service where possible.
 */
export type LabelRefusal = Infer<typeof Responses.labelRefusalSchema>;

/**
 * Request of a node to release address leases and then to claim new ones. A lease lasts until the
 * node releases it, leaves or is removed, even while the node is unreachable. A node may send this
 * request before it has a session.
 */
export type AddressRequest = Infer<typeof Schemas.addressRequestSchema>;

/** Request to lease one IP address, or an IPv4 and an IPv6 address on a dual-stack network. */
export type LeaseClaim = Infer<typeof Schemas.claimSchema>;

/** Result for each requested address lease, in the order of the request. */
export type AddressResponse = Infer<typeof Responses.addressResponseSchema>;

/** Request for a network by name, optionally creating the network if it does not exist. */
export type NetworkRequest = Infer<typeof Schemas.networkRequestSchema>;

/** Settings that a node requires of a network. An absent field matches any value. */
export type NetworkChoice = Infer<typeof Schemas.choiceSchema>;

/** Progress of the drain of a node whose host shuts down. */
export type DrainProgress = Infer<typeof Responses.drainProgressSchema>;
