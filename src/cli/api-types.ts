/**
 * Requests and responses that weft adds to the Docker Engine API. Each field of a response is
 * optional, because an agent of another version may omit the field.
 */

import type { SwarmInitRequest } from '../core/docker-api.ts';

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

/** Body of `POST /swarm/init`, with the fields that weft adds. */
export interface InitRequest extends SwarmInitRequest {
  readonly State?: StateRequest;
  /** Backup to restore, and the secret that decrypts it. */
  readonly Restore?: { readonly Path: string; readonly Secret?: string };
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
