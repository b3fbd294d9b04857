import type { Loop } from '../../../core/scope.ts';
import type { AcmeAccountRecord } from '../../../manager/state/acme-records.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { AcmeClient, NameCheck } from '../../../protocol/pki/acme.ts';
import { AcmeAttempts } from './acme-attempts.ts';
import {
  type AcmeSettings,
  acmeSettingsOf,
  certificateAt,
  credibleFailure,
  dueAtMs,
  keptUntilMs,
  STRAGGLER_MS,
} from './acme-schedule.ts';
import { usesDns } from './dns-orders.ts';
import { DATE_CHECK_MS, hostCertificates, needsOrders, proxyNodes } from './host-certificates.ts';
import { NameWatch } from './name-watch.ts';
import { httpProxyOf } from './proxy-lookup.ts';
import { RenewalWindows } from './renewal-windows.ts';

const CONCURRENT_ORDERS_MAX = 4;
/** Delay that joins the changes of the store into one plan. */
const BATCH_MS = 250;
/** Time for the other nodes to learn of a proxy, and for a floating address to find its holder. */
const SETTLE_MS = 3_000;
/** Pause of an attempt that could not store its result, and thus has no back-off. */
const UNSTORED_PAUSE_MS = 60_000;
/** Name of the registration among the attempts. No host has it. */
const ACCOUNT = '';
const TABLES = ['services', 'secrets', 'certificates', 'acme-accounts'] as const;

/** Planner of the leader's orders. All that a new leader needs is in the store. */
export class AcmeOrders {
  readonly #term: ManagerContext;
  readonly #client: AcmeClient;
  readonly #loop: Loop;
  readonly #names: NameWatch;
  readonly #windows: RenewalWindows;
  /** Hosts with a running attempt. BOUNDED by CONCURRENT_ORDERS_MAX. */
  readonly #running = new Set<string>();
  /** Monotonic time since which a proxy answers challenges, while hosts wait for orders. */
  #answersSinceMs: number | undefined;
  #isWaitingForProxies = false;
  #revision = -1;

  constructor(term: ManagerContext, client: AcmeClient, checkName: NameCheck) {
    this.#term = term;
    this.#client = client;
    this.#names = new NameWatch(term, checkName);
    this.#windows = new RenewalWindows(term, client);
    this.#loop = term.scope.loop('certificates', () => this.#plan());
    term.state.subscribe(() => this.#stateChanged(), term.scope.signal);
    this.#stateChanged();
  }

  #stateChanged(): void {
    const { state } = this.#term;
    const revision = Math.max(...TABLES.map((table) => state.changedAt(table)));
    if (revision === this.#revision && !this.#isWaitingForProxies) return;
    this.#revision = revision;
    const [record] = state.all('certificates');
    if ((record ?? httpProxyOf(state)) !== undefined) this.#loop.wake(BATCH_MS);
  }

  async #plan(): Promise<number | undefined> {
    const { state, clock, writer } = this.#term;
    const nowMs = clock.epochMs();
    const settings = acmeSettingsOf(state);
    const chosen = hostCertificates(state, nowMs);
    const hosts = new Set(
      chosen.byHost.keys().filter((host) => settings && needsOrders(state, chosen, host, nowMs)),
    );
    this.#names.follow([...hosts]);
    this.#windows.follow([...hosts]);
    this.#isWaitingForProxies = false;
    const nextAtMs = settings && this.#startAttempts(settings, [...hosts], nowMs);
    const unused = [...state.all('certificates')].filter(
      ({ id }) => !hosts.has(id) && !this.#running.has(id),
    );
    const ended = unused.filter((record) => keptUntilMs(record) <= nowMs);
    if (ended.length > 0) {
      await writer.write((draft) => {
        for (const { id } of ended) draft.drop('certificates', id);
      });
    }
    const times = [chosen.changesAtMs, nextAtMs ?? 0, ...unused.map(keptUntilMs)];
    const atMs = earliestAfter(nowMs, times);
    return Number.isFinite(atMs) ? Math.min(atMs - nowMs, DATE_CHECK_MS) : undefined;
  }

  /** Returns the time at which another attempt may be due. */
  #startAttempts(settings: AcmeSettings, hosts: readonly string[], nowMs: number): number {
    const { state } = this.#term;
    const attempts = new AcmeAttempts(this.#term, this.#client, settings);
    const account = state.find('acme-accounts', settings.directory);
    const planned = hosts.map((host) => {
      const record = certificateAt(state, host, settings.directory);
      const { retryAtMs = 0 } = credibleFailure(record.failure, nowMs) ?? {};
      return { record, atMs: Math.max(dueAtMs(record), retryAtMs) };
    });
    const due = planned.filter(({ atMs }) => atMs <= nowMs).map(({ record }) => record);
    const laterAtMs = earliestAfter(
      nowMs,
      planned.map(({ atMs }) => atMs),
    );
    if (due.length === 0) this.#answersSinceMs = undefined;
    const registered = account?.registered;
    const failure = credibleFailure(account?.failure, nowMs);
    if (failure !== undefined && failure.retryAtMs > nowMs) return failure.retryAtMs;
    if (account === undefined || registered === undefined || registered.email !== settings.email) {
      const isNeeded = due.length > 0 || registered !== undefined;
      if (isNeeded && this.#running.size === 0) this.#start(ACCOUNT, () => attempts.register());
      return laterAtMs;
    }
    if (due.length === 0) return laterAtMs;
    const waitMs = this.#untilProxiesAnswer(account);
    const ready = waitMs > 0 ? due.filter(({ id }) => usesDns(state, id)) : due;
    this.#isWaitingForProxies = ready.length < due.length;
    ready.sort((a, b) => (a.failure?.count ?? 0) - (b.failure?.count ?? 0));
    for (const { id } of ready)
      this.#start(id, () => attempts.obtain(id, { key: account.key, url: registered.url }));
    return this.#isWaitingForProxies ? Math.min(nowMs + waitMs, laterAtMs) : laterAtMs;
  }

  /** A failed validation counts against the CA's limits, so none is asked for in vain. */
  #untilProxiesAnswer({ thumbprint }: AcmeAccountRecord): number {
    const { state, clock } = this.#term;
    const knows = proxyNodes(state).map((node) => node.description.acmeThumbprint === thumbprint);
    if (!knows.includes(true)) {
      this.#answersSinceMs = undefined;
      return Number.POSITIVE_INFINITY;
    }
    this.#answersSinceMs ??= clock.nowMs();
    return (
      this.#answersSinceMs + (knows.includes(false) ? STRAGGLER_MS : SETTLE_MS) - clock.nowMs()
    );
  }

  #start(name: string, attempt: () => Promise<void>): void {
    const { scope } = this.#term;
    if (this.#running.has(name) || this.#running.size >= CONCURRENT_ORDERS_MAX) return;
    this.#running.add(name);
    void attempt()
      .catch((error: unknown) => {
        scope.failed('ACME attempt', error);
        return scope.pause(UNSTORED_PAUSE_MS);
      })
      .then(() => {
        this.#running.delete(name);
        this.#loop.wake(BATCH_MS);
      });
  }
}

function earliestAfter(nowMs: number, times: readonly number[]): number {
  return times.reduce(
    (earliest, atMs) => (atMs > nowMs ? Math.min(earliest, atMs) : earliest),
    Number.POSITIVE_INFINITY,
  );
}
