import type { ManagerPart } from '../../../manager/manager-part.ts';
import { Autoscaling, autoscalingRoutes, autoscalingWarnings } from './autoscaling.ts';
import { rebalancingWarnings } from './movable-services.ts';
import { Rebalancer } from './rebalancer.ts';

/** Replicas that follow the open connections. */
export const AUTOSCALING = {
  name: 'autoscaling',
  lead: (term) => new Autoscaling(term),
  routes: autoscalingRoutes,
  warnings: autoscalingWarnings,
} as const satisfies ManagerPart<Autoscaling>;

/** Moves of tasks between nodes. */
export const REBALANCING = {
  name: 'rebalancing',
  lead: (term) => new Rebalancer(term),
  warnings: rebalancingWarnings,
} as const satisfies ManagerPart;
