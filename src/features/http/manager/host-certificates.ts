import type { StateView } from '../../../manager/state/cluster-state.ts';
import { type Index, subsetOf } from '../../../manager/state/record-indexes.ts';
import type { NodeRecord, SecretRecord } from '../../../manager/state/records.ts';
import { isLive } from '../../../manager/state/task-states.ts';
import { wantsCertificate } from '../../../protocol/options/http-routes.ts';
import {
  isValidAt,
  namesCovering,
  type OwnCertificate,
  type SiteCertificate,
} from '../../../protocol/pki/site-certificate.ts';
import type { ContentAssignment } from '../../../protocol/session-protocol.ts';
import { acmeSettingsOf } from './acme-schedule.ts';
import { usesDns } from './dns-orders.ts';
import { httpProxyOf } from './proxy-lookup.ts';

/** Longest rest of a timer that waits for a date. The wall clock may jump meanwhile. */
export const DATE_CHECK_MS = 600_000;

/** Longest time before the end of an own certificate from which ACME replaces it. */
const HANDOVER_MS_MAX = 30 * 24 * 3_600_000;

/** End of the name that a removed secret has while its certificate serves. No real name has a space. */
export const REMOVED = ' (removed)';

export const ROUTED_SERVICES: Index<'services'> = subsetOf(
  'services',
  ({ routes }) => routes !== undefined,
);
const CERTIFICATE_SECRETS = subsetOf('secrets', ({ certificate }) => certificate !== undefined);

/** Certificate that may serve a host. `data` includes the key. */
export interface Candidate extends Omit<OwnCertificate, 'data'>, ContentAssignment {
  /** Name of the secret, or `NAME (removed)`. Absent if weft has ordered the certificate. */
  readonly secret?: string;
  /** Name of the secret, if it or its label is gone and the certificate awaits its successor. */
  readonly keptFrom?: string;
}

export interface HostCertificates {
  /** Certificate in use by routed host name. BOUNDED by the routes. */
  readonly byHost: ReadonlyMap<string, Candidate | undefined>;
  /** Hosts that get no order, because all their routes are for plain HTTP. */
  readonly plainHosts: ReadonlySet<string>;
  /** Time at which a certificate begins or ends, so that the choice may change. */
  readonly changesAtMs: number;
}

/** Returns the certificate of a secret, if it has one. */
export function candidateOf({
  id,
  spec,
  certificate,
}: SecretRecord): (Candidate & { secret: string }) | undefined {
  if (certificate === undefined) return undefined;
  const { data } = certificate;
  // A task on the proxy's node may mount the secret itself, and one ID has one content.
  const content = data === undefined ? { id, data: spec.Data } : { id: `${id}-pem`, data };
  return { ...certificate, ...content, secret: spec.Name };
}

export function hostCertificates(view: StateView, nowMs: number): HostCertificates {
  const ownOf = byHostName(
    [...view.select(CERTIFICATE_SECRETS)].flatMap((one) => candidateOf(one) ?? []),
  );
  const keptOf = byHostName(
    [...view.all('kept-certificates')]
      .filter((one) => isValidAt(one, nowMs))
      .map((one) => ({ ...one, secret: one.secret + REMOVED, keptFrom: one.secret })),
  );
  const isOwnOnly = httpProxyOf(view) !== undefined && acmeSettingsOf(view) === undefined;
  const routes = [...view.select(ROUTED_SERVICES)].flatMap(({ routes = [] }) => routes);
  const hosts = new Set(routes.map(({ host }) => host));
  const plainHosts = hosts.difference(
    new Set(routes.filter(wantsCertificate).map(({ host }) => host)),
  );
  const byHost = new Map<string, Candidate | undefined>();
  let changesAtMs = Number.POSITIVE_INFINITY;
  for (const host of hosts) {
    const own = ownOf(host);
    // A wildcard's certificate goes on serving a name that gets a route of its own.
    const issued = isOwnOnly
      ? []
      : namesCovering(host).flatMap((name) => view.find('certificates', name)?.issued ?? []);
    const kept = !isOwnOnly && canOrder(view, plainHosts, host) ? keptOf(host) : [];
    byHost.set(host, choose({ own, issued, kept }, nowMs));
    const dates = [...own, ...issued, ...kept].flatMap((one) => [one.notBeforeMs, one.notAfterMs]);
    for (const atMs of [...dates, ...own.map(handoverAtMs)])
      if (atMs > nowMs) changesAtMs = Math.min(changesAtMs, atMs);
  }
  return { byHost, plainHosts, changesAtMs };
}

/** Returns a function that lists the certificates which cover a host. */
function byHostName(candidates: readonly Candidate[]): (host: string) => Candidate[] {
  const all = candidates.flatMap((candidate) =>
    candidate.names.map((name) => ({ name, candidate })),
  );
  const byName = Map.groupBy(all, ({ name }) => name);
  return (host) =>
    namesCovering(host)
      .flatMap((name) => byName.get(name) ?? [])
      .map(({ candidate }) => candidate);
}

/**
 * Chooses a valid certificate: an own one until its hand-over, then the own or ordered one that
 * lasts longest, and then a kept one. Without any, an own one wins again.
 */
function choose(
  { own, issued, kept }: Record<'own' | 'issued' | 'kept', readonly Candidate[]>,
  nowMs: number,
): Candidate | undefined {
  const latest = (all: readonly Candidate[]) =>
    all.toSorted((a, b) => b.notAfterMs - a.notAfterMs || (a.id < b.id ? -1 : 1))[0];
  const valid = (all: readonly Candidate[]) => latest(all.filter((one) => isValidAt(one, nowMs)));
  const fresh = own.filter((one) => nowMs < handoverAtMs(one));
  return valid(fresh) ?? valid([...own, ...issued]) ?? valid(kept) ?? latest(own) ?? latest(issued);
}

/** Returns the start of the last third of an own certificate's life, or of its last 30 days. */
function handoverAtMs({ notBeforeMs, notAfterMs }: SiteCertificate): number {
  return notAfterMs - Math.min(Math.round((notAfterMs - notBeforeMs) / 3), HANDOVER_MS_MAX);
}

/** HTTP-01 cannot validate a wildcard. */
function canOrder(view: StateView, plainHosts: ReadonlySet<string>, host: string): boolean {
  return !plainHosts.has(host) && (!host.startsWith('*') || usesDns(view, host));
}

/** Checks whether a host relies on ACME, now or at the end of its own certificate. */
export function needsOrders(
  view: StateView,
  { byHost, plainHosts }: HostCertificates,
  host: string,
  nowMs: number,
): boolean {
  if (!canOrder(view, plainHosts, host)) return false;
  const used = byHost.get(host);
  if (used?.secret === undefined || used.keptFrom !== undefined) return true;
  return !isValidAt(used, nowMs) || nowMs >= handoverAtMs(used);
}

/** Lists the ready nodes on which a task of the proxy runs. */
export function proxyNodes(view: StateView): NodeRecord[] {
  return [...view.tasksOfService(httpProxyOf(view)?.id ?? '')]
    .filter((task) => isLive(task) && task.status.state === 'running')
    .flatMap(({ nodeId = '' }) => view.find('nodes', nodeId) ?? [])
    .filter(({ state }) => state === 'ready');
}
