import type { Clock, Random } from '../../core/capabilities.ts';
import type { Store } from '../../core/store.ts';
import {
  checkAddressPools,
  DEFAULT_ADDRESS_POOLS,
  DEFAULT_POOL_START,
  type HostRoute,
} from '../../ipam/address-space.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import { GLOBAL_ID_BYTES, uniqueLocalPrefix } from '../../ipam/unique-local.ts';
import type { GossipSettings } from '../../protocol/gossip-protocol.ts';
import { invalid, malformed, preconditionFailed } from '../../protocol/http/manager-error.ts';
import { encryptsEveryNetwork } from '../../protocol/options/encryption-mode.ts';
import type { CertificateMaker } from '../../protocol/pki/authority.ts';
import { LEGACY_GOSSIP_SETTINGS } from '../../protocol/release-0.1.0-gossip.ts';
import {
  type ClusterSpec,
  type ClusterSpecRequest,
  readClusterSpec,
} from '../spec/cluster-spec.ts';
import { checkReservedLabels } from '../spec/reserved-labels.ts';
import { ClusterState } from '../state/cluster-state.ts';
import { newId } from '../state/ids.ts';
import { AUTHORITY_KEY, CLUSTER_KEY, GOSSIP_KEYS_KEY } from '../state/record-keys.ts';
import type { ClusterGossip, ClusterRecord, GossipKey } from '../state/records.ts';
import { StateWriter } from '../state/state-writer.ts';
import { signerOf } from '../trust/cluster-ca.ts';
import { firstRing } from '../trust/gossip-key-ring.ts';
import {
  KEY_ROTATION_MS_DEFAULT,
  KEY_ROTATION_MS_MIN,
  newGossipKey,
  readGossipKey,
} from '../trust/gossip-keys.ts';
import { newTokenSecrets, type Sha256 } from '../trust/join-tokens.ts';
import { addressPoolsOf } from './addresses.ts';
import { createNetwork } from './networks.ts';
import { lockManagers } from './swarm.ts';

/** IANA's port for VXLAN. */
const DATA_PATH_PORT = 4_789;
/** Default prefix length of the subnets allocated from IPv4 pools, as in Docker Swarm. */
const SUBNET_PREFIX = 24;
const INGRESS_NAME = 'ingress';

/** Maximum length of the label of gossip packets, in UTF-8 bytes (memberlist `label.go`). */
const LABEL_BYTES_MAX = 255;

export interface InitClusterOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly sha256: Sha256;
  readonly certificates: CertificateMaker;
  readonly spec?: ClusterSpecRequest;
  /** The defaults are a random key, memberlist's LAN timings, compression and no label. */
  readonly gossip?: InitGossipOptions;
  /** The defaults are 10.0.0.0/8 and a random /48 of unique local addresses (RFC 4193). */
  readonly addressPools?: readonly string[];
  /** Prefix length of the IPv4 subnets, 24 by default. IPv6 subnets are always /64. */
  readonly subnetPrefix?: number;
  /** UDP port of VXLAN on every node; 4789 by default. */
  readonly dataPathPort?: number;
  /** Host routes that the ingress network must not overlap. The default is none. */
  readonly hostRoutes?: readonly HostRoute[];
}

export interface InitGossipOptions extends Partial<GossipSettings> {
  /** Initial gossip key, such as the key of existing serf agents: 16, 24 or 32 bytes in base64. */
  readonly key?: string;
  /** Interval between gossip key rotations, 12 h by default. 0 disables rotation. */
  readonly keyRotationMs?: number;
}

/**
 * Fills an empty store with a new cluster's settings, CA, join tokens and ingress network.
 *
 * @throws {ManagerError} PRECONDITION if it holds a cluster, INVALID for an unusable pool
 */
export async function initCluster(
  store: Store,
  options: InitClusterOptions,
): Promise<ClusterRecord> {
  const state = new ClusterState(store);
  await state.start();
  const { certificates, random } = options;
  const spec = readClusterSpec(options.spec ?? {});
  try {
    checkReservedLabels('cluster', spec.labels);
    if (options.gossip?.encryption === false && encryptsEveryNetwork(spec)) {
      throw invalid(
        `Cannot turn gossip encryption off with the encryption ${spec.encryption}: gossip would reveal the endpoints, expected per-network`,
        'Gossip.Encryption',
      );
    }
    const root = signerOf(await certificates.newRoot(options.clock.epochMs()), certificates);
    return await new StateWriter(store, state).write((draft) => {
      if (draft.get(CLUSTER_KEY) !== undefined) {
        throw preconditionFailed(
          'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.',
        );
      }
      const nowMs = options.clock.epochMs();
      const cluster = newCluster(options, spec, nowMs);
      draft.put(CLUSTER_KEY, cluster);
      draft.put(AUTHORITY_KEY, { root });
      lockManagers(draft, { spec, rotatesUnlockKey: false, random });
      const key = firstKey(options, nowMs);
      if (key !== undefined) draft.put(GOSSIP_KEYS_KEY, firstRing(key));
      const hostRoutes = options.hostRoutes ?? [];
      const context = { random, nowMs, hostRoutes };
      const ingress = { Name: INGRESS_NAME, Driver: 'overlay', EnableIPv6: true } as const;
      createNetwork(draft, ingress, context, 'first-ingress');
      return cluster;
    });
  } finally {
    state.stop();
  }
}

function newCluster(options: InitClusterOptions, spec: ClusterSpec, nowMs: number): ClusterRecord {
  const { addressPools = [], random } = options;
  const pools = addressPools.filter((pool) => !pool.includes(':'));
  const pools6 = addressPools.filter((pool) => pool.includes(':'));
  const cluster: ClusterRecord = {
    id: newId(random),
    createdAtMs: nowMs,
    updatedAtMs: nowMs,
    tokenSecrets: newTokenSecrets(random),
    addressPools: pools.length > 0 ? pools : DEFAULT_ADDRESS_POOLS.map((pool) => pool.base),
    ...(pools.length === 0 && { poolStart: DEFAULT_POOL_START }),
    addressPools6: pools6.length > 0 ? pools6 : [uniqueLocalPrefix(random.bytes(GLOBAL_ID_BYTES))],
    ...(pools6.length > 0 && { hasChosenPools6: true }),
    subnetPrefix: options.subnetPrefix ?? SUBNET_PREFIX,
    dataPathPort: options.dataPathPort ?? DATA_PATH_PORT,
    ...spec,
    waitsForVolumes: true,
    guardsDisks: true,
    gossip: clusterGossip(options.gossip ?? {}),
  };
  try {
    const { ipv4, ipv6 } = addressPoolsOf(cluster);
    checkAddressPools([...ipv4, ...ipv6]);
  } catch (error) {
    if (!(error instanceof IpamError)) throw error;
    throw malformed(error.message, 'DefaultAddrPool', error);
  }
  return cluster;
}

/** Returns the cluster's initial gossip key, or undefined if encryption is off. */
function firstKey(options: InitClusterOptions, nowMs: number): GossipKey | undefined {
  const { random, sha256, gossip = {} } = options;
  const context = { random, sha256, nowMs };
  const { encryption = true, key } = gossip;
  if (key === undefined) return encryption ? newGossipKey(context) : undefined;
  if (encryption) return readGossipKey(key, 'Gossip.Key', context);
  throw invalid('Invalid Gossip.Key: a key was given, and encryption is off', 'Gossip.Key');
}

function clusterGossip(options: InitGossipOptions): ClusterGossip {
  const { profile, compression, label, keyRotationMs = KEY_ROTATION_MS_DEFAULT } = options;
  if (label !== undefined) {
    const bytes = new TextEncoder().encode(label).length;
    if (bytes < 1 || bytes > LABEL_BYTES_MAX) {
      const expected = `expected 1 to ${LABEL_BYTES_MAX} bytes`;
      throw invalid(`Invalid Gossip.Label: ${expected}; ${bytes} were given`, 'Gossip.Label');
    }
  }
  if (keyRotationMs !== 0 && keyRotationMs < KEY_ROTATION_MS_MIN) {
    throw invalid(
      `Invalid Gossip.KeyRotation: expected 0 or at least one minute; ${keyRotationMs} ms were given`,
      'Gossip.KeyRotation',
    );
  }
  return {
    profile: profile ?? LEGACY_GOSSIP_SETTINGS.profile,
    compression: compression ?? LEGACY_GOSSIP_SETTINGS.compression,
    ...(label === undefined ? {} : { label }),
    keyRotationMs,
  };
}
