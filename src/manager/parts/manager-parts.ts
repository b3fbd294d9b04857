import type { Hono } from 'hono';
import type { ApiContext } from '../api/api-context.ts';
import type { PartWork, TermContext } from '../orchestration/term.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';
import { accessWarnings } from './access/access-warnings.ts';
import { Autoscaling, autoscalingRoutes, autoscalingWarnings } from './autoscaling/autoscaling.ts';
import { BalancingAssignments } from './balancing/balancing-assignment.ts';
import { policyWarnings } from './balancing/policy-warnings.ts';
import { CanaryJudge, canaryRoutes } from './canaries/canary-judge.ts';
import { Confirmations, confirmationRoutes } from './confirmation/confirmations.ts';
import { reconcileDiscoveredServices } from './discovery/discovered-services.ts';
import { addressRoutes } from './floating/address-routes.ts';
import { FloatingAssignments, floatingWarnings } from './floating/floating-assignments.ts';
import { AcmeOrders } from './http/acme-orders.ts';
import { httpRoutes, httpWarnings } from './http/http-api.ts';
import { HttpAssignments } from './http/http-assignments.ts';
import { rebalancingWarnings } from './rebalancing/movable-services.ts';
import { Rebalancer } from './rebalancing/rebalancer.ts';
import { runRoutes, ServiceRuns } from './runs/service-runs.ts';
import { DiskReports } from './volumes/disk-reports.ts';
import { volumeRoutes } from './volumes/volume-routes.ts';
import { volumeWarnings } from './volumes/volume-warnings.ts';

/** An optional part of the manager. The rules for its fields in the records are in `objects`. */
interface ManagerPart<Work extends object> {
  /** Starts the part's work, which ends with the term's scope. It may implement {@link PartWork}. */
  lead(term: TermContext): Work;
  /** Adds routes to the Docker API. `work` throws UNAVAILABLE unless this manager leads. */
  routes?(app: Hono, context: ApiContext, work: () => Work): void;
  /** Returns the warnings about a service that was created, or updated from `before`. */
  warnings?(view: StateView, service: ServiceRecord, before?: ServiceRecord): string[];
}

/** All parts, in the order of their hooks and warnings. */
const PARTS = {
  discovery: part({ lead: (): PartWork => ({ beforeTasks: reconcileDiscoveredServices }) }),
  canaries: part({ lead: (term) => new CanaryJudge(term), routes: canaryRoutes }),
  access: part({ lead: () => ({}), warnings: accessWarnings }),
  confirmation: part({ lead: (term) => new Confirmations(term), routes: confirmationRoutes }),
  floating: part({
    lead: ({ state }) => new FloatingAssignments(state),
    routes: addressRoutes,
    warnings: floatingWarnings,
  }),
  balancing: part({
    lead: ({ state }) => new BalancingAssignments(state),
    warnings: policyWarnings,
  }),
  autoscaling: part({
    lead: (term) => new Autoscaling(term),
    routes: autoscalingRoutes,
    warnings: autoscalingWarnings,
  }),
  rebalancing: part({ lead: (term) => new Rebalancer(term), warnings: rebalancingWarnings }),
  runs: part({ lead: (term) => new ServiceRuns(term), routes: runRoutes }),
  http: part({
    lead: (term) => {
      if (term.acme !== undefined) new AcmeOrders(term, term.acme);
      return new HttpAssignments(term);
    },
    routes: httpRoutes,
    warnings: httpWarnings,
  }),
  volumes: part({
    lead: (term) => new DiskReports(term),
    routes: volumeRoutes,
    warnings: volumeWarnings,
  }),
};

type PartName = keyof typeof PARTS;
export type LeadingParts = { readonly [N in PartName]: ReturnType<(typeof PARTS)[N]['lead']> };

const LIST = Object.entries(PARTS) as [PartName, ManagerPart<object>][];

function part<Work extends object>(declared: ManagerPart<Work>): ManagerPart<Work> {
  return declared;
}

export function leadParts(term: TermContext): LeadingParts {
  return Object.fromEntries(LIST.map(([name, { lead }]) => [name, lead(term)])) as LeadingParts;
}

export function partRoutes(app: Hono, context: ApiContext, leading: () => LeadingParts): void {
  for (const [name, { routes }] of LIST) routes?.(app, context, () => leading()[name]);
}

export function partWarnings(
  view: StateView,
  service: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  return LIST.flatMap(([, { warnings }]) => warnings?.(view, service, before) ?? []);
}
