/**
 * The shapes of the Docker Engine API (v1.54) that the command line reads and writes. What is read
 * has optional fields only: another version of the agent may leave any of them out.
 */

import type { ContainerSpec as WholeContainerSpec } from '../core/container-spec.ts';
import type { ResourceRequirements } from '../core/service-spec.ts';

/** weft's own, of `POST /swarm/init` and `/weft/store/migrate`: where the cluster's state is to be. */
export interface StateRequest {
  readonly HighlyAvailable?: boolean;
  readonly Etcd?: {
    readonly Endpoints: readonly string[];
    readonly Prefix?: string;
    /** PEM, like the next two. */
    readonly Ca?: string;
    readonly Certificate?: string;
    readonly Key?: string;
    readonly User?: string;
    readonly Password?: string;
  };
}

/** `POST /swarm/init`. What is left out is the agent's own configuration. */
export interface SwarmInitRequest {
  readonly ListenAddr?: string;
  readonly AdvertiseAddr?: string;
  readonly DataPathPort?: number;
  readonly DefaultAddrPool?: readonly string[];
  readonly SubnetSize?: number;
  readonly ForceNewCluster?: boolean;
  readonly Spec?: SwarmSpec;
  readonly State?: StateRequest;
  /** weft's own: a backup, and what opens it. */
  readonly Restore?: { readonly Path: string; readonly Secret?: string };
  /** weft's own. */
  readonly Gossip?: {
    readonly Encryption?: boolean;
    readonly Profile?: string;
    readonly Compression?: boolean;
    readonly Label?: string;
    /** Base64. */
    readonly Key?: string;
    /** Nanoseconds; 0 is never. */
    readonly KeyRotation?: number;
  };
}

/** `POST /swarm/join`. What is left out is the agent's own configuration. */
export interface SwarmJoinRequest {
  readonly JoinToken: string;
  readonly RemoteAddrs: readonly string[];
  readonly ListenAddr?: string;
  readonly AdvertiseAddr?: string;
  readonly Availability?: string;
}

/** What the command line changes of a cluster; the rest of it is given back as it came. */
export interface SwarmSpec {
  readonly Labels?: Readonly<Record<string, string>>;
  readonly CAConfig?: {
    /** Nanoseconds. */
    readonly NodeCertExpiry?: number;
    readonly SigningCACert?: string;
    readonly SigningCAKey?: string;
    readonly ForceRotate?: number;
  };
  readonly EncryptionConfig?: { readonly AutoLockManagers?: boolean };
}

/** Who signs certificates, and whom a node trusts. */
export interface TlsInfo {
  /** PEM. */
  readonly TrustRoot?: string;
  /** SubjectPublicKeyInfo in base64. */
  readonly CertIssuerPublicKey?: string;
}

export interface Swarm {
  readonly ID?: string;
  readonly Version?: { readonly Index?: number };
  readonly Spec?: SwarmSpec;
  readonly TLSInfo?: TlsInfo;
  readonly RootRotationInProgress?: boolean;
  readonly JoinTokens?: { readonly Worker?: string; readonly Manager?: string };
}

export interface SystemInfo {
  readonly Swarm?: {
    readonly NodeID?: string;
    readonly NodeAddr?: string;
    readonly LocalNodeState?: string;
    readonly Warnings?: readonly string[];
    readonly RemoteManagers?:
      | readonly { readonly NodeID?: string; readonly Addr?: string }[]
      | null;
  };
}

export interface SystemVersion {
  readonly Version?: string;
  readonly ApiVersion?: string;
  readonly Os?: string;
  readonly Arch?: string;
  readonly KernelVersion?: string;
}

/** Every stored object: `Index` must be given back to change it. */
export interface Versioned {
  readonly ID?: string;
  readonly Version?: { readonly Index?: number };
  /** RFC 3339. */
  readonly CreatedAt?: string;
}

export interface NodeSpec {
  readonly Labels?: Readonly<Record<string, string>>;
  readonly Role?: string;
  readonly Availability?: string;
}

export interface Node extends Versioned {
  readonly Spec?: NodeSpec;
  readonly Description?: {
    readonly Hostname?: string;
    readonly Engine?: { readonly EngineVersion?: string };
    readonly TLSInfo?: TlsInfo;
  };
  readonly Status?: {
    readonly State?: string;
    readonly Addr?: string;
    /** The node has no interface with `Addr`. */
    readonly AddrMissing?: boolean;
  };
  readonly ManagerStatus?: {
    readonly Leader?: boolean;
    readonly Reachability?: string;
    readonly State?: string;
  } | null;
}

export interface IpamConfig {
  readonly Subnet?: string;
  readonly IPRange?: string;
  readonly Gateway?: string;
  readonly AuxiliaryAddresses?: Readonly<Record<string, string>>;
}

/** `POST /networks/create`. */
export interface NetworkCreateRequest {
  readonly Name: string;
  readonly Driver: string;
  readonly EnableIPv6: boolean;
  readonly Internal: boolean;
  readonly Attachable: boolean;
  readonly Ingress: boolean;
  readonly IPAM: { readonly Driver: string; readonly Config: readonly IpamConfig[] };
  readonly Options: Readonly<Record<string, string>>;
  readonly Labels: Readonly<Record<string, string>>;
}

export interface Network {
  readonly Id?: string;
  readonly Name?: string;
  readonly Created?: string;
  readonly Driver?: string;
  readonly Scope?: string;
  readonly EnableIPv6?: boolean;
  readonly Internal?: boolean;
  readonly Attachable?: boolean;
  readonly IPAM?: { readonly Config?: readonly IpamConfig[] | null } | null;
  readonly Options?: Readonly<Record<string, string>> | null;
  readonly Labels?: Readonly<Record<string, string>> | null;
}

/** A secret or config; the data of a secret is never told. */
export interface Content extends Versioned {
  /** RFC 3339. */
  readonly UpdatedAt?: string;
  readonly Spec?: {
    readonly Name?: string;
    readonly Labels?: Readonly<Record<string, string>> | null;
    /** Base64. */
    readonly Data?: string;
    readonly Driver?: { readonly Name?: string } | null;
  };
}

/** `POST /secrets/create`, `POST /configs/create`. */
export interface ContentSpec {
  readonly Name: string;
  readonly Labels: Readonly<Record<string, string>>;
  /** Base64. */
  readonly Data: string;
}

export interface PortConfig {
  readonly Protocol?: string;
  readonly TargetPort?: number;
  /** 0: the cluster picks one. */
  readonly PublishedPort?: number;
  readonly PublishMode?: string;
}

/** Like the manager's, but for references that an answer may leave out. */
export interface ContainerSpec
  extends Omit<WholeContainerSpec, 'Secrets' | 'Configs' | 'Isolation'> {
  readonly Secrets?: readonly {
    readonly SecretID?: string;
    readonly SecretName?: string;
    readonly File?: FileReference;
  }[];
  readonly Configs?: readonly {
    readonly ConfigID?: string;
    readonly ConfigName?: string;
    readonly File?: FileReference;
  }[];
}

/** Where a secret or config appears. */
export interface FileReference {
  readonly Name?: string;
  readonly UID?: string;
  readonly GID?: string;
  readonly Mode?: number;
}

/** Durations in nanoseconds. */
export interface UpdateConfig {
  readonly Parallelism?: number;
  readonly Delay?: number;
  readonly FailureAction?: string;
  readonly Monitor?: number;
  readonly MaxFailureRatio?: number;
  readonly Order?: string;
}

export interface RestartPolicy {
  readonly Condition?: string;
  /** Nanoseconds. */
  readonly Delay?: number;
  readonly MaxAttempts?: number;
  /** Nanoseconds. */
  readonly Window?: number;
}

export interface TaskSpec {
  readonly ContainerSpec?: ContainerSpec;
  readonly RestartPolicy?: RestartPolicy;
  readonly Placement?: {
    readonly Constraints?: readonly string[];
    readonly Preferences?: readonly { readonly Spread?: { readonly SpreadDescriptor?: string } }[];
    readonly MaxReplicas?: number;
  };
  readonly Resources?: ResourceRequirements;
  readonly Networks?: readonly {
    readonly Target?: string;
    readonly Aliases?: readonly string[];
    readonly DriverOpts?: Readonly<Record<string, string>>;
  }[];
  readonly LogDriver?: {
    readonly Name?: string;
    readonly Options?: Readonly<Record<string, string>>;
  };
  readonly ForceUpdate?: number;
}

export interface ServiceSpec {
  readonly Name?: string;
  readonly Labels?: Readonly<Record<string, string>>;
  readonly TaskTemplate?: TaskSpec;
  readonly Mode?: {
    readonly Replicated?: { readonly Replicas?: number };
    readonly Global?: Readonly<Record<string, never>>;
    readonly ReplicatedJob?: {
      readonly MaxConcurrent?: number;
      readonly TotalCompletions?: number;
    };
    readonly GlobalJob?: Readonly<Record<string, never>>;
  };
  readonly UpdateConfig?: UpdateConfig;
  readonly RollbackConfig?: UpdateConfig;
  readonly EndpointSpec?: { readonly Mode?: string; readonly Ports?: readonly PortConfig[] };
}

export interface ServiceStatus {
  readonly RunningTasks?: number;
  readonly DesiredTasks?: number;
  /** Of a job. */
  readonly CompletedTasks?: number;
}

export interface Service extends Versioned {
  readonly Spec?: ServiceSpec;
  readonly Endpoint?: { readonly Ports?: readonly PortConfig[] };
  /** Only in lists that asked for it. */
  readonly ServiceStatus?: ServiceStatus;
  readonly UpdateStatus?: { readonly State?: string; readonly Message?: string };
  /** Of a job: `Index` counts its runs. */
  readonly JobStatus?: { readonly JobIteration?: { readonly Index?: number } };
}

export interface Task extends Versioned {
  readonly Spec?: TaskSpec;
  readonly ServiceID?: string;
  readonly Slot?: number;
  readonly NodeID?: string;
  readonly DesiredState?: string;
  readonly JobIteration?: { readonly Index?: number };
  readonly Status?: {
    /** RFC 3339. */
    readonly Timestamp?: string;
    readonly State?: string;
    readonly Message?: string;
    readonly Err?: string;
    readonly PortStatus?: { readonly Ports?: readonly PortConfig[] };
  };
}

/** `GET /weft/status`: what one agent knows about itself, cluster or not. */
export interface AgentStatus {
  readonly version?: string;
  /** Faults of the state directory, with the command or event that ends them. */
  readonly problems?: readonly string[];
  /** Last recovery of the cluster, and this host's losses by it. */
  readonly recovery?: {
    readonly description?: string;
    readonly tasks?: readonly string[];
    readonly changes?: readonly string[];
    readonly backup?: string;
    readonly advice?: string;
  };
  readonly node?: {
    readonly id?: string;
    readonly hostname?: string;
    readonly role?: string;
    readonly advertiseAddress?: string;
    /** No interface of this host has the address. */
    readonly isAddressMissing?: boolean;
  };
  /** What the node proves itself with. */
  readonly certificate?: {
    readonly role?: string;
    /** RFC 3339. */
    readonly notAfter?: string;
    /** SHA-256 of its public key. */
    readonly issuer?: string;
  };
  /** Absent on workers. */
  readonly manager?: ManagerCondition;
  /** Absent while the node is in no cluster. */
  readonly cluster?: {
    readonly id?: string;
    readonly managers?: readonly string[];
    readonly connected?: boolean;
    /** Reason why the node has no session. */
    readonly reason?: string;
  } | null;
  readonly dataPlane?: {
    /** Threads that handle packets. */
    readonly threads?: number;
    readonly ports?: number;
    readonly vteps?: number;
    readonly networks?: number;
    readonly endpoints?: number;
    readonly services?: number;
    /** Entries of the flow table by protocol. */
    readonly flows?: Readonly<Record<string, number>>;
    readonly mtuBytes?: number;
    /** What seals and opens the datagrams of encrypted networks. */
    readonly aead?: string;
    /** Offloads of the kernel. */
    readonly offloads?: readonly {
      readonly offload?: string;
      readonly device?: string;
      readonly enabled?: boolean;
      /** Absent if it is enabled. */
      readonly reason?: string;
    }[];
    /** Counters by name. */
    readonly packets?: Readonly<Record<string, number>>;
    /** Counters by reason. */
    readonly drops?: Readonly<Record<string, number>>;
  };
  /** Paths to the other nodes' VTEPs. */
  readonly paths?: readonly {
    readonly node?: string;
    readonly address?: string;
    readonly state?: string;
    /** The largest outer packet that is sent there. */
    readonly mtuBytes?: number;
    /** Smoothed and lowest round-trip time; absent while no probe was answered. */
    readonly rttMs?: number;
    readonly rttMinMs?: number;
    /** Share of the last probes that were lost. */
    readonly lossRatio?: number;
  }[];
  /** Encrypted channels to the other nodes. */
  readonly sessions?: readonly {
    readonly node?: string;
    readonly address?: string;
    readonly state?: string;
    /** Of the session that data is sent by. */
    readonly ageSeconds?: number;
  }[];
  readonly gossip?: {
    readonly members?: readonly {
      readonly name?: string;
      readonly address?: string;
      readonly state?: string;
    }[];
  };
  readonly peers?: readonly {
    readonly id?: string;
    readonly name?: string;
    readonly address?: string;
    readonly datagrams?: Directions;
    readonly bytes?: Directions;
    readonly drops?: Directions;
  }[];
  readonly tasks?: readonly {
    readonly id?: string;
    readonly name?: string;
    readonly state?: string;
    readonly pid?: number;
    readonly error?: string;
    readonly closedPorts?: readonly string[];
  }[];
  /** Containers whose labels name a service. */
  readonly labelled?: readonly {
    readonly id?: string;
    readonly name?: string;
    readonly service?: string;
    readonly network?: string;
    readonly address?: string;
    readonly state?: string;
    readonly problems?: readonly string[];
  }[];
  readonly portConflicts?: readonly {
    readonly protocol?: string;
    readonly port?: number;
    readonly holder?: string;
  }[];
  /** Repairs of the host's network state that fail. */
  readonly failedRepairs?: readonly {
    readonly part?: string;
    readonly error?: string;
    readonly attempts?: number;
  }[];
  readonly networkConflicts?: readonly {
    readonly network?: string;
    readonly subnet?: string;
    readonly holder?: string;
    readonly hasNames?: boolean;
  }[];
  readonly names?: readonly NamesAddress[];
}

/** How a host's manager stands. */
export interface ManagerCondition {
  /** `leading`, `following`, `starting`, `waiting` or `locked`. */
  readonly state?: string;
  /** What it waits for. */
  readonly reason?: string;
}

/** `GET /weft/store`. */
export interface StoreStatus {
  /** `file`, `members` or `etcd`. */
  readonly kind?: string;
  /** Of etcd that others run. */
  readonly endpoints?: readonly string[];
  readonly prefix?: string;
  readonly manager?: ManagerCondition;
  readonly managers?: readonly {
    readonly id?: string;
    readonly hostname?: string;
    readonly address?: string;
    readonly isLeader?: boolean;
    /** `reachable`, `unreachable` or `unknown`. */
    readonly reachability?: string;
    readonly state?: string;
  }[];
}

/** An address where names are asked for: of a network, or of the host. */
export interface NamesAddress {
  readonly address?: string;
  readonly network?: string;
  readonly failure?: string;
}

/** `GET /weft/names`. */
export interface NamesReport {
  readonly addresses?: readonly NamesAddress[];
  readonly host?: {
    readonly nameservers?: readonly string[];
    /** `systemd-resolved`, `NetworkManager`, `dnsmasq`, `docker`. */
    readonly has?: readonly string[];
  };
}

/** An answer of `GET /weft/names/lookup`. */
export interface NameAnswer {
  readonly server?: string;
  readonly from?: string;
  readonly name?: string;
  readonly type?: string;
  readonly result?: string;
  readonly isOwn?: boolean;
  readonly records?: readonly {
    readonly name?: string;
    readonly type?: string;
    readonly ttlSeconds?: number;
    readonly data?: string;
    readonly network?: string;
    readonly of?: string;
  }[];
}

/** What came from another node, and what went to it. */
export interface Directions {
  readonly in?: number;
  readonly out?: number;
}

/** A flow of `GET /weft/flows`. */
export interface Flow {
  readonly way?: string;
  readonly protocol?: string;
  readonly client?: string;
  readonly vip?: string;
  readonly service?: string;
  readonly backend?: string;
  readonly taskId?: string;
  readonly task?: string;
  readonly via?: string;
  readonly network?: string;
  readonly state?: string;
  readonly gone?: boolean;
  readonly ageMs?: number;
  readonly idleMs?: number;
}

/** Some flows, and the cursor of the next request if there may be more. */
export interface FlowPage {
  readonly flows?: readonly Flow[];
  readonly next?: number;
}

/** An endpoint of `GET /weft/endpoints`. */
export interface Endpoint {
  readonly network?: string;
  readonly address?: string;
  readonly address6?: string;
  readonly node?: string;
  readonly service?: string;
  readonly task?: string;
  readonly taskId?: string;
  readonly state?: string;
  /** Published TCP ports without a listener: numbers, and ranges such as `21100-21110`. */
  readonly closedPorts?: readonly string[];
}

/** A line of `GET /weft/endpoints/digest`; the last one has no network, and is about all. */
export interface EndpointDigest {
  readonly network?: string;
  readonly endpoints?: number;
  readonly digest?: string;
}

/** A member of `GET /weft/gossip/members`. */
export interface GossipMember {
  readonly name?: string;
  readonly id?: string;
  readonly address?: string;
  readonly state?: string;
  readonly incarnation?: number;
  readonly protocol?: number;
  readonly tags?: Readonly<Record<string, string>>;
}

/** A node that a change of keys is about. */
export interface KeyNode {
  readonly id?: string;
  readonly name?: string;
}

/** `GET /weft/gossip/keys`. */
export interface GossipKeys {
  /** `off`, `accept`, `seal` or `strict`. */
  readonly mode?: string;
  readonly changing?: boolean;
  /** Nodes that are not down. */
  readonly nodes?: number;
  /** Those of them that have not confirmed the keys as they are now. */
  readonly waiting?: readonly KeyNode[];
  readonly down?: readonly KeyNode[];
  readonly keys?: readonly {
    readonly id?: string;
    readonly state?: string;
    /** RFC 3339. */
    readonly createdAt?: string;
    readonly nodes?: number;
    readonly confirmed?: number;
    readonly key?: string;
  }[];
}
