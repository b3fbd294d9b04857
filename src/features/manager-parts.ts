import type { Hono } from 'hono';
import type { ApiContext } from '../manager/api/api-context.ts';
import { Confirmations, confirmationRoutes } from '../manager/confirmation/confirmations.ts';
import type { PartWork, TermContext } from '../manager/orchestration/term.ts';
import type { StateView } from '../manager/state/cluster-state.ts';
import type { ServiceRecord } from '../manager/state/records.ts';
import { addressRoutes } from './addresses/manager/address-routes.ts';
import { FloatingAssignments, floatingWarnings } from './addresses/manager/floating-assignments.ts';
import { BalancingAssignments } from './balancing/manager/balancing-assignment.ts';
import { CanaryJudge, canaryRoutes } from './balancing/manager/canary-judge.ts';
import { policyWarnings } from './balancing/manager/policy-warnings.ts';
import { reconcileDiscoveredServices } from './containers/manager/discovered-services.ts';
import { runRoutes, ServiceRuns } from './exec/manager/service-runs.ts';
import { AcmeOrders } from './http/manager/acme-orders.ts';
import { httpRoutes, httpWarnings } from './http/manager/http-api.ts';
import { HttpAssignments } from './http/manager/http-assignments.ts';
import { accessWarnings } from './rules/manager/access-warnings.ts';
import {
  Autoscaling,
  autoscalingRoutes,
  autoscalingWarnings,
} from './scaling/manager/autoscaling.ts';
import { rebalancingWarnings } from './scaling/manager/movable-services.ts';
import { Rebalancer } from './scaling/manager/rebalancer.ts';
import { DiskReports } from './volumes/manager/disk-reports.ts';
import { volumeRoutes } from './volumes/manager/volume-routes.ts';
import { volumeWarnings } from './volumes/manager/volume-warnings.ts';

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
