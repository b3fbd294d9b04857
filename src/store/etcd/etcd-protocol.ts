// Message types of api/etcd.proto, in the form that @grpc/proto-loader uses.

/** 64-bit integer in decimal. Member and lease IDs need all bits; revisions fit in a `number`. */
export type Int64 = string;

export interface ResponseHeader {
  /** ID of the etcd member that responded. */
  readonly memberId: Int64;
  /** Revision of the whole key space when etcd applied the request. */
  readonly revision: Int64;
}

interface Answer {
  readonly header: ResponseHeader;
}

export interface KeyValue {
  readonly key: Buffer;
  readonly createRevision: Int64;
  readonly modRevision: Int64;
  readonly value: Buffer;
  /** ID of the etcd lease attached to the key, or `'0'` if the key has no lease. */
  readonly lease: Int64;
}

export interface RangeRequest {
  readonly key: Buffer;
  /** Exclusive end of the etcd key range. Absent when reading a single key. */
  readonly rangeEnd?: Buffer;
  readonly limit?: number;
  /** Revision at which etcd reads the keys. Defaults to the latest revision. */
  readonly revision?: number;
  readonly keysOnly?: boolean;
}

export interface RangeResponse extends Answer {
  readonly kvs: readonly KeyValue[];
  /** True if the requested key range has more keys than the request's `limit`. */
  readonly more: boolean;
}

export type RequestOp =
  | { readonly requestRange: RangeRequest }
  | {
      readonly requestPut: {
        readonly key: Buffer;
        readonly value: Buffer;
        readonly lease?: Int64;
      };
    }
  | { readonly requestDeleteRange: { readonly key: Buffer } };

/** Condition of an etcd transaction. A key that does not exist has revision 0. */
export interface Compare {
  readonly target: 'MOD';
  readonly key: Buffer;
  readonly modRevision: number;
}

export interface TxnRequest {
  readonly compare: readonly Compare[];
  readonly success: readonly RequestOp[];
  readonly failure: readonly RequestOp[];
}

export interface TxnResponse extends Answer {
  readonly succeeded: boolean;
  /** One response per operation of the executed branch (`success` or `failure`). */
  readonly responses: readonly { readonly responseRange?: RangeResponse }[];
}

export interface WatchEvent {
  readonly type: 'PUT' | 'DELETE';
  /** For a deletion, only `key` and `modRevision` (the revision of the deletion) are set. */
  readonly kv: KeyValue;
}

export type WatchRequest =
  | {
      readonly createRequest: {
        readonly key: Buffer;
        readonly rangeEnd?: Buffer;
        readonly startRevision: number;
      };
    }
  | { readonly progressRequest: Record<string, never> };

export interface WatchResponse extends Answer {
  /** True in the first response, which only confirms that the watch was created. */
  readonly created: boolean;
  readonly canceled: boolean;
  /** Revision up to which etcd has compacted, if the start revision is gone. Otherwise `'0'`. */
  readonly compactRevision: Int64;
  readonly cancelReason: string;
  readonly events: readonly WatchEvent[];
}

export interface EtcdMember {
  readonly ID: Int64;
  /** Name of the etcd member. Empty until the member has started. */
  readonly name: string;
  readonly peerURLs: readonly string[];
  /** Client URLs of the etcd member. Empty until the member has started. */
  readonly clientURLs: readonly string[];
  /** True if the etcd member replicates the Raft log but cannot vote yet. */
  readonly isLearner: boolean;
}

/** Alarm of etcd, which causes all members to refuse writes. */
export interface EtcdAlarm {
  readonly memberID: Int64;
  readonly alarm: 'NOSPACE' | 'CORRUPT';
}

/** Status that one etcd member reports about itself and the cluster. */
export interface EtcdStatus extends Answer {
  readonly version: string;
  /** Size of the etcd member's database on disk, in bytes. */
  readonly dbSize: Int64;
  /** ID of the Raft leader, or `'0'` if this etcd member knows no leader. */
  readonly leader: Int64;
  readonly raftIndex: Int64;
  readonly raftTerm: Int64;
  readonly raftAppliedIndex: Int64;
  /** Active alarms of all etcd members, such as `memberID:1 alarm:NOSPACE`. */
  readonly errors: readonly string[];
  readonly isLearner: boolean;
}

interface Method<Request, Response> {
  readonly request: Request;
  readonly response: Response;
}
type Nothing = Record<string, never>;
interface ById {
  readonly ID: Int64;
}

/** Unary gRPC methods of etcd, with their request and response types. */
export interface UnaryMethods {
  'KV/Range': Method<RangeRequest, RangeResponse>;
  'KV/Txn': Method<TxnRequest, TxnResponse>;
  'KV/Compact': Method<{ readonly revision: number; readonly physical: boolean }, Answer>;
  'Lease/LeaseGrant': Method<
    { readonly TTL: number },
    Answer & { readonly ID: Int64; readonly TTL: Int64 }
  >;
  'Lease/LeaseRevoke': Method<ById, Answer>;
  'Lease/LeaseTimeToLive': Method<
    ById,
    Answer & { readonly TTL: Int64; readonly grantedTTL: Int64 }
  >;
  'Cluster/MemberAdd': Method<
    { readonly peerURLs: readonly string[]; readonly isLearner: boolean },
    Answer & { readonly member: EtcdMember }
  >;
  'Cluster/MemberRemove': Method<ById, Answer>;
  'Cluster/MemberPromote': Method<ById, Answer>;
  'Cluster/MemberList': Method<Nothing, Answer & { readonly members: readonly EtcdMember[] }>;
  'Maintenance/Alarm': Method<
    {
      readonly action: 'GET' | 'ACTIVATE' | 'DEACTIVATE';
      /** ID of the etcd member that the alarm applies to. With GET, 0 selects all members. */
      readonly memberID: Int64;
      readonly alarm: 'NONE' | 'NOSPACE';
    },
    Answer & { readonly alarms: readonly EtcdAlarm[] }
  >;
  'Maintenance/Status': Method<Nothing, EtcdStatus>;
  'Maintenance/Defragment': Method<Nothing, Answer>;
  'Maintenance/MoveLeader': Method<{ readonly targetID: Int64 }, Answer>;
  'Auth/Authenticate': Method<
    { readonly name: string; readonly password: string },
    Answer & { readonly token: string }
  >;
}

/** Bidirectional streaming gRPC methods of etcd, with their request and response types. */
export interface StreamMethods {
  'Watch/Watch': Method<WatchRequest, WatchResponse>;
  /** Renewal of an etcd lease. The response's `TTL` is `'0'` if the lease no longer exists. */
  'Lease/LeaseKeepAlive': Method<ById, Answer & ById & { readonly TTL: Int64 }>;
}
