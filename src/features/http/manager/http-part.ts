import type { ManagerPart } from '../../../manager/manager-part.ts';
import { requireManagerFeature } from '../../../manager/objects/node-features.ts';
import type { SharedAssignments } from '../../../manager/orchestration/term.ts';
import { isTemplate } from '../../../manager/spec/content-spec.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { httpNetworkOf } from '../../../manager/state/lookup.ts';
import type { SecretRecord } from '../../../manager/state/records.ts';
import type { ContentSpec } from '../../../protocol/docker/docker-api.ts';
import { invalid } from '../../../protocol/http/manager-error.ts';
import { CERTIFICATE_OPTION } from '../../../protocol/options/http-routes.ts';
import type { AcmeClient } from '../../../protocol/pki/acme.ts';
import type { CertificateMaker } from '../../../protocol/pki/authority.ts';
import { AcmeOrders } from './acme-orders.ts';
import { certificateStatuses, certificateWarnings } from './certificate-status.ts';
import { httpRoutes, httpWarnings } from './http-api.ts';
import { HttpAssignments } from './http-assignments.ts';
import { httpProxyOf } from './proxy-lookup.ts';
import { admitToProxy } from './route-rules.ts';

/** HTTP routes of services, their proxy and its certificates. */
export const HTTP_PART = {
  name: 'http',
  lead: (term) => {
    const { state, clock } = term;
    const assignments = new HttpAssignments(term);
    return {
      assign: (plain: SharedAssignments) => assignments.assign(plain),
      /** Lists the routed hosts, while the proxy exists. */
      certificates: () => (httpProxyOf(state) ? certificateStatuses(state, clock.epochMs()) : []),
    };
  },
  routes: httpRoutes,
  admit: admitToProxy,
  admitSecret: ownCertificate,
  inUse: (view) =>
    httpNetworkOf(view)
      ? [{ feature: 'http-routes', user: 'HTTP routes', joinRefusal: 'with HTTP routes' }]
      : [],
  warnings: httpWarnings,
  problems: certificateWarnings,
} as const satisfies ManagerPart;

/** Returns the part that orders the proxy's certificates. */
export function acmePart(client: AcmeClient): ManagerPart {
  return { name: 'acme', lead: (term) => new AcmeOrders(term, client) };
}

/**
 * Returns the record's field for a secret that is labeled as a certificate.
 *
 * @throws {ManagerError} INVALID unless the HTTP proxy can use it. No message quotes the data.
 */
function ownCertificate(
  view: StateView,
  spec: ContentSpec,
  certificates: Pick<CertificateMaker, 'readSite'>,
): Pick<SecretRecord, 'certificate'> {
  const { label, gate } = CERTIFICATE_OPTION;
  if (spec.Labels?.[label] !== 'true') return {};
  const action = `use secret ${spec.Name} as a certificate`;
  requireManagerFeature(view, gate.feature, action);
  if (isTemplate(spec)) throw invalid(`Cannot ${action}: expected no template`, 'Templating');
  try {
    return { certificate: certificates.readSite(atob(spec.Data)) };
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalid(`Cannot ${action}: ${error.message}`, 'Data');
  }
}
