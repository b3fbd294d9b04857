import type { Loop } from '../../../core/scope.ts';
import type {
  PartWork,
  SharedAssignments,
  TermContext,
} from '../../../manager/orchestration/term.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';
import { acmeSettingsOf } from './acme-schedule.ts';
import { DATE_CHECK_MS, type HostCertificates, hostCertificates } from './host-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';

const TABLES = ['secrets', 'certificates', 'acme-accounts'] as const;

type Shared = Pick<SharedAssignments, 'services' | 'proxyContents'>;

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
    const result = {
      services: new Map(Array.from(plain.services, ([id, one]) => [id, this.#extend(one, byHost)])),
      proxyContents: {
        serviceId: proxy.id,
        contents: new Map(used.map(({ id, data }) => [id, () => ({ id, data })])),
      },
    };
    this.#last = { plain, revision, untilMs: changesAtMs, result };
    this.#dates.wake();
    return result;
  }

  #extend(service: ServiceAssignment, byHost: HostCertificates['byHost']): ServiceAssignment {
    const { http, httpProxy } = service;
    if (httpProxy !== undefined) {
      const { state } = this.#term;
      const { thumbprint } =
        state.find('acme-accounts', acmeSettingsOf(state)?.directory ?? '') ?? {};
      return thumbprint ? { ...service, httpProxy: { ...httpProxy, thumbprint } } : service;
    }
    if (http === undefined) return service;
    const ids = http.routes.map(({ host }) => byHost.get(host)?.id);
    const [text, known] = this.#services.get(service) ?? [];
    if (known !== undefined && text === ids.join()) return known;
    const routes = http.routes.map((route, at) => {
      const certificateId = ids[at];
      return certificateId === undefined ? route : { ...route, certificateId };
    });
    const result = { ...service, http: { ...http, routes } };
    this.#services.set(service, [ids.join(), result]);
    return result;
  }
}
