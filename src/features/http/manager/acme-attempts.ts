import { errorText } from '../../../core/coded-error.ts';
import type {
  AcmeAccountRecord,
  CertificateRecord,
  IssuedCertificate,
} from '../../../manager/state/acme-records.ts';
import { newId } from '../../../manager/state/ids.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { type AcmeClient, AcmeError, type AcmeProblem } from '../../../protocol/pki/acme.ts';
import {
  type AcmeSettings,
  affectsAccount,
  certificateAt,
  credibleFailure,
  nextFailure,
  renewalAtMs,
} from './acme-schedule.ts';
import { sharesChallenges, untilProxiesKnow } from './challenge-tokens.ts';
import { orderByDns, usesDns } from './dns-orders.ts';
import { bindingOf } from './external-account.ts';

/** Pauses between the steps of an order, which grow unless the CA names one. */
const POLL_MS = 500;
const POLL_MS_MAX = 10_000;
/** Time after which an unfinished order makes room for others. The next attempt resumes it. */
const ORDER_MS_MAX = 180_000;
/** Link with which Let's Encrypt ends the pause of a name that has failed too often. */
const UNPAUSE_LINK = /https:\S+\/unpause\b/;

/**
 * Single attempts at one CA. Each stores its progress before it goes on, and ends with a stored
 * result or failure. It throws only if it cannot write, or when the term is over.
 */
export class AcmeAttempts {
  readonly #term: ManagerContext;
  readonly #client: AcmeClient;
  readonly #settings: AcmeSettings;

  constructor(term: ManagerContext, client: AcmeClient, settings: AcmeSettings) {
    this.#term = term;
    this.#client = client;
    this.#settings = settings;
  }

  /** Creates the account, or gives it the current contact. */
  async register(): Promise<void> {
    const { directory, email } = this.#settings;
    const known = this.#term.state.find('acme-accounts', directory);
    const account: AcmeAccountRecord = known ?? { id: directory, ...(await this.#client.newKey()) };
    if (known === undefined) await this.#write((draft) => draft.save('acme-accounts', account));
    const { key, thumbprint } = account;
    try {
      const url = await this.#register(account);
      const registered = { url, ...(email && { email }) };
      const record = { id: directory, key, thumbprint, registered };
      await this.#write((draft) => draft.save('acme-accounts', record));
    } catch (error) {
      if (!(error instanceof AcmeError)) throw error;
      await this.#write((draft) => this.#failAccount(draft, error.problem));
      this.#term.log.warn({ directory, error: error.message }, 'cannot register an ACME account');
    }
  }

  async #register({ key, registered }: AcmeAccountRecord): Promise<string> {
    const { directory, roots, email } = this.#settings;
    const session = { directory, roots, key };
    // A CA may accept a binding only once.
    if (registered) return this.#client.register({ ...session, url: registered.url }, email);
    const bound = bindingOf(this.#term.state, this.#settings);
    try {
      return await this.#client.register({ ...session, ...bound }, email);
    } catch (error) {
      if (!(error instanceof AcmeError && bound.binding)) throw error;
      if (!['unauthorized', 'malformed'].includes(error.problem.type)) throw error;
      throw new AcmeError({ ...error.problem, type: 'binding' }, { cause: error });
    }
  }

  async obtain(
    host: string,
    account: { readonly key: string; readonly url: string },
  ): Promise<void> {
    const { directory } = this.#settings;
    const { log } = this.#term;
    try {
      const issued = await this.#order(host, account);
      await this.#write((draft) => {
        draft.save('certificates', { id: host, directory, issued });
        this.#endAccountFailure(draft);
      });
      log.info({ host, expires: new Date(issued.notAfterMs).toISOString() }, 'certificate issued');
    } catch (error) {
      if (!(error instanceof AcmeError)) throw error;
      const { detail } = error.problem;
      // A pause comes as a rate limit, but only the user ends it, and then need not wait.
      const paused = { type: 'paused', detail, outcome: 'refused' } as const;
      const problem = UNPAUSE_LINK.test(detail) ? paused : error.problem;
      await this.#write((draft) => this.#fail(draft, host, problem));
      log.warn({ host, error: error.message }, 'cannot obtain a certificate');
    }
  }

  async #order(host: string, account: { key: string; url: string }): Promise<IssuedCertificate> {
    const { state, scope, clock } = this.#term;
    const { directory, roots } = this.#settings;
    const session = { directory, roots, ...account };
    if (usesDns(state, host)) {
      return this.#issued(host, await orderByDns(this.#term, this.#client, session, host));
    }
    const store = (order: NonNullable<CertificateRecord['order']>) =>
      this.#write((draft) =>
        draft.save('certificates', { ...certificateAt(draft, host, directory), order }),
      );
    const { order: known, issued } = certificateAt(state, host, directory);
    const { key } = known ?? (await this.#client.newKey());
    // The key comes first. It tells the next leader to look for an order whose URL was lost.
    if (known === undefined) await store({ key });
    let url = known && (known.url ?? (await this.#client.findOrder(session, host)));
    scope.signal.throwIfAborted();
    const replaced = issued?.directory === directory ? atob(issued.data) : undefined;
    url ??= await this.#client.order(session, host, replaced);
    if (url !== known?.url) await store({ key, url });
    if (sharesChallenges(state, host)) {
      const step = await this.#client.advance(session, {
        host,
        url,
        key,
        isAsked: false,
        needsToken: true,
      });
      if ('token' in step) {
        await store({ key, url, token: step.token });
        await untilProxiesKnow(this.#term, step.token);
      }
    }
    const untilMs = clock.nowMs() + ORDER_MS_MAX;
    for (let turn = 1; ; turn += 1) {
      scope.signal.throwIfAborted();
      const step = await this.#client.advance(session, { host, url, key, isAsked: turn > 1 });
      if ('chain' in step) return this.#issued(host, `${step.chain}\n${key}`);
      const waitMs = Math.max(step.waitMs, Math.min(turn * POLL_MS, POLL_MS_MAX));
      if (clock.nowMs() + waitMs > untilMs) {
        const detail = 'the order is not finished yet';
        throw new AcmeError({ type: 'slow', detail, outcome: 'transient', retryAfterMs: waitMs });
      }
      await scope.pause(waitMs);
    }
  }

  /** Checks the CA's answer, because a useless certificate would replace one that works. */
  #issued(host: string, pem: string): IssuedCertificate {
    const { certificates, clock, random } = this.#term;
    const { directory } = this.#settings;
    const nowMs = clock.epochMs();
    try {
      const facts = certificates.readSite(pem);
      if (!facts.names.includes(host)) throw new RangeError('it is for another host');
      if (facts.notAfterMs <= nowMs) throw new RangeError("it has expired by the leader's clock");
      const renewAtMs = renewalAtMs(facts, nowMs);
      const content = { id: newId(random), data: btoa(pem) };
      return { ...facts, ...content, directory, obtainedAtMs: nowMs, renewAtMs };
    } catch (error) {
      const detail = `the certificate is of no use: ${errorText(error)}`;
      throw new AcmeError({ type: 'other', detail, outcome: 'refused' }, { cause: error });
    }
  }

  #fail(draft: Draft, host: string, problem: AcmeProblem): void {
    const { order, ...record } = certificateAt(draft, host, this.#settings.directory);
    // Another request for an order that the CA has turned down needs no search.
    const mayExist = order?.url !== undefined || problem.type !== 'rateLimited';
    const kept = order && problem.outcome === 'transient' && mayExist && { order };
    if (affectsAccount(problem, host)) {
      this.#failAccount(draft, problem);
      draft.save('certificates', { ...record, ...kept });
      return;
    }
    const failure = nextFailure(record.failure, problem, 'host', this.#term.clock.epochMs());
    draft.save('certificates', { ...record, ...kept, failure });
    this.#endAccountFailure(draft);
  }

  #failAccount(draft: Draft, problem: AcmeProblem): void {
    const account = draft.find('acme-accounts', this.#settings.directory);
    if (account === undefined) return;
    const { registered: _, ...unregistered } = account;
    const failure = nextFailure(account.failure, problem, 'account', this.#term.clock.epochMs());
    const record = problem.type === 'accountDoesNotExist' ? unregistered : account;
    draft.save('acme-accounts', { ...record, failure });
  }

  /** Notes that the CA answers again. A failure of a concurrent order stays. */
  #endAccountFailure(draft: Draft): void {
    const account = draft.find('acme-accounts', this.#settings.directory);
    if (account === undefined) return;
    const { failure, ...record } = account;
    const nowMs = this.#term.clock.epochMs();
    const { retryAtMs = 0 } = credibleFailure(failure, nowMs) ?? {};
    const isOver = failure !== undefined && retryAtMs <= nowMs;
    if (isOver) draft.save('acme-accounts', record);
  }

  /** Writes unless the term is over, because the next leader may have the same order by then. */
  #write(build: (draft: Draft) => void): Promise<void> {
    return this.#term.writer.write((draft) => {
      this.#term.scope.signal.throwIfAborted();
      build(draft);
    });
  }
}
