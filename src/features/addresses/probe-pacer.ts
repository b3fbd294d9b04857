import type { Clock } from '../../core/capabilities.ts';
import { TokenBucket } from '../../core/token-bucket.ts';

/** Maximum rate of a node's probes, equal to the rate at which a packet thread searches backends. */
export const PROBES_PER_SECOND = 5_000;
export const PROBE_BURST = 256;
const PAUSE_MS = 10;

export interface ProbePacerDeps<Probe> {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly signal: AbortSignal;
  readonly pause: (ms: number, signal: AbortSignal) => Promise<void>;
  readonly send: (probes: readonly Probe[]) => void;
}

/** Number of probes that a takeover may still send. */
export interface ProbeBudget {
  left: number;
}

/** Sender of the probes of all takeovers, at one limited rate. */
export class ProbePacer<Probe> {
  readonly #deps: ProbePacerDeps<Probe>;
  readonly #bucket = new TokenBucket(PROBES_PER_SECOND, PROBE_BURST);

  constructor(deps: ProbePacerDeps<Probe>) {
    this.#deps = deps;
  }

  /** Sends `probes` until the budget is used up or the node stops. */
  async send(probes: Iterable<Probe>, budget: ProbeBudget): Promise<void> {
    const { clock, signal, pause, send } = this.#deps;
    const batch: Probe[] = [];
    for (const probe of probes) {
      if (budget.left === 0) break;
      budget.left -= 1;
      while (batch.length === PROBE_BURST || !this.#bucket.take(clock.nowMs())) {
        send(batch.splice(0));
        if (signal.aborted) return;
        await pause(PAUSE_MS, signal);
      }
      batch.push(probe);
    }
    send(batch);
  }
}
