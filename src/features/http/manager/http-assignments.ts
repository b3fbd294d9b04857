import type { Loop } from '../../../core/scope.ts';
import type {
  PartWork,
  SharedAssignments,
  TermContext,
} from '../../../manager/orchestration/term.ts';
import { httpAssignment, routesOf } from '../../../protocol/http-protocol.ts';
import type { ContentAssignment, ServiceAssignment } from '../../../protocol/session-protocol.ts';
import { acmeSettingsOf } from './acme-schedule.ts';
import { openTokens } from './challenge-tokens.ts';
import {
  DATE_CHECK_MS,
  type HostCertificates,
  hostCertificates,
  ROUTED_SERVICES,
} from './host-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';
import { authSecretsOf } from './route-passwords.ts';

const TABLES = ['secrets', 'certificates', 'kept-certificates', 'acme-accounts'] as const;

type Shared = Pick<SharedAssignments, 'services' | 'proxyContents'>;
type ProxyContents = NonNullable<Shared['proxyContents']>;

/** Builder of the certificates and of the account's thumbprint in the assignments. */
export class HttpAssignments implements PartWork {
  readonly #term: TermContext;
  readonly #dates: Loop;
  /** Last result for each service, with the text of its additions. */
  readonly #services = new WeakMap<ServiceAssignment, [string, ServiceAssignment]>();
  #last: { plain: Shared; revision: number; untilMs: number; result: Shared } | undefined;

  constructor(term: TermContext) {
    this.#term = term;
    this.#dates = term.scope.loop('dates of certificates', () => {
      const leftMs = (this.#last?.untilMs ?? Number.POSITIVE_INFINITY) - term.clock.epochMs();
      if (leftMs <= 0) return term.reassign();
      return Number.isFinite(leftMs) ? Math.min(leftMs, DATE_CHECK_MS) : undefined;
    });
  }

  assign(plain: Shared): Partial<Shared> {
    const { state, clock } = this.#term;
    const proxy = httpProxyOf(state);
    if (proxy === undefined) {
      this.#last = undefined;
      return {};
    }
    const nowMs = clock.epochMs();
    const revision = Math.max(...TABLES.map((table) => state.changedAt(table)));
    const last = this.#last;
    const isSame = last?.plain.services === plain.services && last.revision === revision;
    if (isSame && nowMs < last.untilMs) return last.result;
    const { byHost, changesAtMs } = hostCertificates(state, nowMs);
    const used = [...byHost.values()].filter((one) => one !== undefined);
    const authSecrets = authSecretsOf(state);
    const services = new Map(plain.services);
    for (const { id } of [proxy, ...state.select(ROUTED_SERVICES)]) {
      const service = plain.services.get(id);
      if (service !== undefined) services.set(id, this.#extend(service, byHost, authSecrets));
    }
    const result = {
      services,
      proxyContents: this.#contentsOf(proxy.id, [...used, ...authSecrets.values()]),
    };
    this.#last = { plain, revision, untilMs: changesAtMs, result };
    this.#dates.wake();
    return result;
  }

  /** Keeps the last result if it is equal, because a new one rebuilds the contents of every node. */
  #contentsOf(serviceId: string, used: readonly ContentAssignment[]): ProxyContents {
    const contents = new Map(used.map(({ id, data }) => [id, () => ({ id, data })]));
    const known = this.#last?.result.proxyContents;
    const isSame =
      known?.serviceId === serviceId &&
      known.contents.size === contents.size &&
      used.every(({ id }) => known.contents.has(id));
    return isSame ? known : { serviceId, contents };
  }

  #extend(
    service: ServiceAssignment,
    byHost: HostCertificates['byHost'],
    authSecrets: ReadonlyMap<string, ContentAssignment>,
  ): ServiceAssignment {
    const { http, httpProxy } = service;
    if (httpProxy !== undefined) {
      const { state } = this.#term;
      const { thumbprint } =
        state.find('acme-accounts', acmeSettingsOf(state)?.directory ?? '') ?? {};
      if (thumbprint === undefined) return service;
      const tokens = openTokens(state);
      const answers = { thumbprint, ...(tokens.length > 0 && { tokens }) };
      return { ...service, httpProxy: { ...httpProxy, ...answers } };
    }
    if (http === undefined) return service;
    const ids = routesOf(http).map(({ host, auth = '' }) => {
      const [certificateId, authId] = [byHost.get(host)?.id, authSecrets.get(auth)?.id];
      return { ...(certificateId && { certificateId }), ...(authId && { authId }) };
    });
    const text = JSON.stringify(ids);
    const [knownText, known] = this.#services.get(service) ?? [];
    if (known !== undefined && knownText === text) return known;
    const routes = routesOf(http).map((route, at) => ({ ...route, ...ids[at] }));
    const result = { ...service, http: httpAssignment(http.vip, routes) };
    this.#services.set(service, [text, result]);
    return result;
  }
}
