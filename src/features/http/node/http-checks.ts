// Checks of `weft doctor`. Nodes word a fact of the cluster alike, so the doctor prints it once.

import { isInRanges } from '../../../core/net/port-ranges.ts';
import { shortList } from '../../../core/phrases.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import { type EndpointRecord, LISTENS_MAX } from '../../../node/gossip/announcements.ts';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import { routesOf } from '../../../protocol/http-protocol.ts';
import type { FailedCheck } from '../../../protocol/messages/doctor-examination.ts';
import { routeName, wantsCertificate } from '../../../protocol/options/http-routes.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';
import type { LocalProxies } from './local-proxies.ts';

export interface HttpChecksDeps {
  readonly known: Pick<AssignmentCache, 'services'>;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  readonly proxies: Pick<LocalProxies, 'service' | 'started' | 'forEach' | 'refusedHosts'>;
}

export async function checkHttp(deps: HttpChecksDeps): Promise<FailedCheck[]> {
  const { known, view, proxies } = deps;
  const routed = known.services.filter(({ http }) => http !== undefined);
  const { service: proxy } = proxies;
  if (proxy === undefined) {
    return about(
      routed.map(({ name }) => name),
      'fault',
      'http-no-proxy',
      (names) => `no proxy serves the HTTP routes of ${names}, so run "weft http enable"`,
    );
  }
  const routes = routed.flatMap(({ http }) => routesOf(http));
  const bare = routes
    .filter((one) => proxy.httpProxy?.usesAcme && wantsCertificate(one) && !one.certificateId)
    .map(({ host }) => host);
  return [
    ...(await proxyChecks(deps, proxy)),
    ...routed.flatMap((service) => portChecks(service, view)),
    ...about(
      proxies.refusedHosts,
      'fault',
      'http-certificate-refused',
      (names) => `HAProxy has refused the certificate of ${names}, so replace it`,
    ),
    ...about(
      bare.filter((host) => !host.startsWith('*')),
      'warning',
      'http-no-certificate',
      (names) => `there is no certificate for ${names} yet, so look up the reason and its remedy`,
    ),
    ...about(
      bare.filter((host) => host.startsWith('*')),
      'fault',
      'http-no-certificate',
      (names) =>
        `there is no certificate for ${names}, and a wildcard needs DNS-01, so set or check --dns-provider, or add your own`,
    ),
    ...about(
      routes.filter(({ auth, authId }) => auth && !authId).map(routeName),
      'fault',
      'http-no-passwords',
      (names) => `the secret with the passwords of ${names} is gone, so create it again`,
    ),
  ];
}

async function proxyChecks(
  { view, proxies }: HttpChecksDeps,
  { id, name }: ServiceAssignment,
): Promise<FailedCheck[]> {
  const active = [...view.ofService(id)].filter(({ record }) => record.state === 'active');
  if (active.length === 0) {
    const text = `no task of the HTTP proxy ${name} runs, so check its image and constraints, or with --runtime process install haproxy 2.6 or later`;
    return [{ severity: 'fault', code: 'http-proxy-down', text }];
  }
  // A task that starts or stops need not answer.
  const serving = new Set(active.map(({ record }) => record.taskId));
  const silent = new Set(proxies.started.filter((taskId) => serving.has(taskId)));
  await proxies
    .forEach(async (socket, taskId) => {
      if (silent.has(taskId) && (await socket.send('show version').catch(() => '')) !== '')
        silent.delete(taskId);
    })
    .catch(() => {});
  if (silent.size === 0) return [];
  const text =
    'the HTTP proxy does not answer on its socket, and gets no new routes or certificates, so replace its task';
  return [{ severity: 'fault', code: 'http-proxy-silent', text }];
}

/** Finds the routes on whose port no task listens. A service without tasks has other findings. */
function portChecks(
  { id, name, http }: ServiceAssignment,
  view: HttpChecksDeps['view'],
): FailedCheck[] {
  const records = Array.from(view.ofService(id), ({ record }) => record);
  const tasks = [...Map.groupBy(records, ({ taskId }) => taskId).values()];
  const listened = [...new Set(records.flatMap(({ listens = [] }) => listens))].sort(
    (a, b) => a - b,
  );
  const remedy =
    listened.length === 0
      ? 'make the program listen on 0.0.0.0, or correct the port with --http'
      : `correct the port with --http; the tasks listen on ${shortList(listened.map(String))}`;
  return [
    ...Map.groupBy(
      routesOf(http).filter(({ redirect }) => !redirect),
      ({ port }) => port,
    ),
  ].flatMap(([port, routes]) => {
    if (tasks.length === 0 || !tasks.every((one) => lacksPort(one, port))) return [];
    return about(
      routes.map(routeName),
      'fault',
      'http-port-closed',
      (names) => `no task of service ${name} listens on port ${port} for ${names}, so ${remedy}`,
    );
  });
}

/** Checks whether the endpoints of one task show that it does not listen on a port. */
function lacksPort(records: readonly EndpointRecord[], port: number): boolean {
  const listens = records.flatMap((record) => record.listens ?? []);
  if (listens.includes(port)) return false;
  if (records.some(({ closedPorts = [] }) => isInRanges(closedPorts, port))) return true;
  return listens.length > 0 && listens.length < LISTENS_MAX;
}

/** Returns one finding for some names, or none without a name. */
function about(
  names: readonly string[],
  severity: FailedCheck['severity'],
  code: FailedCheck['code'],
  word: (names: string) => string,
): FailedCheck[] {
  return names.length === 0
    ? []
    : [{ severity, code, text: word(shortList([...new Set(names)].sort())) }];
}
