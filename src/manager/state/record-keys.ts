import type { AddressSpaceState } from '../../ipam/address-space.ts';
import type { PoolState } from '../../ipam/pool.ts';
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

/** A store key whose value has type `T`. */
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
}
/** Name of a table, which is also the prefix of its keys. */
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
];
/** Tables whose objects have unique names. */
export type NamedTable = 'networks' | 'services' | 'secrets' | 'configs';

/** Key of the cluster record. */
export const CLUSTER_KEY: Key<ClusterRecord> = 'cluster';
/** Key of the gossip key ring. Absent if the cluster never had gossip keys. The value is secret. */
export const GOSSIP_KEYS_KEY: Key<GossipKeyRing> = 'gossip/keys';
/** Key of the CA that signs node certificates. The value is secret. */
export const AUTHORITY_KEY: Key<AuthorityRecord> = 'pki/authority';
/**
 * Key of the autolock unlock key (`SWMKEY-1-…`). Absent while autolock is off. The value is secret.
 */
export const UNLOCK_KEY: Key<string> = 'pki/unlock';
/** Key of the allocated subnets and VNIs of all networks. */
export const ADDRESS_SPACE_KEY: Key<AddressSpaceState> = 'ipam/space';

/** Returns the store key of the object `id` in `table`. */
export function recordKey<N extends TableName>(table: N, id: string): Key<Tables[N]> {
  return `${table}/${id}`;
}

/** Returns the table that `key` belongs to, or undefined if the key is in no table. */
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
