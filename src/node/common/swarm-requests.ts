import { z } from 'zod';
import { GOSSIP_PROFILES, type GossipProfile } from '../../manager/protocol/gossip-protocol.ts';
import { closedObject } from '../../manager/spec/closed-object.ts';
import { type ClusterSpecRequest, clusterSpecSchema } from '../../manager/spec/cluster-spec.ts';
import { flagSchema } from '../../manager/spec/common-spec.ts';

/** Body of `POST /swarm/init` (Docker Engine API). Empty texts, 0 and false stand for the default. */
export interface InitRequest {
  /** `HOST[:PORT]`, where HOST is an address or an interface, here and below. */
  readonly ListenAddr?: string | undefined;
  readonly AdvertiseAddr?: string | undefined;
  readonly DataPathAddr?: string | undefined;
  readonly DataPathPort?: number | undefined;
  readonly DefaultAddrPool?: readonly string[] | undefined;
  readonly SubnetSize?: number | undefined;
  readonly ForceNewCluster?: boolean | undefined;
  readonly AutoLockManagers?: boolean | undefined;
  readonly Availability?: Availability | undefined;
  readonly Spec?: ClusterSpecRequest | undefined;
  /** weft's own, like the next. */
  readonly Gossip?: InitGossip | undefined;
  readonly State?: InitState | undefined;
  /** A backup to go on from: a file of this host. */
  readonly Restore?: { readonly Path: string; readonly Secret?: string | undefined } | undefined;
}

/** Where the cluster's state is to be; by default in a file of this manager, which is the only one then. */
export interface InitState {
  /** In etcd that weft runs on all managers. */
  readonly HighlyAvailable?: boolean | undefined;
  /** In etcd that others run. */
  readonly Etcd?:
    | {
        /** `https://HOST:PORT` or `http://HOST:PORT`. */
        readonly Endpoints: readonly string[];
        /** What the cluster's keys begin with. */
        readonly Prefix?: string | undefined;
        /** PEM, like the next two. */
        readonly Ca?: string | undefined;
        readonly Certificate?: string | undefined;
        readonly Key?: string | undefined;
        readonly User?: string | undefined;
        readonly Password?: string | undefined;
      }
    | undefined;
}

/** How a new cluster is to gossip; what is left out has a default. */
export interface InitGossip {
  readonly Encryption?: boolean | undefined;
  readonly Profile?: GossipProfile | undefined;
  readonly Compression?: boolean | undefined;
  /** 1 to 255 bytes of UTF-8. */
  readonly Label?: string | undefined;
  /** The first key: 16, 24 or 32 bytes in base64. */
  readonly Key?: string | undefined;
  /** Nanoseconds; 0 is never. */
  readonly KeyRotation?: number | undefined;
}

/** Body of `POST /swarm/join`. */
export interface JoinClusterRequest {
  readonly ListenAddr?: string | undefined;
  readonly AdvertiseAddr?: string | undefined;
  readonly DataPathAddr?: string | undefined;
  readonly RemoteAddrs: readonly string[];
  readonly JoinToken: string;
  readonly Availability?: Availability | undefined;
}

/** What a new node is there for; empty: `active`. */
type Availability = 'active' | 'pause' | 'drain' | '';

/** The ports that may carry VXLAN, and the longest prefix of a subnet (moby `daemon/cluster/listen_addr.go`). */
const DATA_PATH_PORT_MIN = 1_024;
const DATA_PATH_PORT_MAX = 49_151;
const SUBNET_SIZE_MAX = 29;
/** Managers that are asked one after the other. */
const REMOTE_ADDRS_MAX = 64;

const text = z.string('expected a string').optional();
const availability = z
  .enum(['active', 'pause', 'drain', ''], 'expected "active", "pause" or "drain"')
  .optional();

const absolutePath = z.string().regex(/^\//, 'expected an absolute path');

/** Reads an {@link InitState}. */
export const stateSchema: z.ZodType<InitState> = closedObject({
  HighlyAvailable: flagSchema.optional(),
  Etcd: closedObject({
    Endpoints: z
      .array(z.string().regex(/^https?:\/\/[^/]+$/, 'expected http(s)://HOST:PORT'))
      .min(1, 'expected at least one endpoint'),
    Prefix: text,
    Ca: text,
    Certificate: text,
    Key: text,
    User: text,
    Password: text,
  }).optional(),
});

/** Body of `POST /weft/store/backup`. */
export interface BackupRequest {
  /** A file of this host that is to be made. */
  readonly Path: string;
  /** What opens it; by default what managers are locked by, if they are. */
  readonly Secret?: string | undefined;
}

/** Reads a {@link BackupRequest}. */
export const backupSchema: z.ZodType<BackupRequest> = closedObject({
  Path: absolutePath,
  Secret: text,
});

/** Reads the body of `POST /swarm/unlock`. */
export const unlockSchema: z.ZodType<{ readonly UnlockKey: string }> = z.strictObject(
  { UnlockKey: z.string('expected an unlock key') },
  'expected a JSON object',
);

/** Reads an {@link InitRequest}. */
export const initSchema: z.ZodType<InitRequest> = z.strictObject(
  {
    ListenAddr: text,
    AdvertiseAddr: text,
    DataPathAddr: text,
    DataPathPort: z
      .int('expected a port number')
      .refine(
        (port) => port === 0 || (port >= DATA_PATH_PORT_MIN && port <= DATA_PATH_PORT_MAX),
        'Datapath port number is not in valid range (1024-49151)',
      )
      .optional(),
    DefaultAddrPool: z.array(z.string('expected a subnet')).optional(),
    SubnetSize: z
      .int('expected a prefix length')
      .min(0, 'subnet size is out of range (0-29)')
      .max(SUBNET_SIZE_MAX, 'subnet size is out of range (0-29)')
      .optional(),
    ForceNewCluster: flagSchema.optional(),
    AutoLockManagers: flagSchema.optional(),
    Availability: availability,
    Spec: clusterSpecSchema.optional(),
    Gossip: closedObject({
      Encryption: flagSchema.optional(),
      Profile: z.enum(GOSSIP_PROFILES).optional(),
      Compression: flagSchema.optional(),
      Label: text,
      Key: text,
      KeyRotation: z.number().int().min(0).optional(),
    }).optional(),
    State: stateSchema.optional(),
    Restore: closedObject({ Path: absolutePath, Secret: text }).optional(),
  },
  'expected a JSON object',
);

/** Reads a {@link JoinClusterRequest}. */
export const joinSchema: z.ZodType<JoinClusterRequest> = z.strictObject(
  {
    ListenAddr: text,
    AdvertiseAddr: text,
    DataPathAddr: text,
    RemoteAddrs: z
      .array(z.string('expected HOST:PORT'), 'expected the addresses of managers')
      .min(1, 'at least 1 RemoteAddr is required to join')
      .max(REMOTE_ADDRS_MAX, `expected ${REMOTE_ADDRS_MAX} addresses at most`),
    JoinToken: z.string('expected a join token').min(1, 'expected a join token'),
    Availability: availability,
  },
  'expected a JSON object',
);
