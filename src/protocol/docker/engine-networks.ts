/** Network that every engine has, and that a service's containers can use. */
export interface PredefinedNetwork {
  readonly id: string;
  readonly name: 'host' | 'bridge';
}

/**
 * Networks `host` and `bridge`, as services see them. They have no addresses to allocate, so the
 * cluster state has no records for them. Their IDs are the same in every cluster, and differ from
 * the IDs that each engine lists.
 */
export const PREDEFINED_NETWORKS: readonly PredefinedNetwork[] = [
  { id: 'hostnetwork00000000000000', name: 'host' },
  { id: 'bridgenetwork000000000000', name: 'bridge' },
];

export function findPredefined(reference: string): PredefinedNetwork | undefined {
  return PREDEFINED_NETWORKS.find(({ id, name }) => reference === id || reference === name);
}
