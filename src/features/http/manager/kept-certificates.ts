// Certificates of removed secrets, which serve until their successors exist.

import type { Loop } from '../../../core/scope.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { KeptCertificateRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { covers, isValidAt } from '../../../protocol/pki/site-certificate.ts';
import { DATE_CHECK_MS, type HostCertificates, hostCertificates } from './host-certificates.ts';

/** Time for which a certificate without a route stays, such as from `stack rm` to `stack deploy`. */
const UNROUTED_MS_MAX = 3_600_000;
const TABLES = ['kept-certificates', 'services', 'secrets', 'certificates'] as const;

/** Tells whether a kept certificate serves a host, covers no routed host, or is of no more use. */
export function useOf(
  kept: KeptCertificateRecord,
  { byHost }: HostCertificates,
  nowMs: number,
): 'serving' | 'unrouted' | 'ended' {
  if (!isValidAt(kept, nowMs)) return 'ended';
  const covered = [...byHost].filter(([host]) => covers(kept, host));
  if (covered.length === 0) return 'unrouted';
  return covered.some(([, used]) => used?.keptFrom && used.id === kept.id) ? 'serving' : 'ended';
}

/** Leader's loop that deletes the kept certificates, with their keys, once they are of no use. */
export class KeptCertificates {
  readonly #term: ManagerContext;
  readonly #loop: Loop;
  /** Monotonic time of deletion by ID. A new leader starts anew. BOUNDED by the kept certificates. */
  #unroutedUntilMs: ReadonlyMap<string, number> = new Map();
  #revision = -1;

  constructor(term: ManagerContext) {
    this.#term = term;
    this.#loop = term.scope.loop('removed certificates', async () => {
      const { unrouted, delayMs } = await term.writer.write((draft) => this.#sweep(draft));
      this.#unroutedUntilMs = unrouted;
      return delayMs;
    });
    term.state.subscribe(() => this.#stateChanged(), term.scope.signal);
    this.#stateChanged();
  }

  #stateChanged(): void {
    const { state } = this.#term;
    const [kept] = state.all('kept-certificates');
    if (kept === undefined) return;
    const revision = Math.max(...TABLES.map((table) => state.changedAt(table)));
    if (revision !== this.#revision) this.#loop.wake();
    this.#revision = revision;
  }

  #sweep(draft: Draft): { unrouted: Map<string, number>; delayMs: number | undefined } {
    const { clock } = this.#term;
    const [epochMs, nowMs] = [clock.epochMs(), clock.nowMs()];
    const chosen = hostCertificates(draft, epochMs);
    const unrouted = new Map<string, number>();
    let delayMs: number | undefined;
    for (const kept of [...draft.all('kept-certificates')]) {
      const use = useOf(kept, chosen, epochMs);
      let leftMs = use === 'ended' ? 0 : kept.notAfterMs - epochMs;
      if (use === 'unrouted') {
        const untilMs = this.#unroutedUntilMs.get(kept.id) ?? nowMs + UNROUTED_MS_MAX;
        unrouted.set(kept.id, untilMs);
        leftMs = Math.min(leftMs, untilMs - nowMs);
      }
      if (leftMs <= 0) draft.drop('kept-certificates', kept.id);
      else delayMs = Math.min(delayMs ?? DATE_CHECK_MS, leftMs);
    }
    return { unrouted, delayMs };
  }
}
