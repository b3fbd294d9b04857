import type { AddressSpaceState } from '../../ipam/address-space.ts';
import type { PoolState } from '../../ipam/pool.ts';
import type { PoolJournal } from '../../ipam/pool-journal.ts';
import type { AcmeAccountRecord, CertificateRecord } from './acme-records.ts';
import type { FloatingPoolRecord, SharedAddressRecord } from './floating-records.ts';
import type {
  AuthorityRecord,
  ClusterRecord,
  ConfigRecord,
  DiscoveredRecord,
  GossipKeyRing,
  KeptCertificateRecord,
  LeaseRecord,
  NetworkRecord,
  NodeRecord,
  SecretRecord,
  ServiceRecord,
  TaskRecord,
} from './records.ts';
import type { DiskRecord, VolumeRecord } from './volume-records.ts';

declare const valueType: unique symbol;

/** A key in the cluster store whose value has type `T`. */
export type Key<T> = string & { readonly [valueType]?: T };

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
  readonly volumes: VolumeRecord;
  readonly disks: DiskRecord;
  readonly 'kept-certificates': KeptCertificateRecord;
  readonly certificates: CertificateRecord;
  readonly 'acme-accounts': AcmeAccountRecord;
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
  'volumes',
  'disks',
  'kept-certificates',
  'certificates',
  'acme-accounts',
];
/** Cluster store tables whose objects have unique names. */
export type NamedTable = 'networks' | 'services' | 'secrets' | 'configs';

export const CLUSTER_KEY: Key<ClusterRecord> = 'cluster';
/** The value is secret. Absent if the cluster never had gossip keys. */
export const GOSSIP_KEYS_KEY: Key<GossipKeyRing> = 'gossip/keys';
/** IDs of the removed nodes, oldest first. BOUNDED by `REMOVALS_MAX`. Absent before the first. */
export const REMOVALS_KEY: Key<{ readonly nodeIds: readonly string[] }> = 'removals';
/** Store key under which the cluster's CA is saved. The value is secret. */
export const AUTHORITY_KEY: Key<AuthorityRecord> = 'pki/authority';
/** The secret unlock key (`SWMKEY-1-…`). Absent while autolock is off. */
export const UNLOCK_KEY: Key<string> = 'pki/unlock';
/** Store key under which the allocated subnets and VNIs of all networks are saved. */
export const ADDRESS_SPACE_KEY: Key<AddressSpaceState> = 'ipam/space';

export function recordKey<N extends TableName>(table: N, id: string): Key<Tables[N]> {
  return `${table}/${id}`;
}

/** Returns undefined if the key is in no table. */
export function tableOfKey(key: string): TableName | undefined {
  const table = key.slice(0, key.indexOf('/'));
  return TABLE_NAMES.find((name) => name === table);
}

/** Returns the ID in the key of a record. */
export function idOfKey(key: string): string {
  return key.slice(key.indexOf('/') + 1);
}

export function poolKey(networkId: string): Key<PoolState> {
  return `ipam/pools/${networkId}`;
}

/** Returns the key of a large pool's recent changes. Older managers ignore it. */
export function poolJournalKey(networkId: string): Key<PoolJournal> {
  return `ipam/journals/${networkId}`;
}

/** Returns the key that maps a name to an ID, and keeps names unique in concurrent writes. */
export function nameKey(table: NamedTable, name: string): Key<string> {
  return `names/${table}/${name}`;
}

/** Returns the key that maps an ingress port to the ID of its service. */
export function publishedPortKey(protocol: string, port: number): Key<string> {
  return `ports/${protocol}/${port}`;
}
