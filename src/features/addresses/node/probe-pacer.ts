import type { Scope } from '../../../core/scope.ts';
import { TokenBucket } from '../../../core/token-bucket.ts';

/** Maximum rate of a node's probes, equal to the rate at which a packet thread searches backends. */
export const PROBES_PER_SECOND = 5_000;
export const PROBE_BURST = 256;
const PAUSE_MS = 10;

/** Number of probes that a takeover may still send. */
export interface ProbeBudget {
  left: number;
}

/** Sender of the probes of all takeovers, at one limited rate. */
export class ProbePacer<Probe> {
  readonly #scope: Scope;
  readonly #send: (probes: readonly Probe[]) => void;
  readonly #bucket = new TokenBucket(PROBES_PER_SECOND, PROBE_BURST);

  constructor(scope: Scope, send: (probes: readonly Probe[]) => void) {
    this.#scope = scope;
    this.#send = send;
  }

  /** Sends `probes` until the budget is used up or the node stops. */
  async send(probes: Iterable<Probe>, budget: ProbeBudget): Promise<void> {
    const batch: Probe[] = [];
    for (const probe of probes) {
      if (budget.left === 0) break;
      budget.left -= 1;
      while (batch.length === PROBE_BURST || !this.#bucket.take(this.#scope.clock.nowMs())) {
        this.#send(batch.splice(0));
        if (this.#scope.isClosed) return;
        await this.#scope.pause(PAUSE_MS);
      }
      batch.push(probe);
    }
    this.#send(batch);
  }
}
