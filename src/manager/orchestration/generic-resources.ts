import type { GenericResourceSpec } from '../../protocol/docker/service-spec.ts';
import type { GenericResource } from '../../protocol/session-protocol.ts';

/** Free resources of one kind, such as GPUs (swarmkit `api/genericresource`). */
export type FreeOfKind = { readonly count: number } | { readonly names: readonly string[] };

/** Free generic resources of a node, by kind. Immutable. */
export type GenericPool = ReadonlyMap<string, FreeOfKind>;

/** Groups a node's resources by kind. If a kind has names, its counts are ignored. */
export function genericPool(resources: readonly GenericResource[]): GenericPool {
  const pool = new Map<string, FreeOfKind>();
  for (const resource of resources) {
    const known = pool.get(resource.kind);
    if ('name' in resource) {
      const names = known !== undefined && 'names' in known ? known.names : [];
      pool.set(resource.kind, { names: [...names, resource.name] });
    } else if (known === undefined || 'count' in known) {
      pool.set(resource.kind, { count: (known?.count ?? 0) + resource.count });
    }
  }
  return pool;
}

/** Generic resources assigned to a task, and the generic resources that remain free on the node. */
export interface GenericClaim {
  readonly assigned: readonly GenericResourceSpec[];
  readonly left: GenericPool;
}

/**
 * Takes a task's reservations from a node's free resources, or returns undefined. If the node names
 * its resources, a count is satisfied with that many names.
 */
export function claimGeneric(
  pool: GenericPool,
  wanted: readonly GenericResourceSpec[],
): GenericClaim | undefined {
  const left = new Map(pool);
  const assigned: GenericResourceSpec[] = [];
  for (const { DiscreteResourceSpec: discrete, NamedResourceSpec: named } of wanted) {
    const kind = discrete?.Kind ?? named?.Kind ?? '';
    const free = left.get(kind);
    if (free === undefined) return undefined;
    if ('count' in free) {
      // A node that offers a generic resource only as a count cannot satisfy a reservation by name.
      const count = discrete?.Value ?? Number.POSITIVE_INFINITY;
      if (count > free.count) return undefined;
      left.set(kind, { count: free.count - count });
      assigned.push({ DiscreteResourceSpec: { Kind: kind, Value: count } });
    } else {
      const names = named === undefined ? free.names.slice(0, discrete?.Value) : [named.Value];
      if (names.length < (discrete?.Value ?? 1)) return undefined;
      if (!names.every((name) => free.names.includes(name))) return undefined;
      left.set(kind, { names: free.names.filter((name) => !names.includes(name)) });
      for (const Value of names) assigned.push({ NamedResourceSpec: { Kind: kind, Value } });
    }
  }
  return { assigned, left };
}

/** Subtracts a task's assigned resources. Returns undefined if one is missing or taken. */
export function takeAssigned(
  pool: GenericPool,
  assigned: readonly GenericResourceSpec[],
): GenericPool | undefined {
  if (assigned.length === 0) return pool;
  return claimGeneric(pool, assigned)?.left;
}
