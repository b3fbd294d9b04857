import type { StateView } from '../../../manager/state/cluster-state.ts';
import { type Index, subsetOf } from '../../../manager/state/record-indexes.ts';
import type { NodeRecord } from '../../../manager/state/records.ts';
import { isLive } from '../../../manager/state/task-states.ts';
import { wantsCertificate } from '../../../protocol/options/http-routes.ts';
import {
  isValidAt,
  namesCovering,
  type SiteCertificate,
} from '../../../protocol/pki/site-certificate.ts';
import type { ContentAssignment } from '../../../protocol/session-protocol.ts';
import { acmeSettingsOf } from './acme-schedule.ts';
import { usesDns } from './dns-orders.ts';
import { httpProxyOf } from './proxy-lookup.ts';

/** Longest rest of a timer that waits for a date. The wall clock may jump meanwhile. */
export const DATE_CHECK_MS = 600_000;

export const ROUTED_SERVICES: Index<'services'> = subsetOf(
  'services',
  ({ routes }) => routes !== undefined,
);
const CERTIFICATE_SECRETS = subsetOf('secrets', ({ certificate }) => certificate !== undefined);

/** Certificate that may serve a host. `data` includes the key. */
export interface Candidate extends SiteCertificate, ContentAssignment {
  /** Name of the secret. Absent if weft has ordered the certificate. */
  readonly secret?: string;
}

export interface HostCertificates {
  /** Certificate in use by routed host name. BOUNDED by the routes. */
  readonly byHost: ReadonlyMap<string, Candidate | undefined>;
  /** Hosts that get no order, because all their routes are for plain HTTP. */
  readonly plainHosts: ReadonlySet<string>;
  /** Time at which a certificate begins or ends, so that the choice may change. */
  readonly changesAtMs: number;
}

/** Chooses each host's certificate: a valid one first, then an own one, then the latest expiry. */
export function hostCertificates(view: StateView, nowMs: number): HostCertificates {
  const own = [...view.select(CERTIFICATE_SECRETS)].flatMap(({ id, spec, certificate }) => {
    const candidate = certificate && { ...certificate, id, data: spec.Data, secret: spec.Name };
    return candidate?.names.map((name) => ({ name, candidate })) ?? [];
  });
  const byName = Map.groupBy(own, ({ name }) => name);
  const rank = (one: Candidate): number =>
    2 * Number(isValidAt(one, nowMs)) + Number(one.secret !== undefined);
  const isOwnOnly = httpProxyOf(view) !== undefined && acmeSettingsOf(view) === undefined;
  const byHost = new Map<string, Candidate | undefined>();
  let changesAtMs = Number.POSITIVE_INFINITY;
  const routes = [...view.select(ROUTED_SERVICES)].flatMap(({ routes = [] }) => routes);
  for (const { host } of routes) {
    const issued = isOwnOnly ? undefined : view.find('certificates', host)?.issued;
    const candidates = namesCovering(host)
      .flatMap((name) => byName.get(name) ?? [])
      .map(({ candidate }): Candidate => candidate)
      .concat(issued ?? [])
      .sort((a, b) => rank(b) - rank(a) || b.notAfterMs - a.notAfterMs || (a.id < b.id ? -1 : 1));
    byHost.set(host, candidates[0]);
    for (const atMs of candidates.flatMap((one) => [one.notBeforeMs, one.notAfterMs]))
      if (atMs > nowMs) changesAtMs = Math.min(changesAtMs, atMs);
  }
  const secure = new Set(routes.filter(wantsCertificate).map(({ host }) => host));
  return { byHost, plainHosts: new Set(byHost.keys()).difference(secure), changesAtMs };
}

/** Checks whether a host relies on ACME. HTTP-01 cannot validate a wildcard. */
export function needsOrders(
  view: StateView,
  { byHost, plainHosts }: HostCertificates,
  host: string,
  nowMs: number,
): boolean {
  if (plainHosts.has(host) || (host.startsWith('*') && !usesDns(view, host))) return false;
  const used = byHost.get(host);
  return used?.secret === undefined || !isValidAt(used, nowMs);
}

/** Lists the ready nodes on which a task of the proxy runs. */
export function proxyNodes(view: StateView): NodeRecord[] {
  return [...view.tasksOfService(httpProxyOf(view)?.id ?? '')]
    .filter((task) => isLive(task) && task.status.state === 'running')
    .flatMap(({ nodeId = '' }) => view.find('nodes', nodeId) ?? [])
    .filter(({ state }) => state === 'ready');
}
