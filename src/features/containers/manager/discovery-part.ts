import type { ManagerPart } from '../../../manager/manager-part.ts';
import { reconcileDiscoveredServices } from './discovered-services.ts';

/** Services that the labels of containers create. */
export const DISCOVERY: ManagerPart = {
  name: 'discovery',
  lead: () => ({ beforeTasks: reconcileDiscoveredServices }),
};
