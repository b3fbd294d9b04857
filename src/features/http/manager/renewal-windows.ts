// Renewal information (RFC 9773): the CA says when to replace each of its certificates.

import { abortable } from '../../../core/promises.ts';
import type { Loop } from '../../../core/scope.ts';
import type { IssuedCertificate } from '../../../manager/state/acme-records.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import {
  type AcmeClient,
  AcmeError,
  type AcmeServer,
  type RenewalAdvice,
} from '../../../protocol/pki/acme.ts';
import { acmeSettingsOf } from './acme-schedule.ts';
import { DATE_CHECK_MS } from './host-certificates.ts';

const HOUR_MS = 3_600_000;
/** Pauses between the requests for one certificate (section 4.3). */
const PAUSE_MS = { min: 60_000, afterOutage: HOUR_MS, usual: 6 * HOUR_MS, max: 24 * HOUR_MS };
/** Times without a renewal at the start and end of a certificate, which are also at most a sixth. */
const MARGIN_MS_MAX = { start: HOUR_MS, end: 7 * 24 * HOUR_MS };

/** Poller of the CA's windows, with one request at a time. */
export class RenewalWindows {
  readonly #term: ManagerContext;
  readonly #client: AcmeClient;
  readonly #loop: Loop;
  /** BOUNDED by the routes. */
  #hosts: readonly string[] = [];

  constructor(term: ManagerContext, client: AcmeClient) {
    this.#term = term;
    this.#client = client;
    this.#loop = term.scope.loop('renewal information', () => this.#round());
  }

  /** Takes all hosts that rely on ACME, after any change of them or of their records. */
  follow(hosts: readonly string[]): void {
    this.#hosts = hosts;
    this.#loop.wake();
  }

  async #round(): Promise<number | undefined> {
    const { state, clock } = this.#term;
    let restMs: number | undefined;
    for (const host of this.#hosts) {
      const settings = acmeSettingsOf(state);
      const issued = state.find('certificates', host)?.issued;
      const nowMs = clock.epochMs();
      if (!settings || issued?.directory !== settings.directory) continue;
      if (issued.renewAtMs <= nowMs) continue;
      const waitMs = (issued.adviceAtMs ?? nowMs) - nowMs;
      // A clock that was ahead has dated a longer pause.
      const isDue = waitMs <= 0 || waitMs > PAUSE_MS.max;
      if (isDue) await this.#ask(settings, host, issued);
      restMs = Math.min(restMs ?? DATE_CHECK_MS, isDue ? 0 : waitMs);
    }
    return restMs;
  }

  async #ask(server: AcmeServer, host: string, asked: IssuedCertificate): Promise<void> {
    const { scope, writer, clock, random, log } = this.#term;
    let advice: RenewalAdvice | undefined;
    let pauseMs: number;
    try {
      advice = await abortable(this.#client.renewalAdvice(server, atob(asked.data)), scope.signal);
      pauseMs = advice?.retryAfterMs ?? PAUSE_MS.usual;
    } catch (error) {
      if (!(error instanceof AcmeError)) throw error;
      const { outcome, retryAfterMs } = error.problem;
      pauseMs = retryAfterMs ?? (outcome === 'transient' ? PAUSE_MS.afterOutage : PAUSE_MS.usual);
      log.warn({ host, error: error.message }, 'cannot read the renewal information');
    }
    const nowMs = clock.epochMs();
    const adviceAtMs = nowMs + Math.min(Math.max(pauseMs, PAUSE_MS.min), PAUSE_MS.max);
    const choice = advice && chooseTime(asked, advice.window, random.next());
    await writer.write((draft) => {
      const record = draft.find('certificates', host);
      // A user may have asked for a renewal meanwhile.
      if (record?.issued?.id !== asked.id || record.issued.renewAtMs !== asked.renewAtMs) return;
      draft.save('certificates', { ...record, issued: { ...asked, ...choice, adviceAtMs } });
    });
    if (choice === undefined) return;
    const renewal = new Date(choice.renewAtMs).toISOString();
    log.info({ host, renewal, explanation: advice?.explanation }, 'renewal planned by the CA');
  }
}

/** Returns nothing for the known window, because repeated draws would favor early times. */
function chooseTime(
  issued: IssuedCertificate,
  window: RenewalAdvice['window'],
  draw: number,
): Pick<IssuedCertificate, 'window' | 'renewAtMs'> | undefined {
  const { startMs, endMs } = window;
  if (startMs === issued.window?.startMs && endMs === issued.window.endMs) return undefined;
  const { notBeforeMs, notAfterMs, obtainedAtMs = notBeforeMs } = issued;
  const sixthMs = (notAfterMs - notBeforeMs) / 6;
  // A CA that calls each new certificate overdue must not cause a flood of orders.
  const earliestMs = obtainedAtMs + Math.min(sixthMs, MARGIN_MS_MAX.start);
  const latestMs = notAfterMs - Math.min(sixthMs, MARGIN_MS_MAX.end);
  const drawnMs = startMs + draw * (endMs - startMs);
  return { window, renewAtMs: Math.round(Math.max(earliestMs, Math.min(drawnMs, latestMs))) };
}
