import { setTimeout as delay } from 'node:timers/promises';
import { backoffMs } from '../../core/backoff.ts';
import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import type { LeadershipState } from '../../io/etcd/leadership.ts';
import { HttpClient } from '../../io/http-client.ts';
import {
  MANAGER_PORT,
  ManagerClient,
  type ManagerTrust,
  splitHostPort,
} from '../../io/manager-client.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import type { Manager } from '../../manager/manager.ts';
import { managerAddresses } from '../../manager/objects/managers.ts';
import { possibleRivals } from '../../manager/objects/recover-cluster.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import { pause } from '../../node/common/pause.ts';
import { type Candidacy, type Leader, type ManagerState, noLeader } from './cluster-store.ts';

/**
 * Path of the leader's heartbeat stream. The leader sends one heartbeat byte every {@link PULSE_MS}
 * until its term ends.
 */
export const PULSE_PATH = '/weft/v1/pulse';
/** Interval between two heartbeats of the leader. */
const PULSE_MS = 500;
/**
 * Timeout after which a silent leader counts as dead or partitioned. Equals three missed
 * heartbeats.
 */
const SILENCE_MS = 1_500;
/** Timeout for reconnecting to the leader after the heartbeat connection broke. */
const RECONNECT_TIMEOUT_MS = 1_000;
/** Delay between attempts to connect to an unreachable leader. */
const RETRY_MS = 500;

/**
 * Initial interval at which the leader notifies former managers of a cluster recovery. Each later
 * interval doubles.
 */
const ANNOUNCE_MS_MIN = 1_000;
/** Maximum interval at which the leader notifies former managers of a cluster recovery. */
const ANNOUNCE_MS_MAX = 15_000;
/** Maximum number of hosts that the leader notifies of a cluster recovery at the same time. */
const ANNOUNCEMENTS_MAX = 16;

export interface LeaderElectionDeps {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly log: Log;
  readonly trust: () => ManagerTrust;
  /** Called when the leader changes or is lost. */
  readonly onChange: () => void;
}

interface LeaderWatchDeps {
  readonly trust: () => ManagerTrust;
  readonly log: Log;
  /** Called on the first heartbeat of each connection to the leader. */
  readonly onPulse: () => void;
  /**
   * Called when the leader's heartbeats are missing. `wasReachable` is true if the leader sent
   * heartbeats before. The callback must not reject. Heartbeat monitoring continues afterward.
   */
  readonly onSilent: (wasReachable: boolean) => Promise<void>;
}

/**
 * Leader election as one manager sees it. Starts this host's orchestrator after a win, and tracks
 * the current leader otherwise.
 */
export class LeaderElection {
  readonly #deps: LeaderElectionDeps;
  readonly #own: Leader;
  readonly #watch: LeaderWatch;
  readonly #candidacy: Candidacy;
  #state: LeadershipState = { kind: 'none' };
  /**
   * True if etcd still lists a leading manager that is unreachable. Without a quorum, etcd cannot
   * expire that manager's lease.
   */
  #isLeaderLost = false;
  /** Promise that resolves at the next change of leader. */
  #change = Promise.withResolvers<void>();
  /** Controller that aborts when this manager's term as leader ends. */
  #term = new AbortController();

  /**
   * Enters this manager into the leader election.
   *
   * @param own - Node ID and address to publish to the other managers after winning.
   */
  constructor(deps: LeaderElectionDeps, own: Leader) {
    const { trust, log, state } = deps;
    this.#deps = deps;
    this.#own = own;
    this.#watch = new LeaderWatch({
      trust,
      log,
      onPulse: () => this.#setLost(false),
      onSilent: (wasReachable) => this.#leaderSilent(wasReachable),
    });
    this.#candidacy = state.stand(own, (change) => this.#changed(change));
  }

  /** Current leader. Undefined if no leader is known. */
  get leader(): Leader | undefined {
    if (this.#isLeaderLost) return undefined;
    if (this.#state.kind === 'following') return this.#state.leader as unknown as Leader;
    return this.#deps.manager.isLeading ? this.#own : undefined;
  }

  /** Signal that aborts when this host's manager stops leading. */
  get term(): AbortSignal {
    return this.#term.signal;
  }

  /**
   * Waits until a leader is known and returns the leader.
   *
   * @throws {StoreError} STORE_NO_QUORUM if `timeoutMs` passes first, or if the cluster store has
   *   no quorum
   */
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

  /**
   * Returns a promise that rejects with a {@link StoreError} if the cluster store is unavailable.
   * The promise never resolves.
   */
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
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, timeoutMs);
    await Promise.race([this.#change.promise, promise]);
    clearTimeout(timer);
  }

  /** Gives up the leadership, so that another manager can take over immediately. */
  async resign(): Promise<void> {
    await this.#candidacy.resign();
  }

  /** Resigns and withdraws from the election. */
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
    this.#term = new AbortController();
    manager.lead();
    log.info({}, 'this manager leads');
    void announceRecovery(manager, this.#deps.trust, this.term);
    this.#notify();
  }

  /**
   * Takes over from a leader whose heartbeats have stopped. If this manager never reached the
   * leader, the leader counts as alive while etcd has a quorum.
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
 * Heartbeat monitor for the leader. Lets another manager take over long before the leader's etcd
 * lease expires.
 *
 * A leader that this manager has never reached counts as alive. Otherwise two managers that cannot
 * reach each other would depose each other forever.
 */
class LeaderWatch {
  readonly #deps: LeaderWatchDeps;
  #stop = new AbortController();

  constructor(deps: LeaderWatchDeps) {
    this.#deps = deps;
  }

  /** Starts monitoring the heartbeats of `leader`, or stops monitoring if `leader` is undefined. */
  follow(leader: Leader | undefined): void {
    this.#stop.abort();
    this.#stop = new AbortController();
    if (leader !== undefined) void this.#watch(leader, this.#stop.signal);
  }

  /** Reconnects to the leader's heartbeat stream until `signal` aborts. Never rejects. */
  async #watch(leader: Leader, signal: AbortSignal): Promise<void> {
    let wasReachable = false;
    while (!signal.aborted) {
      const isReachable = await this.#listen(
        leader,
        signal,
        wasReachable ? RECONNECT_TIMEOUT_MS : SILENCE_MS,
      );
      if (signal.aborted) return;
      if (wasReachable && !isReachable) {
        this.#deps.log.warn({ ...leader }, 'the leader has stopped responding');
      }
      if (!isReachable) {
        await this.#deps.onSilent(wasReachable);
        await delay(RETRY_MS, undefined, { signal }).catch(() => {});
      }
      wasReachable = isReachable;
    }
  }

  /**
   * Reads the leader's heartbeats until they stop.
   *
   * @returns true if at least one heartbeat arrived
   */
  async #listen({ address }: Leader, signal: AbortSignal, firstMs: number): Promise<boolean> {
    const { host, port } = splitHostPort(address, MANAGER_PORT);
    const options = () => tlsClientOptions(this.#deps.trust());
    const http = new HttpClient({ kind: 'tls', host, port, options }, { peerName: 'the leader' });
    const silence = new AbortController();
    let timer = setTimeout(() => silence.abort(), firstMs);
    let hasPulse = false;
    try {
      const pulses = await http.stream('GET', PULSE_PATH, {
        signal: AbortSignal.any([signal, silence.signal]),
      });
      for await (const _ of pulses) {
        if (!hasPulse && !signal.aborted) this.#deps.onPulse();
        hasPulse = true;
        clearTimeout(timer);
        timer = setTimeout(() => silence.abort(), SILENCE_MS);
      }
    } catch {
      // The kind of connection error does not matter. The caller only needs to know whether a
      // leader heartbeat arrived.
    } finally {
      clearTimeout(timer);
    }
    return hasPulse;
  }
}

/**
 * Returns the response body for {@link PULSE_PATH}: a stream of heartbeats that ends when `signal`
 * aborts.
 */
export function pulses(signal: AbortSignal): ReadableStream<Uint8Array> {
  const beat = Uint8Array.of(0x0a);
  const over = new AbortController();
  const either = AbortSignal.any([signal, over.signal]);
  return new ReadableStream({
    start(controller) {
      controller.enqueue(beat);
      const timer = setInterval(() => controller.enqueue(beat), PULSE_MS);
      const end = (): void => {
        clearInterval(timer);
        if (!over.signal.aborted) controller.close();
      };
      either.addEventListener('abort', end, { once: true });
    },
    cancel: () => over.abort(), // The manager that read the heartbeats has disconnected.
  });
}

/**
 * Announces a cluster recovery to former managers, which may still be running the old cluster.
 * Stops when all nodes have rejoined, or after one certificate lifetime.
 *
 * Gossip may not reach those hosts, because the gossip keys may have been rotated.
 *
 * @param term - Signal that aborts when this manager stops leading.
 */
async function announceRecovery(
  { state }: Manager,
  trust: () => ManagerTrust,
  term: AbortSignal,
): Promise<void> {
  for (let round = 1; !term.aborted; round += 1) {
    const { recovery, certificateLifeMs } = clusterOf(state);
    if (recovery === undefined || SYSTEM_CLOCK.epochMs() > recovery.atMs + certificateLifeMs)
      return;
    const rivals = possibleRivals(state);
    if (rivals.length === 0) return;
    const side = { recovery, managers: managerAddresses(state, undefined) };
    for (let at = 0; at < rivals.length && !term.aborted; at += ANNOUNCEMENTS_MAX) {
      const sent = rivals
        .slice(at, at + ANNOUNCEMENTS_MAX)
        .map((rival) =>
          new ManagerClient(rival, trust).announceRecovery(side, AbortSignal.any([term])),
        );
      await Promise.allSettled(sent); // Ignore failed recovery notices: most recipients are down or are not managers.
    }
    await pause(backoffMs([ANNOUNCE_MS_MIN, ANNOUNCE_MS_MAX], round), term);
  }
}
