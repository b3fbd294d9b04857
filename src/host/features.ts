import { ADDRESSES } from '../features/addresses/addresses-feature.ts';
import { CNI } from '../features/cni/cni-feature.ts';
import { CONDITIONS } from '../features/conditions/conditions-feature.ts';
import { CONTAINERS } from '../features/containers/containers-feature.ts';
import { DASHBOARD } from '../features/dashboard/dashboard-feature.ts';
import { DIAGNOSTICS } from '../features/diagnostics/diagnostics-feature.ts';
import { DOCTOR } from '../features/doctor/doctor-feature.ts';
import { FLOWS } from '../features/flows/flows-feature.ts';
import { HTTP } from '../features/http/http-feature.ts';
import { LOAD } from '../features/load/load-feature.ts';
import { MULTICAST } from '../features/multicast/multicast-feature.ts';
import { OUTLIERS } from '../features/outliers/outliers-feature.ts';
import { PROXIES } from '../features/proxies/proxies-feature.ts';
import { RECORDER } from '../features/recorder/recorder-feature.ts';
import { SHUTDOWN } from '../features/shutdown/shutdown-feature.ts';
import type { Feature } from '../node/feature.ts';

/** Features of every node. Each may use those before it. Hooks run in this order. */
export const FEATURES: readonly Feature[] = [
  MULTICAST,
  ADDRESSES,
  CONTAINERS,
  CONDITIONS,
  CNI,
  OUTLIERS,
  FLOWS,
  PROXIES,
  HTTP,
  LOAD,
  SHUTDOWN,
  DIAGNOSTICS,
  DOCTOR,
  RECORDER,
  DASHBOARD,
];
