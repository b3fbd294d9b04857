// Certificates that users bring in secrets.

import { requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { isTemplate } from '../../../manager/spec/content-spec.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { SecretRecord } from '../../../manager/state/records.ts';
import type { ContentSpec } from '../../../protocol/docker/docker-api.ts';
import { invalid } from '../../../protocol/http/manager-error.ts';
import { CERTIFICATE_OPTION } from '../../../protocol/options/http-routes.ts';
import type { CertificateMaker } from '../../../protocol/pki/authority.ts';
import type { Candidate } from './host-certificates.ts';

/** A certificate deserves a warning in the last sixth of its life, but no earlier than this. */
const EXPIRY_WARNING_MS_MAX = 14 * 24 * 3_600_000;
export const OWN = 'a secret with the label weft.certificate=true';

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

export function isExpiring({ notBeforeMs, notAfterMs }: Candidate, nowMs: number): boolean {
  return notAfterMs - nowMs < Math.min((notAfterMs - notBeforeMs) / 6, EXPIRY_WARNING_MS_MAX);
}

export function ownProblem(
  host: string,
  used: Candidate | undefined,
  usesAcme: boolean,
  nowMs: number,
): string | undefined {
  if (used === undefined && usesAcme && host.startsWith('*')) {
    return `HTTP-01 cannot validate a wildcard: use --dns-provider, or put its certificate into ${OWN}.`;
  }
  if (used?.secret === undefined) return undefined;
  const certificate = `The certificate in secret ${used.secret}`;
  if (nowMs < used.notBeforeMs) return `${certificate} is not valid yet: check the clocks.`;
  if (!isExpiring(used, nowMs)) return undefined;
  const state = used.notAfterMs <= nowMs ? 'has expired' : 'expires soon';
  return `${certificate} ${state}: put a new one into ${OWN}.`;
}
