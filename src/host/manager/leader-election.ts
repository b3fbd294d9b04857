import type { Backoff } from '../../core/backoff.ts';
import { backoffMs } from '../../core/backoff.ts';
import type { Log } from '../../core/capabilities.ts';
import type { RoundTripOf } from '../../core/distance.ts';
import type { Scope } from '../../core/scope.ts';
import { StoreError } from '../../core/store-error.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { SYSTEM_CLOCK, systemScope, within } from '../../io/system.ts';
import type { Manager } from '../../manager/manager.ts';
import { managerAddress, managerAddresses, managersOf } from '../../manager/objects/managers.ts';
import { possibleRivals } from '../../manager/objects/recover-cluster.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import { ManagerClient } from '../../node/session/manager-client.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import type { LeadershipState } from '../../store/etcd/leadership.ts';
import { askLeads, pulses, watchLeader } from './leader-pulse.ts';
import { type Candidacy, type Leader, type ManagerState, noLeader } from './store-connection.ts';

/** Intervals at which the leader notifies former managers of a cluster recovery. */
const ANNOUNCE_BACKOFF: Backoff = [1_000, 15_000];
/** Maximum number of hosts that the leader notifies of a cluster recovery at the same time. */
const ANNOUNCEMENTS_MAX = 16;

export interface LeaderElectionDeps {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly log: Log;
  readonly trust: () => Caller;
  readonly roundTripOf: RoundTripOf;
  /** Called when the leader changes or is lost. */
  readonly onChange: () => void;
}

/** Leader election as one manager sees it. Leads after a win, and otherwise watches. */
export class LeaderElection {
  readonly #deps: LeaderElectionDeps;
  readonly #own: Leader;
  /** A root scope, because a retiring manager still leads until it has resigned. */
  readonly #scope: Scope;
  readonly #candidacy: Candidacy;
  #state: LeadershipState = { kind: 'none' };
  /** True if etcd lists an unreachable leader, whose lease cannot expire without a quorum. */
  #isLeaderLost = false;
  #change = Promise.withResolvers<void>();
  /** Lasts until the next change of leadership: the own term, or the watch on another leader. */
  #term: Scope;

  /** Enters the election, and publishes `own` to the other managers after winning. */
  constructor(deps: LeaderElectionDeps, own: Leader) {
    this.#deps = deps;
    this.#own = own;
    this.#scope = systemScope(deps.log);
    this.#term = this.#scope.child();
    this.#candidacy = deps.state.stand(own, {
      onChange: (change) => this.#changed(change),
      isUnrivaled: (timeoutMs) => this.#isUnrivaled(timeoutMs),
    });
  }

  get leader(): Leader | undefined {
    if (this.#isLeaderLost) return undefined;
    if (this.#state.kind === 'following') return this.#state.leader as unknown as Leader;
    return this.#deps.manager.isLeading ? this.#own : undefined;
  }

  /** Returns a stream of heartbeats for another manager, which ends with this manager's term. */
  pulses(): ReadableStream<Uint8Array> {
    return pulses(this.#term);
  }

  /** @throws {StoreError} STORE_NO_QUORUM after `timeoutMs`, or if the store has no quorum */
  async waitForLeader(timeoutMs: number): Promise<Leader> {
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

  /** Rejects with a {@link StoreError} if the store is unavailable. Never resolves. */
  outage(): Promise<never> {
    const { promise, reject } = Promise.withResolvers<never>();
    promise.catch(() => {}); // Avoid an unhandled rejection if the caller has stopped waiting.
    this.#deps.state.head().catch((error: unknown) => {
      if (error instanceof StoreError) reject(error);
    });
    return promise;
  }

  /** Promise that resolves when the leader changes, resigns or stops responding. */
  get change(): Promise<void> {
    return this.#change.promise;
  }

  /** Waits for the next change of leader, but no longer than `timeoutMs`. */
  async nextChange(timeoutMs: number): Promise<void> {
    await within(timeoutMs, this.#change.promise);
  }

  /** Gives up the leadership, so that another manager can take over immediately. */
  async resign(): Promise<void> {
    await this.#candidacy.resign();
  }

  /** Resigns and withdraws from the election. */
  async close(): Promise<void> {
    void this.#scope.close();
    await this.#candidacy.close();
  }

  #changed(state: LeadershipState): void {
    const { manager, log, trust, roundTripOf } = this.#deps;
    this.#state = state;
    this.#isLeaderLost = false;
    void this.#term.close();
    this.#term = this.#scope.child();
    manager.follow();
    if (state.kind === 'leading') void this.#lead(state);
    else if (state.kind === 'following') {
      const leader = state.leader as unknown as Leader;
      log.info({ ...leader }, 'another manager leads');
      void watchLeader(this.#term, {
        leader,
        trust,
        roundTripOf,
        onPulse: () => {
          this.#setLost(false);
          this.#candidacy.recordPulse();
        },
        onSilent: (wasReachable) => this.#leaderSilent(wasReachable),
      });
    } else log.warn({}, 'no manager leads');
    this.#notify();
  }

  /** Starts leading once this manager has read every write of the previous leaders. */
  async #lead(state: LeadershipState): Promise<void> {
    const { manager, log } = this.#deps;
    try {
      await manager.state.reached(await this.#deps.state.head());
    } catch (error) {
      log.warn({ error: String(error) }, 'cannot lead: the cluster store does not respond');
      await this.#candidacy.resign();
      return;
    }
    if (state !== this.#state) return;
    manager.lead();
    log.info({}, 'this manager leads');
    void announceRecovery(manager, this.#deps.trust, this.#term);
    this.#notify();
  }

  /**
   * Takes over from a leader whose heartbeats have stopped. If this manager never reached the
   * leader, the leader counts as alive while etcd has a quorum. Otherwise two managers that
   * cannot reach each other would depose each other forever.
   */
  async #leaderSilent(wasReachable: boolean): Promise<void> {
    const state = this.#state;
    if (state.kind !== 'following') return;
    if (wasReachable) {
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

  /** Checks that a majority of the managers answers, this one included, and that no other leads. */
  async #isUnrivaled(timeoutMs: number): Promise<boolean> {
    const { manager, trust } = this.#deps;
    const others = managersOf(manager.state).filter(({ id }) => id !== this.#own.nodeId);
    const answers = await Promise.all(
      others.map((other) => askLeads(managerAddress(other), trust, timeoutMs)),
    );
    const followers = answers.filter((leads) => leads === false).length;
    return !answers.includes(true) && 2 * (followers + 1) > others.length + 1;
  }

  #setLost(isLost: boolean): void {
    if (isLost === this.#isLeaderLost) return;
    this.#isLeaderLost = isLost;
    this.#notify();
  }

  #notify(): void {
    this.#change.resolve();
    this.#change = Promise.withResolvers();
    this.#deps.onChange();
  }
}

/**
 * Announces a recovery to former managers, which may still run the old cluster and lack the current
 * gossip keys. Stops when all nodes have rejoined, or after one certificate lifetime.
 */
async function announceRecovery(
  { state }: Manager,
  trust: () => Caller,
  term: Scope,
): Promise<void> {
  for (let round = 1; !term.isClosed; round += 1) {
    const { recovery, certificateLifeMs } = clusterOf(state);
    if (recovery === undefined || SYSTEM_CLOCK.epochMs() > recovery.atMs + certificateLifeMs)
      return;
    const rivals = possibleRivals(state);
    if (rivals.length === 0) return;
    const side = { recovery, managers: managerAddresses(state, undefined) };
    for (let at = 0; at < rivals.length && !term.isClosed; at += ANNOUNCEMENTS_MAX) {
      const sent = rivals.slice(at, at + ANNOUNCEMENTS_MAX).map((rival) =>
        new ManagerClient(rival, trust).call(PEER_ROUTES.RecoveryAnnounce, {
          body: side,
          signal: AbortSignal.any([term.signal]),
        }),
      );
      await Promise.allSettled(sent); // Ignore failed recovery notices: most recipients are down or are not managers.
    }
    await term.pause(backoffMs(ANNOUNCE_BACKOFF, round));
  }
}
