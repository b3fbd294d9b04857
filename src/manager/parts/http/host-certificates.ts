import { isValidAt, namesCovering, type SiteCertificate } from '../../../pki/site-certificate.ts';
import type { ContentAssignment } from '../../../protocol/session-protocol.ts';
import type { StateView } from '../../state/cluster-state.ts';

/** Certificate that may serve a host. `data` includes the key. */
export interface Candidate extends SiteCertificate, ContentAssignment {
  /** Name of the secret. Absent if weft has ordered the certificate. */
  readonly secret?: string;
}

export interface HostCertificates {
  /** Certificate in use by routed host name. BOUNDED by the routes. */
  readonly byHost: ReadonlyMap<string, Candidate | undefined>;
  /** Time at which a certificate begins or ends, so that the choice may change. */
  readonly changesAtMs: number;
}

/** Chooses each host's certificate: a valid one first, then an own one, then the latest expiry. */
export function hostCertificates(view: StateView, nowMs: number): HostCertificates {
  const own = [...view.all('secrets')].flatMap(({ id, spec, certificate }) => {
    const candidate = certificate && { ...certificate, id, data: spec.Data, secret: spec.Name };
    return candidate?.names.map((name) => ({ name, candidate })) ?? [];
  });
  const byName = Map.groupBy(own, ({ name }) => name);
  const rank = (one: Candidate): number =>
    2 * Number(isValidAt(one, nowMs)) + Number(one.secret !== undefined);
  const byHost = new Map<string, Candidate | undefined>();
  let changesAtMs = Number.POSITIVE_INFINITY;
  for (const { host } of [...view.all('services')].flatMap(({ routes = [] }) => routes)) {
    const candidates = namesCovering(host)
      .flatMap((name) => byName.get(name) ?? [])
      .map(({ candidate }) => candidate)
      .sort((a, b) => rank(b) - rank(a) || b.notAfterMs - a.notAfterMs || (a.id < b.id ? -1 : 1));
    byHost.set(host, candidates[0]);
    for (const atMs of candidates.flatMap((one) => [one.notBeforeMs, one.notAfterMs]))
      if (atMs > nowMs) changesAtMs = Math.min(changesAtMs, atMs);
  }
  return { byHost, changesAtMs };
}
