import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import type { LeadershipState } from '../../io/etcd/leadership.ts';
import type { ManagerTrust } from '../../io/manager-client.ts';
import type { Manager } from '../../manager/manager.ts';
import { announceRecovery } from './former-managers.ts';
import { LeaderWatch } from './leader-watch.ts';
import { type Candidacy, type Leader, type ManagerState, noLeader } from './manager-state.ts';

/** What {@link LeaderElection} works with. */
export interface LeaderElectionDeps {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly log: Log;
  readonly trust: () => ManagerTrust;
  /** Called when another manager leads, or none. */
  readonly onChange: () => void;
}

/** Makes this host's manager lead when it is its turn, and knows who leads otherwise. */
export class LeaderElection {
  readonly #deps: LeaderElectionDeps;
  readonly #own: Leader;
  readonly #watch: LeaderWatch;
  readonly #candidacy: Candidacy;
  #state: LeadershipState = { kind: 'none' };
  /** True if the store names a leader that is gone. Without a quorum the store cannot end that leader's lease. */
  #isLeaderLost = false;
  /** Ends with the present state. */
  #change = Promise.withResolvers<void>();
  /** Ends with the term in which this host's manager leads. */
  #term = new AbortController();

  /** Stands for the leadership from now on. @param own - What the others are told if it leads. */
  constructor(deps: LeaderElectionDeps, own: Leader) {
    const { trust, log, state } = deps;
    this.#deps = deps;
    this.#own = own;
    this.#watch = new LeaderWatch({
      trust,
      log,
      onHeard: () => this.#setLost(false),
      onSilent: (wasThere) => this.#leaderSilent(wasThere),
    });
    this.#candidacy = state.stand(own, (change) => this.#changed(change));
  }

  /** Who leads, as far as is known. */
  get leader(): Leader | undefined {
    if (this.#isLeaderLost) return undefined;
    if (this.#state.kind === 'following') return this.#state.leader as unknown as Leader;
    return this.#deps.manager.isLeading ? this.#own : undefined;
  }

  /** Ends when this host's manager leads no more. */
  get term(): AbortSignal {
    return this.#term.signal;
  }

  /**
   * Who leads, once somebody does.
   *
   * @throws {StoreError} STORE_NO_QUORUM if nobody does within `timeoutMs`, and sooner if nobody can
   */
  async whoLeads(timeoutMs: number): Promise<Leader> {
    if (this.leader !== undefined) return this.leader;
    const deadlineMs = performance.now() + timeoutMs;
    const outage = this.outage();
    for (;;) {
      const leftMs = deadlineMs - performance.now();
      if (leftMs <= 0)
        throw new StoreError({ code: 'STORE_NO_QUORUM', reason: noLeader(this.#deps.state) });
      await Promise.race([this.nextChange(leftMs), outage]);
      if (this.leader !== undefined) return this.leader;
    }
  }

  /** Rejects with why nobody can lead, a {@link StoreError}, once the state says so. Never resolves. */
  outage(): Promise<never> {
    const { promise, reject } = Promise.withResolvers<never>();
    promise.catch(() => {}); // it may be known when nobody waits any more
    this.#deps.state.head().catch((error: unknown) => {
      if (error instanceof StoreError) reject(error);
    });
    return promise;
  }

  /** Resolves when somebody else leads, or nobody, or the one that leads does not answer any more. */
  get change(): Promise<void> {
    return this.#change.promise;
  }

  /** The same, and after `timeoutMs` at the latest. */
  async nextChange(timeoutMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, timeoutMs);
    await Promise.race([this.#change.promise, promise]);
    clearTimeout(timer);
  }

  /** Lets another manager lead, at once if there is one. */
  async resign(): Promise<void> {
    await this.#candidacy.resign();
  }

  /** Resigns, and stands no more. */
  async close(): Promise<void> {
    this.#watch.follow(undefined);
    this.#term.abort();
    await this.#candidacy.close();
  }

  #changed(state: LeadershipState): void {
    const { manager, log } = this.#deps;
    this.#state = state;
    this.#isLeaderLost = false;
    this.#term.abort();
    manager.follow();
    if (state.kind === 'leading') void this.#lead(state);
    else if (state.kind === 'following') log.info({ ...this.leader }, 'another manager leads');
    else log.warn({}, 'no manager leads');
    this.#watch.follow(state.kind === 'following' ? this.leader : undefined);
    this.#tell();
  }

  /** Begins to manage, once all is known that was written by those who led before. */
  async #lead(state: LeadershipState): Promise<void> {
    const { manager, log } = this.#deps;
    try {
      await manager.state.reached(await this.#deps.state.head());
    } catch (error) {
      log.warn({ error: String(error) }, 'cannot lead: the state does not answer');
      await this.#candidacy.resign();
      return;
    }
    if (state !== this.#state) return;
    this.#term = new AbortController();
    manager.lead();
    log.info({}, 'this manager leads');
    void announceRecovery(manager, this.#deps.trust, this.term);
    this.#tell();
  }

  /** Deposes a leader that has fallen silent. A leader that was not reached counts while the store has a quorum. */
  async #leaderSilent(wasThere: boolean): Promise<void> {
    const state = this.#state;
    if (state.kind !== 'following') return;
    if (wasThere) {
      this.#setLost(true);
      await this.#candidacy.takeOver(state.term).catch((error: unknown) => {
        this.#deps.log.warn({ error: String(error) }, 'cannot take over yet');
      });
      return;
    }
    const revision = await this.#deps.state.head().catch(() => undefined);
    if (state !== this.#state) return;
    this.#setLost(revision === undefined);
  }

  #setLost(isLost: boolean): void {
    if (isLost === this.#isLeaderLost) return;
    this.#isLeaderLost = isLost;
    this.#tell();
  }

  #tell(): void {
    this.#change.resolve();
    this.#change = Promise.withResolvers();
    this.#deps.onChange();
  }
}
