import { requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { isTemplate } from '../../../manager/spec/content-spec.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { SecretRecord } from '../../../manager/state/records.ts';
import type { ContentSpec } from '../../../protocol/docker/docker-api.ts';
import { invalid } from '../../../protocol/http/manager-error.ts';
import { CERTIFICATE_OPTION } from '../../../protocol/options/http-routes.ts';
import type { CertificateMaker } from '../../../protocol/pki/authority.ts';

/**
 * Returns the record's field for a secret that is labeled as a certificate.
 *
 * @throws {ManagerError} INVALID unless the HTTP proxy can use it. No message quotes the data.
 */
export function ownCertificate(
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
