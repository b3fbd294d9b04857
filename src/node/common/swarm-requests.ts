import { z } from 'zod';
import { type ClusterSpecRequest, clusterSpecSchema } from '../../manager/spec/cluster-spec.ts';
import { flagSchema } from '../../protocol/common-spec.ts';
import { GOSSIP_PROFILES, type GossipProfile } from '../../protocol/gossip-protocol.ts';
import { closedObject } from '../../protocol/http/closed-object.ts';

/** Body of Docker's `POST /swarm/init`. An empty string, 0 or false selects the default. */
export interface InitRequest {
  /** `HOST[:PORT]`, like the other addresses. HOST is an IP address or an interface. */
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
  /** `Gossip`, `State` and `Restore` are weft's extensions to the Docker API. */
  readonly Gossip?: InitGossip | undefined;
  readonly State?: InitState | undefined;
  /** Backup file on this host from which to restore the cluster. */
  readonly Restore?: { readonly Path: string; readonly Secret?: string | undefined } | undefined;
}

/** Choice of the cluster store. The default is a SQLite file, which allows only one manager. */
export interface InitState {
  /** True to use managed etcd, which weft runs on all managers. */
  readonly HighlyAvailable?: boolean | undefined;
  readonly Etcd?:
    | {
        /** Client URLs, each `https://HOST:PORT` or `http://HOST:PORT`. */
        readonly Endpoints: readonly string[];
        /** Prefix of the cluster's keys in etcd. */
        readonly Prefix?: string | undefined;
        /** CA certificate in PEM format. `Certificate` and `Key` are PEM too. */
        readonly Ca?: string | undefined;
        readonly Certificate?: string | undefined;
        readonly Key?: string | undefined;
        readonly User?: string | undefined;
        readonly Password?: string | undefined;
      }
    | undefined;
}

/** Gossip settings of a new cluster. Omitted fields use defaults. */
export interface InitGossip {
  readonly Encryption?: boolean | undefined;
  readonly Profile?: GossipProfile | undefined;
  readonly Compression?: boolean | undefined;
  /** Label that memberlist puts on each gossip packet: 1 to 255 bytes of UTF-8. */
  readonly Label?: string | undefined;
  /** Initial gossip encryption key: 16, 24 or 32 bytes in base64. */
  readonly Key?: string | undefined;
  /** Interval between rotations of the key, in nanoseconds. Zero disables rotation. */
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

/** Scheduling availability of a new node. An empty string means `active`. */
type Availability = 'active' | 'pause' | 'drain' | '';

/** Limits of the VXLAN port and the prefix length (moby `daemon/cluster/listen_addr.go`). */
const DATA_PATH_PORT_MIN = 1_024;
const DATA_PATH_PORT_MAX = 49_151;
const SUBNET_SIZE_MAX = 29;
/** Maximum number of manager addresses in a join request. The host tries them in order. */
const REMOTE_ADDRS_MAX = 64;

const text = z.string('expected a string').optional();
const availability = z
  .enum(['active', 'pause', 'drain', ''], 'expected "active", "pause" or "drain"')
  .optional();

const absolutePath = z.string().regex(/^\//, 'expected an absolute path');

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

export interface BackupRequest {
  /** Path of the backup file to create on this host. */
  readonly Path: string;
  /** Secret needed to restore the backup. Defaults to the unlock key if autolock is on. */
  readonly Secret?: string | undefined;
}

export const backupSchema: z.ZodType<BackupRequest> = closedObject({
  Path: absolutePath,
  Secret: text,
});

export const unlockSchema: z.ZodType<{ readonly UnlockKey: string }> = z.strictObject(
  { UnlockKey: z.string('expected an unlock key') },
  'expected a JSON object',
);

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

export const ETCD_PREFIX = 'weft/';
