/**
 * Requests and responses that weft adds to the Docker Engine API. Each field of a response is
 * optional, because an agent of another version may omit the field.
 */

import type { SwarmInitRequest } from '../../core/docker-api.ts';
import type { EjectedBackend } from '../../core/ejection.ts';

/** Choice of the cluster store, in `POST /swarm/init` and `POST /weft/store/migrate`. */
export interface StateRequest {
  readonly HighlyAvailable?: boolean;
  readonly Etcd?: {
    readonly Endpoints: readonly string[];
    readonly Prefix?: string;
    /**
     * CA certificate that verifies the external etcd, in PEM format. The client's `Certificate` and
     * `Key` are PEM too.
     */
    readonly Ca?: string;
    readonly Certificate?: string;
    readonly Key?: string;
    readonly User?: string;
    readonly Password?: string;
  };
}

/** Body of `POST /swarm/init`, with the fields that weft adds. */
export interface InitRequest extends SwarmInitRequest {
  readonly State?: StateRequest;
  /**
   * Backup file of the cluster state to restore, and the passphrase or unlock key that decrypts it.
   */
  readonly Restore?: { readonly Path: string; readonly Secret?: string };
  readonly Gossip?: {
    readonly Encryption?: boolean;
    readonly Profile?: string;
    readonly Compression?: boolean;
    readonly Label?: string;
    /** Initial gossip encryption key, in base64. */
    readonly Key?: string;
    /** Interval between rotations of the gossip key, in nanoseconds. 0 disables rotation. */
    readonly KeyRotation?: number;
  };
}

/**
 * Response of `GET /weft/status`: the status of the agent, which is available even outside a
 * cluster.
 */
export interface AgentStatus {
  readonly version?: string;
  /**
   * Messages about problems with the agent's state directory. Each message names the command or
   * event that resolves the problem.
   */
  readonly problems?: readonly string[];
  /**
   * Last recovery of the cluster (`--force-new-cluster` or `--restore`), with the tasks and changes
   * that this host lost.
   */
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
    /** True if no interface of this host has the advertise address. */
    readonly isAddressMissing?: boolean;
  };
  /** TLS certificate of the node. */
  readonly certificate?: {
    readonly role?: string;
    /** Expiry time of the node certificate, in RFC 3339 format. */
    readonly notAfter?: string;
    /** SHA-256 hash of the public key of the CA that issued the node certificate. */
    readonly issuer?: string;
  };
  /** Status of the manager that runs on this node. Absent on workers. */
  readonly manager?: ManagerCondition;
  /** Cluster membership. Absent while the node is in no cluster. */
  readonly cluster?: {
    readonly id?: string;
    readonly managers?: readonly string[];
    readonly connected?: boolean;
    /** Reason why the node is not connected to the leader. */
    readonly reason?: string;
  } | null;
  readonly dataPlane?: {
    /** Number of data plane threads that forward packets. */
    readonly threads?: number;
    readonly ports?: number;
    readonly vteps?: number;
    readonly networks?: number;
    readonly endpoints?: number;
    readonly services?: number;
    /** Number of flow table entries by protocol. */
    readonly flows?: Readonly<Record<string, number>>;
    readonly mtuBytes?: number;
    /** AEAD implementation that encrypts and decrypts the datagrams of encrypted networks. */
    readonly aead?: string;
    /** Kernel offloads, both enabled and disabled. */
    readonly offloads?: readonly {
      readonly offload?: string;
      readonly device?: string;
      readonly enabled?: boolean;
      /** Reason why this kernel network offload is disabled. Absent if the offload is enabled. */
      readonly reason?: string;
    }[];
    readonly fastPath?: FastPathStatus;
    /** Packet counters by name. */
    readonly packets?: Readonly<Record<string, number>>;
    /** Number of dropped packets by reason. */
    readonly drops?: Readonly<Record<string, number>>;
  };
  /** Status of the underlay path to each other node's VTEP. */
  readonly paths?: readonly {
    readonly node?: string;
    readonly address?: string;
    readonly state?: string;
    /** Size of the largest outer (encapsulated) packet that this node sends to the peer's VTEP. */
    readonly mtuBytes?: number;
    /**
     * Smoothed round-trip time to the peer's VTEP; `rttMinMs` is the lowest measured time. Both are
     * absent until a path probe succeeds.
     */
    readonly rttMs?: number;
    readonly rttMinMs?: number;
    /** Fraction of the recent probes to the peer's VTEP that were lost. */
    readonly lossRatio?: number;
    /** State of the peer's fast path port. `blockedAt` is the likely place of the loss. */
    readonly fastPath?: {
      readonly state?: string;
      readonly port?: number;
      readonly blockedAt?: string;
    };
  }[];
  /** Status of the Noise channel that encrypts overlay traffic to each other node. */
  readonly sessions?: readonly {
    readonly node?: string;
    readonly address?: string;
    readonly state?: string;
    /** Age of the Noise session whose key encrypts the data sent to the peer. */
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
  /** Discovered containers: containers that join a service through their `weft.*` labels. */
  readonly labelled?: readonly {
    readonly id?: string;
    readonly name?: string;
    readonly service?: string;
    readonly network?: string;
    readonly address?: string;
    readonly state?: string;
    readonly problems?: readonly string[];
  }[];
  /** Nodes that send no heartbeats. Only a manager lists them. */
  readonly absentNodes?: readonly {
    readonly hostname?: string;
    readonly state?: string;
    readonly reason?: string;
  }[];
  readonly portConflicts?: readonly {
    readonly protocol?: string;
    readonly port?: number;
    readonly holder?: string;
  }[];
  /** Parts of the host's network configuration that the agent has tried and failed to repair. */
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
    readonly takenAddress?: string;
  }[];
  readonly names?: readonly NamesAddress[];
  /** Address of the dashboard, and the reason why the agent does not listen there. */
  readonly dashboard?: { readonly address?: string; readonly problem?: string };
}

/** Response of `POST /weft/dashboard`. */
export interface DashboardAccess {
  readonly host?: string;
  readonly port?: number;
  readonly token?: string;
  /** Address or name under which other hosts reach the agent's host. */
  readonly reachableAt?: string;
}

/** Status of the manager that runs on a host. */
export interface ManagerCondition {
  /** State of the manager: `leading`, `following`, `starting`, `waiting` or `locked`. */
  readonly state?: string;
  /** Reason why the manager is in the `waiting` state. */
  readonly reason?: string;
}

/** Response of `GET /weft/store`. */
export interface StoreStatus {
  /** Kind of cluster store: `file` (SQLite), `members` (managed etcd) or `etcd` (external etcd). */
  readonly kind?: string;
  /** Client URLs of the external etcd. */
  readonly endpoints?: readonly string[];
  readonly prefix?: string;
  readonly manager?: ManagerCondition;
  readonly managers?: readonly {
    readonly id?: string;
    readonly hostname?: string;
    readonly address?: string;
    readonly isLeader?: boolean;
    /** Reachability of the manager: `reachable`, `unreachable` or `unknown`. */
    readonly reachability?: string;
    readonly state?: string;
  }[];
}

/** Listen address of the agent's DNS server, for one network or for the host. */
export interface NamesAddress {
  readonly address?: string;
  readonly network?: string;
  readonly failure?: string;
}

/**
 * Response of `GET /weft/names`: the listen addresses of the agent's DNS server, and the host's DNS
 * setup.
 */
export interface NamesReport {
  readonly addresses?: readonly NamesAddress[];
  readonly host?: {
    readonly nameservers?: readonly string[];
    /**
     * DNS-related software on the host: `systemd-resolved`, `NetworkManager`, `dnsmasq` or
     * `docker`.
     */
    readonly has?: readonly string[];
  };
}

/** One DNS response in the result of `GET /weft/names/lookup`. */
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

/** Pair of counters for the traffic from a peer (`in`) and to that peer (`out`). */
export interface Directions {
  readonly in?: number;
  readonly out?: number;
}

/** Load-balanced connection in the response of `GET /weft/flows`. */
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
  readonly ejected?: boolean;
  readonly ageMs?: number;
  readonly idleMs?: number;
  /** Traffic of the directions that are on the fast path. Absent if neither direction is. */
  readonly fastPath?: { readonly toBackend?: FlowTraffic; readonly toClient?: FlowTraffic };
}

/** Packets and bytes that the fast path has forwarded in one direction of a flow. */
export interface FlowTraffic {
  readonly packets?: number;
  readonly bytes?: number;
}

/** State of a node's fast path, in the response of `GET /weft/status`. */
export interface FastPathStatus {
  readonly isActive?: boolean;
  /** Reason why the fast path is not active. */
  readonly reason?: string;
  /** UDP port on which the fast path receives from other nodes. */
  readonly port?: number;
  /** Reason why an active fast path has no port. */
  readonly portReason?: string;
  readonly entries?: number;
  readonly capacity?: number;
  /** Number of local endpoints that get the fast path only when they are replaced. */
  readonly tapEndpoints?: number;
}

/**
 * One page of the flow table listing. `next` is the cursor of the next page, if more flows may
 * follow.
 */
export interface FlowPage {
  readonly flows?: readonly Flow[];
  readonly ejected?: readonly EjectedBackend[];
  readonly next?: number;
}

/** Network attachment of a task or container, in the response of `GET /weft/endpoints`. */
export interface Endpoint {
  readonly network?: string;
  readonly address?: string;
  readonly address6?: string;
  readonly node?: string;
  readonly service?: string;
  readonly task?: string;
  readonly taskId?: string;
  readonly state?: string;
  /**
   * Published TCP ports on which the task does not listen, as numbers or as ranges such as
   * `21100-21110`.
   */
  readonly closedPorts?: readonly string[];
}

/**
 * Hash of one network's endpoints (`GET /weft/endpoints/digest`). The last hash in the response
 * names no network and covers all networks.
 */
export interface EndpointDigest {
  readonly network?: string;
  readonly endpoints?: number;
  readonly digest?: string;
}

/** Gossip member in the response of `GET /weft/gossip/members`. */
export interface GossipMember {
  readonly name?: string;
  readonly id?: string;
  readonly address?: string;
  readonly state?: string;
  readonly incarnation?: number;
  readonly protocol?: number;
  readonly tags?: Readonly<Record<string, string>>;
}

/** Node that takes part in a change of the gossip keys. */
export interface KeyNode {
  readonly id?: string;
  readonly name?: string;
}

/** Response of `GET /weft/gossip/keys`. */
export interface GossipKeys {
  /**
   * Gossip encryption mode. The modes `off` and `accept` send plaintext; the modes `seal` and
   * `strict` encrypt.
   */
  readonly mode?: string;
  readonly changing?: boolean;
  /**
   * Number of cluster nodes that are not down and are therefore expected to confirm the gossip
   * keys.
   */
  readonly nodes?: number;
  /** Nodes that are not down and have not confirmed the current gossip keys. */
  readonly waiting?: readonly KeyNode[];
  readonly down?: readonly KeyNode[];
  readonly keys?: readonly {
    readonly id?: string;
    readonly state?: string;
    /** Creation time of the gossip key, in RFC 3339 format. */
    readonly createdAt?: string;
    readonly nodes?: number;
    readonly confirmed?: number;
    readonly key?: string;
  }[];
}

/** Time span and filters of `GET /weft/recorder/packets`. */
export interface RecordedQuery {
  readonly sinceMs: number;
  readonly network: string | undefined;
  readonly service: string | undefined;
  readonly task: string | undefined;
  readonly node: string | undefined;
}

/** Response of `GET /weft/recorder/failed`. */
export interface FailedTaskList {
  readonly tasks?: readonly {
    readonly taskId?: string;
    readonly task?: string;
    readonly node?: string;
    readonly failedAtMs?: number;
    readonly packets?: number;
  }[];
  readonly missing?: readonly { readonly name?: string; readonly reason?: string }[];
}
