import * as z from 'zod';
import type { Json } from '../../core/store.ts';
import { EJECTION_REASONS, type EjectionReason } from '../../protocol/messages/ejection.ts';
import type { MeshService } from '../../routing-mesh/service-table.ts';

/** Decision of one node to avoid a backend. The node withdraws the decision when its time is up. */
export type Ejection = {
  readonly reason: EjectionReason;
  readonly port: number;
  /** Start on the wall clock of the ejecting node. The time serves only for display. */
  readonly sinceMs: number;
  readonly durationMs: number;
  /** Number of the backend's ejections since its last recovery, including this one. */
  readonly count: number;
};

/** Ejection that is in force. */
export interface ActiveEjection extends Ejection {
  /** ID of the ejecting node. */
  readonly node: string;
  /** False if only the ejecting node avoids the backend. */
  readonly isShared: boolean;
}

/** Backend that may get new flows, with the ID of its node. */
export interface EjectionCandidate {
  readonly by: { readonly node: string };
  readonly record: { readonly taskId: string };
}

const KEY = /^ejection\/([^/]+)\/(.+)$/;
const ejectionSchema = z.object({
  reason: z.enum(EJECTION_REASONS),
  port: z.int().min(1).max(65_535),
  // The limits keep the sum within the range of `Date`.
  sinceMs: z.int().min(0).max(1e14),
  durationMs: z.int().min(0).max(1e9),
  count: z.int().min(1).max(1e6),
});
const NO_EJECTIONS: ReadonlyMap<string, ActiveEjection> = new Map();

/** Returns the key of an ejection in the endpoint table. Older agents ignore such entries. */
export function ejectionKey(serviceId: string, taskId: string): string {
  return `ejection/${serviceId}/${taskId}`;
}

/** Ejections that the live nodes announce. The index is BOUNDED by the endpoint table. */
export class EjectionIndex {
  /** Ejections by service ID, task ID and the ID of the ejecting node. */
  readonly #services = new Map<string, Map<string, Map<string, Ejection>>>();
  /** Task IDs by service ID that only this node avoids, during their check. BOUNDED by the checks. */
  readonly #doubted = new Map<string, Set<string>>();

  /** Sets or clears this node's doubt about a backend. Gossip does not carry doubts. */
  doubt(serviceId: string, taskId: string, isDoubted: boolean): void {
    const tasks = this.#doubted.get(serviceId) ?? new Set<string>();
    if (isDoubted) tasks.add(taskId);
    else tasks.delete(taskId);
    if (tasks.size === 0) this.#doubted.delete(serviceId);
    else this.#doubted.set(serviceId, tasks);
  }

  /** Applies an untrusted entry; an invalid one removes. Returns the ejection's service ID. */
  change(node: string, key: string, value: Json | undefined): string | undefined {
    const [, serviceId, taskId] = KEY.exec(key) ?? [];
    if (serviceId === undefined || taskId === undefined) return undefined;
    const tasks = this.#services.get(serviceId) ?? new Map<string, Map<string, Ejection>>();
    const nodes = tasks.get(taskId) ?? new Map<string, Ejection>();
    const ejection = ejectionSchema.safeParse(value).data;
    if (ejection === undefined) nodes.delete(node);
    else nodes.set(node, ejection);
    if (nodes.size === 0) tasks.delete(taskId);
    else tasks.set(taskId, nodes);
    if (tasks.size === 0) this.#services.delete(serviceId);
    else this.#services.set(serviceId, tasks);
    return serviceId;
  }

  /** Returns the keys of a node's entries. */
  keysOf(node: string): string[] {
    return [...this.#services].flatMap(([serviceId, tasks]) =>
      [...tasks].flatMap(([id, nodes]) => (nodes.has(node) ? ejectionKey(serviceId, id) : [])),
    );
  }

  /** Checks whether a backend of a service is ejected or in doubt. */
  hasAny(serviceId: string): boolean {
    return this.#doubted.has(serviceId) || this.#services.has(serviceId);
  }

  /** Returns the announced ejections of a service, by task ID and node ID. */
  of(serviceId: string): ReadonlyMap<string, ReadonlyMap<string, Ejection>> | undefined {
    return this.#services.get(serviceId);
  }

  /**
   * Selects the backends that the node `viewer` avoids, by task ID. The choice needs no agreement,
   * and never exceeds half of the candidates.
   *
   * Another node's ejection counts only if the backend runs on that node, or if a second node
   * agrees. A node with a broken path thus misleads no other node.
   */
  select(
    serviceId: string,
    candidates: readonly EjectionCandidate[],
    viewer: string,
  ): ReadonlyMap<string, ActiveEjection> {
    const tasks = this.#services.get(serviceId);
    if (tasks === undefined) return NO_EJECTIONS;
    const homes = new Map(candidates.map(({ by, record }) => [record.taskId, by.node]));
    const found = [...tasks].flatMap(([taskId, nodes]) => {
      const home = homes.get(taskId);
      if (home === undefined) return [];
      const isShared = nodes.has(home) || nodes.size > 1;
      const node = nodes.has(home) ? home : isShared ? [...nodes.keys()].sort()[0] : viewer;
      const ejection = nodes.get(node ?? '');
      if (node === undefined || ejection === undefined) return [];
      return [[taskId, { ...ejection, node, isShared }] as const];
    });
    found.sort(([idA, a], [idB, b]) => rankOf(a) - rankOf(b) || (idA < idB ? -1 : 1));
    return new Map(found.slice(0, homes.size >> 1));
  }

  /**
   * Flags the backends of a VIP that this node, `viewer`, avoids. Doubted backends count only while
   * fewer than half of the backends are ejected.
   *
   * @param endpoints - All endpoints of the VIP's service.
   */
  mark(
    service: MeshService,
    serviceId: string,
    endpoints: Iterable<EjectionCandidate>,
    viewer: string,
  ): MeshService {
    if (!this.hasAny(serviceId)) return service;
    const doubted = this.#doubted.get(serviceId);
    const usable = service.backends.filter(({ state, weight }) => state === 'active' && weight > 0);
    const ids = new Set(usable.map(({ id }) => id));
    const candidates = [...endpoints].filter(({ record }) => ids.has(record.taskId));
    const ejected = new Set(this.select(serviceId, candidates, viewer).keys());
    for (const id of doubted ?? [])
      if (ids.has(id) && ejected.size < ids.size >> 1) ejected.add(id);
    const backends = service.backends.map((backend) =>
      ejected.has(backend.id) ? { ...backend, ejected: true as const } : backend,
    );
    return { ...service, backends };
  }
}

/**
 * Orders ejections by their harm. Frozen backends come first, because their own nodes confirm them.
 * A node's private ejections follow: a node that is cut off must keep its local backends, which all
 * others eject.
 */
function rankOf({ reason, isShared }: ActiveEjection): number {
  if (reason === 'frozen') return -1;
  return isShared ? EJECTION_REASONS.indexOf(reason) : 0;
}
