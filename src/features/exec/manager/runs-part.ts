import type { ManagerPart } from '../../../manager/manager-part.ts';
import { runRoutes, ServiceRuns } from './service-runs.ts';

/** One-off tasks of `weft service run`. */
export const RUNS: ManagerPart<ServiceRuns> = {
  name: 'runs',
  lead: (term) => new ServiceRuns(term),
  routes: runRoutes,
  inUse: (view) =>
    [...view.all('tasks')].some(({ isOneOff }) => isOneOff)
      ? [{ feature: 'one-off-tasks', user: 'a run' }]
      : [],
};
