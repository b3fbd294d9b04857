import type { ManagerPart } from '../../../manager/manager-part.ts';
import type { PartWork } from '../../../manager/orchestration/term.ts';
import { Backlog } from '../../../manager/state/backlog.ts';
import { DISCOVERY_INPUTS, reconcileDiscoveredServices } from './discovered-services.ts';

/** Services that the labels of containers create. */
export const DISCOVERY: ManagerPart = {
  name: 'discovery',
  lead: ({ state, scope }) => {
    const backlog = new Backlog(state, scope.signal, DISCOVERY_INPUTS);
    return {
      beforeTasks: (draft, pass) =>
        backlog.work(draft, (names) => reconcileDiscoveredServices(draft, pass, names)),
    } satisfies PartWork;
  },
};
