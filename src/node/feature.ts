import type { Hono } from 'hono';
import type { AgentOptions } from '../agent-options.ts';
import type { Scope } from '../core/scope.ts';
import type { Metrics } from '../io/metrics.ts';
import type { LeadingParts } from '../manager/manager-part.ts';
import type { Running } from './common/feature-set.ts';
import type { HostReconciler } from './host-network/host-reconciler.ts';
import type { Node } from './node.ts';

/** Agent as the routes of a feature see it. Routes also answer while no node runs. */
export interface FeatureHost {
  readonly options: AgentOptions;
  readonly reconciler: HostReconciler;
  readonly isInCluster: () => boolean;
  /** Returns the reason why the host is in no cluster although it should be. */
  readonly whyOutside: () => string | undefined;
}

/**
 * Optional part of a node. An agent can run several nodes in turn, so routes and metrics get the
 * API of the `current` one, which is undefined outside a cluster.
 */
export interface Feature<Api = unknown> {
  readonly name: string;
  /**
   * Builds the feature, and registers its queries and gossip topics. Nothing is sent or read yet.
   *
   * @param scope - Closes after the node's tasks and queries, and before gossip and the data plane.
   */
  create(node: Node, scope: Scope): Running<Api>;
  /** Removes the feature's files in place of `Hooks.leave`, if the node cannot start. */
  discard?(stateDirectory: string): Promise<void>;
  /** Returns routes of the agent's socket. */
  routes?(current: () => Api | undefined, host: FeatureHost): Hono;
  /** @param leading - Returns the work of the manager's parts, while this host leads. */
  metrics?(
    metrics: Metrics,
    current: () => Api | undefined,
    leading: () => LeadingParts | undefined,
  ): void;
}
