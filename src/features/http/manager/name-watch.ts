import { abortable, mapConcurrently } from '../../../core/promises.ts';
import type { Loop } from '../../../core/scope.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { NameCheck } from '../../../protocol/pki/acme.ts';
import { acmeSettingsOf, afterSighting, certificateAt } from './acme-schedule.ts';
import { usesDns } from './dns-orders.ts';

/** Shortest time between the starts of two rounds, and each name's share of a longer round. */
const ROUND_MS_MIN = 30_000;
const ROUND_MS_PER_NAME = 50;
const CONCURRENT_CHECKS_MAX = 50;

/** Checker of the names whose validation has failed. It ends the back-off of one that has changed. */
export class NameWatch {
  readonly #term: ManagerContext;
  readonly #check: NameCheck;
  readonly #loop: Loop;
  /** BOUNDED by the routes. */
  #hosts: readonly string[] = [];
  /** Monotonic time before which no round starts. */
  #nextRoundAtMs = Number.NEGATIVE_INFINITY;

  constructor(term: ManagerContext, check: NameCheck) {
    this.#term = term;
    this.#check = check;
    this.#loop = term.scope.loop('checks of host names', () => this.#round());
  }

  /** Takes all hosts that rely on ACME, after any change of them or of their records. */
  follow(hosts: readonly string[]): void {
    this.#hosts = hosts;
    this.#loop.wake();
  }

  async #round(): Promise<number | undefined> {
    const { state, clock } = this.#term;
    const waitMs = this.#nextRoundAtMs - clock.nowMs();
    if (waitMs > 0) return waitMs;
    const account = state.find('acme-accounts', acmeSettingsOf(state)?.directory ?? '');
    if (account === undefined) return undefined;
    const failed = this.#hosts.filter((host) => {
      const { validationsAtMs = [] } = certificateAt(state, host, account.id).failure ?? {};
      return validationsAtMs.length > 0 && !usesDns(state, host);
    });
    if (failed.length === 0) return undefined;
    this.#nextRoundAtMs = clock.nowMs() + Math.max(ROUND_MS_MIN, failed.length * ROUND_MS_PER_NAME);
    await mapConcurrently(failed, CONCURRENT_CHECKS_MAX, (host) =>
      this.#visit(host, account.thumbprint),
    );
    return 0;
  }

  async #visit(host: string, thumbprint: string): Promise<void> {
    const { scope, writer, clock } = this.#term;
    const seen = await abortable(this.#check(host, thumbprint), scope.signal);
    await writer.write((draft) => {
      const record = draft.find('certificates', host);
      const failure = record?.failure && afterSighting(record.failure, seen, clock.epochMs());
      if (record && failure) draft.save('certificates', { ...record, failure });
    });
  }
}
