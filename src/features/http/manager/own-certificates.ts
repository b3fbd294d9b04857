// Certificates that users bring in secrets.

import { shortList } from '../../../core/phrases.ts';
import { requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { isTemplate } from '../../../manager/spec/content-spec.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { SecretChange } from '../../../manager/state/part-rules.ts';
import type { SecretRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import type { ContentSpec } from '../../../protocol/docker/docker-api.ts';
import { NAMESPACE_LABEL } from '../../../protocol/docker/namespace.ts';
import { invalid } from '../../../protocol/http/manager-error.ts';
import { CERTIFICATE_OPTION, HTTP_WARNING } from '../../../protocol/options/http-routes.ts';
import type { CertificateMaker } from '../../../protocol/pki/authority.ts';
import { covers, isValidAt } from '../../../protocol/pki/site-certificate.ts';
import { acmeSettingsOf } from './acme-schedule.ts';
import { type Candidate, candidateOf, hostCertificates } from './host-certificates.ts';
import { useOf } from './kept-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';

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
  certificates: Pick<CertificateMaker, 'readOwn'>,
  before?: SecretRecord,
): Pick<SecretRecord, 'certificate'> {
  const { label, gate } = CERTIFICATE_OPTION;
  if (spec.Labels?.[label] !== 'true') return {};
  // An earlier weft may have accepted more, and its certificates stay in use.
  if (before?.certificate) return { certificate: before.certificate };
  const action = `use secret ${spec.Name} as a certificate`;
  requireManagerFeature(view, gate.feature, action);
  if (isTemplate(spec)) throw invalid(`Cannot ${action}: expected no template`, 'Templating');
  try {
    const { certificate, isPlainPem } = certificates.readOwn(atob(spec.Data));
    // An older leader would send the secret itself to the nodes.
    if (!isPlainPem)
      requireManagerFeature(view, 'http-options', `${action} unless it is plain PEM`);
    return { certificate };
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalid(`Cannot ${action}: ${error.message}`, 'Data');
  }
}

/** Keeps a certificate that goes away until ACME has replaced it. Warns of what clients will see. */
export function ownCertificateChanged(draft: Draft, change: SecretChange): string[] {
  const { before, after, isFinal, nowMs } = change;
  const [old, added] = [before && candidateOf(before), after && candidateOf(after)];
  const warnings: string[] = [];
  if (added && !old) {
    warnings.push(...flawsOf(added, nowMs));
    // A stack creates its routes after its secrets.
    if (after?.spec.Labels[NAMESPACE_LABEL] === undefined)
      warnings.push(...unusedNote(draft, added, nowMs));
  } else if (old && !added && httpProxyOf(draft) !== undefined) {
    if (!isFinal && acmeSettingsOf(draft) !== undefined) warnings.push(...keep(draft, old, nowMs));
    warnings.push(...lossWarning(draft, old, nowMs));
  }
  return warnings.map((warning) => HTTP_WARNING + warning);
}

function flawsOf(own: Candidate, nowMs: number): string[] {
  const flaws = [
    own.missingIssuer !== undefined && lacksIssuer(own),
    own.rareKey &&
      `has a key of type ${own.rareKey}, which browsers refuse: use RSA, P-256 or P-384`,
    nowMs < own.notBeforeMs && `is not valid before ${new Date(own.notBeforeMs).toISOString()}`,
    own.notAfterMs <= nowMs && `has expired at ${new Date(own.notAfterMs).toISOString()}`,
  ];
  return flaws.flatMap((flaw) => (flaw ? `the certificate in secret ${own.secret} ${flaw}` : []));
}

function lacksIssuer({ missingIssuer }: Candidate): string {
  return `lacks its issuer "${missingIssuer}", so clients may refuse it: add that CA's certificate, as fullchain.pem does`;
}

function unusedNote(view: StateView, own: Candidate, nowMs: number): string[] {
  const hosts = [...hostCertificates(view, nowMs).byHost.keys()];
  if (hosts.length === 0 || hosts.some((host) => covers(own, host))) return [];
  return [
    `the certificate in secret ${own.secret} covers no route yet: it is for ${shortList(own.names)}`,
  ];
}

function keep(draft: Draft, old: Candidate & { secret: string }, nowMs: number): string[] {
  draft.save('kept-certificates', old);
  const use = useOf(old, hostCertificates(draft, nowMs), nowMs);
  if (use === 'ended') {
    draft.drop('kept-certificates', old.id);
    return [];
  }
  const stay =
    use === 'serving'
      ? 'serves until ACME has replaced it'
      : 'stays for an hour, in case a route needs it';
  return [`the certificate of secret ${old.secret} ${stay}: ${howToEnd(old.secret)}`];
}

function howToEnd(secret: string): string {
  return `"weft secret rm --now ${secret}" deletes it at once`;
}

function lossWarning(view: StateView, old: Candidate, nowMs: number): string[] {
  const { byHost, plainHosts } = hostCertificates(view, nowMs);
  const lost = [...byHost]
    .filter(([host, used]) => covers(old, host) && !(used && isValidAt(used, nowMs)))
    .map(([host]) => host)
    .sort();
  if (lost.length === 0) return [];
  const usesAcme = acmeSettingsOf(view) !== undefined;
  const isPlain = lost.every((host) => !byHost.get(host) && (!usesAcme || plainHosts.has(host)));
  const effect = isPlain ? 'plain HTTP replaces HTTPS' : 'HTTPS fails';
  return [
    `without the certificate of secret ${old.secret}, ${effect} for ${shortList(lost)}: put a new one into ${OWN}`,
  ];
}

/** Describes the hosts whose certificates lack an issuer. */
export function chainWarnings(view: StateView, nowMs: number): string[] {
  if (httpProxyOf(view) === undefined) return [];
  const hosts = [...hostCertificates(view, nowMs).byHost]
    .flatMap(([host, used]) => (used?.missingIssuer === undefined ? [] : host))
    .sort();
  if (hosts.length === 0) return [];
  return [`A certificate lacks its issuer, for ${shortList(hosts)}. For the remedy: weft http ls`];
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
  if (used.keptFrom !== undefined) {
    return `This certificate serves until ACME has replaced it: ${howToEnd(used.keptFrom)}.`;
  }
  const certificate = `The certificate in secret ${used.secret}`;
  if (nowMs < used.notBeforeMs) return `${certificate} is not valid yet: check the clocks.`;
  if (!isExpiring(used, nowMs)) {
    return used.missingIssuer === undefined ? undefined : `${certificate} ${lacksIssuer(used)}.`;
  }
  const state = used.notAfterMs <= nowMs ? 'has expired' : 'expires soon';
  return `${certificate} ${state}: put a new one into ${OWN}.`;
}
