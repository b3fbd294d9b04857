import type { AddressSpaceState } from '../../ipam/address-space.ts';
import type { PoolState } from '../../ipam/pool.ts';
import type { FloatingPoolRecord, SharedAddressRecord } from './floating-records.ts';
import type {
  AuthorityRecord,
  ClusterRecord,
  ConfigRecord,
  DiscoveredRecord,
  GossipKeyRing,
  LeaseRecord,
  NetworkRecord,
  NodeRecord,
  SecretRecord,
  ServiceRecord,
  TaskRecord,
} from './records.ts';

declare const valueType: unique symbol;

/** A key in the cluster store whose value has type `T`. */
export type Key<T> = string & { readonly [valueType]?: T };

/** Record type of each table in the cluster store. */
export interface Tables {
  readonly nodes: NodeRecord;
  readonly networks: NetworkRecord;
  readonly services: ServiceRecord;
  readonly tasks: TaskRecord;
  readonly secrets: SecretRecord;
  readonly configs: ConfigRecord;
  readonly labelled: DiscoveredRecord;
  readonly leases: LeaseRecord;
  readonly addresses: SharedAddressRecord;
  readonly 'address-pools': FloatingPoolRecord;
}
/** Name of a table in the cluster store, which is also the prefix of the table's keys. */
export type TableName = keyof Tables;
const TABLE_NAMES: readonly TableName[] = [
  'nodes',
  'networks',
  'services',
  'tasks',
  'secrets',
  'configs',
  'labelled',
  'leases',
  'addresses',
  'address-pools',
];
/** Cluster store tables whose objects have unique names. */
export type NamedTable = 'networks' | 'services' | 'secrets' | 'configs';

/** Store key of the cluster-wide settings. */
export const CLUSTER_KEY: Key<ClusterRecord> = 'cluster';
/**
 * Store key under which the gossip encryption keys are saved. Absent if the cluster never had
 * gossip keys. The value is secret.
 */
export const GOSSIP_KEYS_KEY: Key<GossipKeyRing> = 'gossip/keys';
/** Store key under which the cluster's CA is saved. The value is secret. */
export const AUTHORITY_KEY: Key<AuthorityRecord> = 'pki/authority';
/**
 * Store key under which the autolock unlock key (`SWMKEY-1-…`) is saved. Absent while autolock is
 * off. The value is secret.
 */
export const UNLOCK_KEY: Key<string> = 'pki/unlock';
/** Store key under which the allocated subnets and VNIs of all networks are saved. */
export const ADDRESS_SPACE_KEY: Key<AddressSpaceState> = 'ipam/space';

/** Returns the store key of the object `id` in `table`. */
export function recordKey<N extends TableName>(table: N, id: string): Key<Tables[N]> {
  return `${table}/${id}`;
}

/**
 * Returns the table, such as `nodes`, that a cluster store key belongs to. Returns undefined if the
 * key is in no table.
 */
export function tableOfKey(key: string): TableName | undefined {
  const table = key.slice(0, key.indexOf('/'));
  return TABLE_NAMES.find((name) => name === table);
}

/** Returns the store key of a network's address pool. */
export function poolKey(networkId: string): Key<PoolState> {
  return `ipam/pools/${networkId}`;
}

/**
 * Returns the store key that maps a name to its object's ID. The key keeps names unique under
 * concurrent writes.
 */
export function nameKey(table: NamedTable, name: string): Key<string> {
  return `names/${table}/${name}`;
}

/**
 * Returns the store key that maps an ingress-mode port to the ID of the service that publishes it.
 */
export function publishedPortKey(protocol: string, port: number): Key<string> {
  return `ports/${protocol}/${port}`;
}
