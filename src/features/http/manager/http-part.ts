import type { ManagerPart } from '../../../manager/manager-part.ts';
import type { SharedAssignments } from '../../../manager/orchestration/term.ts';
import { certificateStatuses, certificateWarnings } from './certificate-status.ts';
import { httpRoutes } from './http-api.ts';
import { HttpAssignments } from './http-assignments.ts';
import { KeptCertificates } from './kept-certificates.ts';
import { chainWarnings, ownCertificate, ownCertificateChanged } from './own-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';
import { authSecretChanged, passwordProblems } from './route-passwords.ts';
import { admitToProxy, featuresOfRoutes } from './route-rules.ts';
import { httpWarnings } from './route-warnings.ts';

/** HTTP routes of services, their proxy and its certificates. */
export const HTTP_PART = {
  name: 'http',
  lead: (term) => {
    const { state, clock } = term;
    const assignments = new HttpAssignments(term);
    return {
      kept: new KeptCertificates(term),
      assign: (plain: SharedAssignments) => assignments.assign(plain),
      /** Lists the routed hosts, while the proxy exists. */
      certificates: () => (httpProxyOf(state) ? certificateStatuses(state, clock.epochMs()) : []),
    };
  },
  routes: httpRoutes,
  admit: admitToProxy,
  admitSecret: ownCertificate,
  secretChanged: (draft, change) => [
    ...ownCertificateChanged(draft, change),
    ...authSecretChanged(draft, change),
  ],
  inUse: featuresOfRoutes,
  warnings: httpWarnings,
  problems: (view, nowMs) => [
    ...certificateWarnings(view, nowMs),
    ...chainWarnings(view, nowMs),
    ...passwordProblems(view),
  ],
} as const satisfies ManagerPart;
