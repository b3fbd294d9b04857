import { isSameJson } from '../../../core/json-values.ts';
import { Selection } from '../../../core/list-changes.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import { KeptDescriptors } from '../../../io/linux/netns-descriptors.ts';
import type { Node } from '../../../node/node.ts';
import type { ProxyAssignment } from '../../../protocol/http-protocol.ts';
import { routesOf } from '../../../protocol/http-protocol.ts';
import { formatRoutes, HTTP_PROXY_NAME } from '../../../protocol/options/http-routes.ts';
import type {
  NodeDescription,
  ServiceAssignment,
  TaskAssignment,
} from '../../../protocol/session-protocol.ts';
import { withEarlierOptions } from './option-entries.ts';
import { ProxyRefusal, ProxySocket } from './proxy-socket.ts';
import { RouteMap } from './route-map.ts';

/** Intervals between attempts to reach a proxy that starts, and one that has worked before. */
const RETRY_MS = 50;
const STOPPING_RETRY_MS = 500;
/** Time after which a proxy without a socket counts as a fault. */
const START_MS_MAX = 30_000;
/** Errors of a proxy that does not listen yet, or no longer. */
const ABSENT = new Set(['ECONNREFUSED', 'ECONNRESET', 'EPIPE', 'ENOENT', 'ESRCH']);

const NO_ROUTES = 'no routes';

/** State of one HAProxy, as far as this agent has set it. */
interface Proxy {
  /** IDs of the certificates by host name, empty for an earlier agent's. BOUNDED by the routes. */
  certificates: Map<string, string> | undefined;
  /** Certificates that HAProxy has refused, by host name. BOUNDED by the routes. */
  readonly refused: Map<string, { readonly id: string; readonly reason: string }>;
  map: string | undefined;
  /** Protected routes in the map, as text. `NO_ROUTES` for a new task, and undefined if unknown. */
  protection: string | undefined;
  readonly loaded: PromiseWithResolvers<void>;
  readonly sockets: KeptDescriptors;
}

type ChallengeAnswers = Pick<NodeDescription, 'acmeThumbprint' | 'acmeTokens'>;

export type LocalProxiesDeps = Pick<Node, 'known' | 'view' | 'tasks' | 'inNetnsOf' | 'session'>;

/** Loader of routes and certificates into this node's tasks of the HTTP proxy. */
export class LocalProxies {
  readonly #node: LocalProxiesDeps;
  readonly #scope: Scope;
  readonly #routeMap: RouteMap;
  readonly #loop: Loop;
  /** Proxies by task ID. BOUNDED by the tasks of this node. */
  readonly #proxies = new Map<string, Proxy>();
  readonly #services = new Selection<ServiceAssignment>(({ httpProxy }) => httpProxy !== undefined);
  #service: ServiceAssignment | undefined;
  /** Secrets of the option `auth` by ID, undefined until received. BOUNDED by the routes. */
  #passwords = new Map<string, Uint8Array | undefined>();
  #answers: ChallengeAnswers = {};
  #absentSinceMs: number | undefined;
  #hasFailed = false;
  /** Callers of {@link untilCurrent}. BOUNDED by the assignments until the proxies have them. */
  readonly #waiting: (() => void)[] = [];

  constructor(node: LocalProxiesDeps, scope: Scope) {
    this.#node = node;
    this.#scope = scope;
    this.#routeMap = new RouteMap(node.view, (id) => this.#passwords.get(id));
    scope.defer(() => {
      for (const { sockets } of this.#proxies.values()) sockets.close();
    });
    this.#loop = scope.loop('HTTP routes', () => this.#run(), [RETRY_MS, 2_000]);
  }

  get service(): ServiceAssignment | undefined {
    return this.#service;
  }

  /** True if the last attempt to load the routes has failed. */
  get hasFailed(): boolean {
    return this.#hasFailed;
  }

  /** Host names whose certificate HAProxy has refused. */
  get refusedHosts(): string[] {
    return [...this.#refused.keys()];
  }

  /** Describes the certificates that HAProxy has refused. */
  get problems(): string[] {
    return Array.from(
      this.#refused,
      ([host, { reason }]) => `The certificate of ${host} is not in use; replace it. ${reason}`,
    );
  }

  get #refused(): Proxy['refused'] {
    return new Map(this.started.flatMap((id) => [...(this.#proxies.get(id)?.refused ?? [])]));
  }

  /** Thumbprint and tokens with which all proxies of this node answered at the last check. */
  get answers(): ChallengeAnswers {
    return this.#answers;
  }

  define(services: readonly ServiceAssignment[]): void {
    this.#service = this.#services.of(services)[0];
  }

  /** Brings the proxies up to date. Costs nothing in a cluster without a proxy. */
  wake(): void {
    if (this.#service !== undefined || this.#proxies.size > 0) this.#loop.wake();
  }

  /**
   * Waits for an attempt to load the current routes, and until no proxy serves with an earlier
   * protection. Returns undefined without a proxy.
   */
  untilCurrent(): Promise<void> | undefined {
    if (this.started.length + this.#waiting.length === 0) return undefined;
    this.#loop.wake();
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  /** Waits until a task has all routes and certificates. Returns undefined unless it is a proxy. */
  untilLoaded({ id, serviceId }: TaskAssignment): Promise<void> | undefined {
    if (serviceId !== this.#service?.id) return undefined;
    this.wake();
    const proxy = this.#proxyOf(id);
    proxy.protection ??= NO_ROUTES;
    return proxy.loaded.promise;
  }

  /** Runs `work` with the socket of each started proxy. Returns false if one did not listen. */
  async forEach(work: (socket: ProxySocket, taskId: string) => Promise<void>): Promise<boolean> {
    // One failure must not end the call, or the next one would run beside the remaining work.
    const results = await Promise.allSettled(
      this.started.map((taskId) =>
        this.#node.inNetnsOf(taskId, async (path) => {
          const { sockets } = this.#proxyOf(taskId);
          await work(new ProxySocket(path, sockets, this.#scope.signal), taskId);
          return true;
        }),
      ),
    );
    for (const one of results)
      if (one.status === 'rejected' && !ABSENT.has(one.reason?.code)) throw one.reason;
    return results.every((one) => one.status === 'fulfilled' && one.value === true);
  }

  /** IDs of the local tasks of the proxy that have started and not ended. */
  get started(): string[] {
    const { known, tasks } = this.#node;
    const service = this.#service;
    if (service === undefined) return [];
    return tasks.executor.statuses().flatMap(({ taskId, state }) => {
      const isStarted = state === 'starting' || state === 'running';
      const task = isStarted ? known.task(taskId) : undefined;
      return task?.serviceId === service.id && !task.isOneOff ? taskId : [];
    });
  }

  #proxyOf(taskId: string): Proxy {
    const proxy = this.#proxies.get(taskId) ?? {
      certificates: undefined,
      refused: new Map(),
      map: undefined,
      protection: undefined,
      loaded: Promise.withResolvers<void>(),
      sockets: new KeptDescriptors(),
    };
    this.#proxies.set(taskId, proxy);
    return proxy;
  }

  async #run(): Promise<number | undefined> {
    // A caller that arrives during this run may have newer assignments.
    const callers = this.#waiting.length;
    let hasFailed = true;
    try {
      const delayMs = await this.#loadAll();
      hasFailed = false;
      return delayMs;
    } finally {
      this.#hasFailed = hasFailed;
      if (this.#isProtected()) for (const resolve of this.#waiting.splice(0, callers)) resolve();
    }
  }

  /** A task that stops has closed its socket, but still takes a request on each open connection. */
  #isProtected(): boolean {
    const wanted = protectionOf(this.#node.known.services);
    const safe: (string | undefined)[] = [wanted, NO_ROUTES];
    return (
      wanted === '' || this.started.every((id) => safe.includes(this.#proxies.get(id)?.protection))
    );
  }

  async #loadAll(): Promise<number | undefined> {
    const { known } = this.#node;
    for (const [id, { sockets }] of this.#proxies) {
      if (known.task(id)) continue;
      sockets.close();
      this.#proxies.delete(id);
    }
    const { services } = known;
    const hasPasswords = this.#collectPasswords(services);
    const settings = this.#service?.httpProxy;
    if (settings === undefined) return this.#confirm({});
    let hasLoaded = false;
    const ingress = known.networks
      .filter((network) => network.ingress)
      .flatMap(({ subnet, subnet6 = [] }) => [subnet, subnet6].flat());
    const isComplete = await this.forEach(async (socket, taskId) => {
      const proxy = this.#proxyOf(taskId);
      // A host must have its certificate before its clients are sent to HTTPS.
      const hasAll = await this.#loadCertificates(socket, proxy, services);
      // Certificates and passwords can arrive after their routes. A stopping task may never get them,
      // so it takes the new protection without them.
      if (known.task(taskId)?.desiredState === 'running' && !(hasAll && hasPasswords)) return;
      const lines = this.#routeMap.lines(services, settings, ingress);
      const map = lines.join('\n');
      if (map !== proxy.map)
        await socket.setMap(withEarlierOptions(lines, proxy.map?.split('\n') ?? []));
      proxy.map = map;
      proxy.protection = protectionOf(services);
      proxy.loaded.resolve();
      hasLoaded = true;
    });
    if (isComplete && hasLoaded) this.#confirm(settings);
    const nowMs = this.#scope.clock.nowMs();
    this.#absentSinceMs = isComplete ? undefined : (this.#absentSinceMs ?? nowMs);
    if (this.#absentSinceMs === undefined) return undefined;
    // A task that stops has closed its socket, and may finish its requests for a long time.
    const isAwaited = this.started.some(
      (id) =>
        known.task(id)?.desiredState === 'running' && this.#proxies.get(id)?.map === undefined,
    );
    if (!isAwaited || nowMs - this.#absentSinceMs < START_MS_MAX)
      return isAwaited ? RETRY_MS : STOPPING_RETRY_MS;
    throw new Error(
      `HAProxy has not opened its socket: see "weft service logs ${HTTP_PROXY_NAME}"`,
    );
  }

  /**
   * Returns false if a route's secret is missing. The leader withdraws the secrets when it stops the
   * node's last proxy, so they stay here until that has ended.
   */
  #collectPasswords(services: readonly ServiceAssignment[]): boolean {
    const kept = this.started.length > 0 ? this.#passwords : undefined;
    const routes = services.flatMap(({ http }) => http?.guardedRoutes ?? []);
    const ids = routes.flatMap(({ authId = [] }) => authId);
    this.#passwords = new Map(ids.map((id) => [id, this.#node.tasks.content(id) ?? kept?.get(id)]));
    return this.#passwords.values().every((secret) => secret !== undefined);
  }

  #confirm({ thumbprint, tokens }: Partial<ProxyAssignment>): undefined {
    const answers = {
      ...(thumbprint && { acmeThumbprint: thumbprint }),
      ...(tokens && { acmeTokens: tokens }),
    };
    if (isSameJson(answers, this.#answers)) return;
    this.#answers = answers;
    this.#node.session.descriptionChanged();
  }

  /** Returns false if a host still waits for the content with its first certificate. */
  async #loadCertificates(
    socket: ProxySocket,
    proxy: Proxy,
    services: readonly ServiceAssignment[],
  ): Promise<boolean> {
    const routes = services.flatMap(({ http }) => routesOf(http));
    const wanted = new Map(routes.map(({ host, certificateId }) => [host, certificateId]));
    if (proxy.certificates === undefined) await socket.abortTransaction();
    const loaded = proxy.certificates ?? new Map((await socket.hosts()).map((host) => [host, '']));
    // After a failure, HAProxy may have applied a command without an answer.
    proxy.certificates = undefined;
    for (const [host, { id }] of proxy.refused)
      if (wanted.get(host) !== id) proxy.refused.delete(host);
    for (const host of loaded.keys()) {
      if (wanted.get(host) !== undefined) continue;
      await socket.removeCertificate(host);
      loaded.delete(host);
    }
    for (const [host, id] of wanted) {
      if (id === undefined || loaded.get(host) === id || proxy.refused.has(host)) continue;
      const pem = this.#node.tasks.content(id);
      if (pem === undefined) continue;
      try {
        await socket.setCertificate(host, new TextDecoder().decode(pem), loaded.has(host));
        loaded.set(host, id);
      } catch (error) {
        if (!(error instanceof ProxyRefusal || error instanceof RangeError)) throw error;
        proxy.refused.set(host, { id, reason: error.message });
      }
    }
    proxy.certificates = loaded;
    return [...wanted].every(([host, id]) => !id || loaded.has(host) || proxy.refused.has(host));
  }
}

function protectionOf(services: readonly ServiceAssignment[]): string {
  const routes = services.flatMap(({ http }) => http?.guardedRoutes ?? []);
  return formatRoutes(routes) + routes.map(({ authId = '' }) => authId).join('');
}
