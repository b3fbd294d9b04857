import type { ManagerPart } from '../../../manager/manager-part.ts';
import { DiskReports } from './disk-reports.ts';
import { volumeRoutes } from './volume-routes.ts';
import { volumeWarnings } from './volume-warnings.ts';

/** The nodes' reports of their volumes, and the routes of `weft volume`. */
export const VOLUMES: ManagerPart<DiskReports> = {
  name: 'volumes',
  lead: (term) => new DiskReports(term),
  routes: volumeRoutes,
  warnings: volumeWarnings,
};
