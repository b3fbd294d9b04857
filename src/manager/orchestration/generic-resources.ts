import type { GenericResourceSpec } from '../../core/service-spec.ts';
import type { GenericResource } from '../protocol/session-protocol.ts';

/** What of one kind is free: so many, or these by name (swarmkit `api/genericresource`). */
export type FreeOfKind = { readonly count: number } | { readonly names: readonly string[] };

/** What is free on a node, by kind. Never changed in place. */
export type GenericPool = ReadonlyMap<string, FreeOfKind>;

/** All that a node has, as it tells it. A kind of which one is named is a kind of names. */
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

/** What a task gets, and what it leaves. */
export interface GenericClaim {
  readonly assigned: readonly GenericResourceSpec[];
  readonly left: GenericPool;
}

/**
 * Takes what a task reserves out of `pool`: so many of a kind, which are picked by name where the node
 * names them, or a certain one.
 *
 * @returns undefined if there is not enough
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
      const count = discrete?.Value ?? Number.POSITIVE_INFINITY; // Nothing here has a name.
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

/**
 * Takes what a task has been given out of `pool`.
 *
 * @returns what is left; undefined if some of it is not there, or somebody else has it
 */
export function takeAssigned(
  pool: GenericPool,
  assigned: readonly GenericResourceSpec[],
): GenericPool | undefined {
  if (assigned.length === 0) return pool;
  return claimGeneric(pool, assigned)?.left;
}
