import type { Feature } from '../node/feature.ts';
import { ADDRESSES } from './addresses/node/addresses-feature.ts';
import { OUTLIERS } from './balancing/node/outliers-feature.ts';
import { CNI } from './cni/node/cni-feature.ts';
import { CONDITIONS } from './conditions/node/conditions-feature.ts';
import { CONTAINERS } from './containers/node/containers-feature.ts';
import { DASHBOARD } from './dashboard/node/dashboard-feature.ts';
import { DIAGNOSTICS } from './diagnostics/node/diagnostics-feature.ts';
import { RECORDER } from './diagnostics/recorder/recorder-feature.ts';
import { DOCTOR } from './doctor/node/doctor-feature.ts';
import { EXEC } from './exec/node/exec-feature.ts';
import { FLOWS } from './flows/node/flows-feature.ts';
import { HTTP } from './http/node/http-feature.ts';
import { MULTICAST } from './multicast/node/multicast-feature.ts';
import { PROXIES } from './proxy-delay/node/proxies-feature.ts';
import { LOAD } from './scaling/node/load-feature.ts';
import { SHUTDOWN } from './shutdown/node/shutdown-feature.ts';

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
  LOAD,
  HTTP,
  EXEC,
  SHUTDOWN,
  DIAGNOSTICS,
  DOCTOR,
  RECORDER,
  DASHBOARD,
];
