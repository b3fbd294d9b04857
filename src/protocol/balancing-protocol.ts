/**
 * Load-balancing settings of a service, as the leader sends them to every node. An absent field has
 * its default. Older agents ignore the settings and use Maglev.
 */
export interface BalancingAssignment {
  /** Policy that picks the backend of a new flow. The default is Maglev. */
  readonly policy?: 'least-connections' | 'client';
  /** Time for which a client keeps its backend after its last new flow, under the policy `client`. */
  readonly clientTimeoutMs?: number;
  /**
   * Slots to which the policy `client` hashes clients. Without the list, as for discovered containers
   * or from an older leader, each active backend is a slot.
   */
  readonly slots?: readonly SlotAssignment[];
  /** Backends that a node prefers: its own, or those on nodes with the same value of a label. */
  readonly prefer?: { readonly sameNode: true } | { readonly label: string };
  /** Weights of the backends. The first weight that selects a backend applies. */
  readonly weights?: readonly WeightAssignment[];
  /** Time over which the weight of a new backend rises. */
  readonly slowStartMs?: number;
  /** Maximum time for which a SYN waits for a backend. */
  readonly holdMs?: number;
  /** Time for which a stopping task serves proxies, whether or not direct clients are known. */
  readonly proxyDelayMs?: number;
  /** False if failing backends are never ejected. */
  readonly outlierDetection?: false;
  readonly canary?: CanaryAssignment;
}

/** Replica of a service, or node of a global service, whose tasks replace each other. */
export interface SlotAssignment {
  /** ID of the slot's first task. */
  readonly id: string;
  /** Node of the slot's current or last task. */
  readonly nodeId?: string;
  /** Tasks that should run, from the oldest, and then the stopping tasks. */
  readonly taskIds: readonly string[];
}

/** Weight of the backends that are certain tasks, or that run on certain nodes. */
export type WeightAssignment = { readonly weight: number } & (
  | { readonly taskIds: readonly string[] }
  | { readonly hostname: string }
  | { readonly label: string; readonly value: string }
);

/** New tasks of a canary update. */
export interface CanaryAssignment {
  /** Share of the service's new flows that the tasks get together, from 0 to 1. */
  readonly share: number;
  readonly taskIds: readonly string[];
}
