import type { ManagerPart } from '../../../manager/manager-part.ts';
import { ONE_OFF_TASKS, runRoutes, ServiceRuns } from './service-runs.ts';

/** One-off tasks of `weft service run`. */
export const RUNS: ManagerPart<ServiceRuns> = {
  name: 'runs',
  lead: (term) => new ServiceRuns(term),
  routes: runRoutes,
  inUse: (view) =>
    [...view.select(ONE_OFF_TASKS)].length > 0 ? [{ feature: 'one-off-tasks', user: 'a run' }] : [],
};
