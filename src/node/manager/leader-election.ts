import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import type { LeadershipState } from '../../io/etcd/leadership.ts';
import { HttpClient, HttpError } from '../../io/http-client.ts';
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
import { LocalApiError } from '../common/local-api-error.ts';
import { pause } from '../common/pause.ts';
import { readSide } from '../session/recovery-watch.ts';
import { type Candidacy, type Leader, type ManagerState, noLeader } from './cluster-store.ts';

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

/** Where a manager that leads shows that it lives: a byte every {@link PULSE_MS}, until it leads no more. */
export const PULSE_PATH = '/weft/v1/pulse';
export const PULSE_MS = 500;
/** A leader that is silent for so long is dead, or cut off: three of its pulses were due. */
const SILENCE_MS = 1_500;
/** A leader whose connection broke has this long to take another one. */
const SECOND_CHANCE_MS = 1_000;
/** Between attempts to reach a leader that was not reached in its term. */
const RETRY_MS = 500;

/** What {@link LeaderWatch} works with. */
export interface LeaderWatchDeps {
  readonly trust: () => ManagerTrust;
  readonly log: Log;
  /** Takes the first pulse of each connection. */
  readonly onHeard: () => void;
  /** Acts on a silent leader; the watch goes on afterwards. `wasThere`: the leader answered until now. Never rejects. */
  readonly onSilent: (wasThere: boolean) => Promise<void>;
}

/**
 * Watches the manager that leads over a connection of its own, so that another one can lead long before etcd
 * gives up the lease. A leader that was never reached from here counts as alive: of two managers that do not
 * reach each other, each would depose the other for ever.
 */
export class LeaderWatch {
  readonly #deps: LeaderWatchDeps;
  #stop = new AbortController();

  constructor(deps: LeaderWatchDeps) {
    this.#deps = deps;
  }

  /** Watches `leader` in place of the one before; undefined for nobody. */
  follow(leader: Leader | undefined): void {
    this.#stop.abort();
    this.#stop = new AbortController();
    if (leader !== undefined) void this.#watch(leader, this.#stop.signal);
  }

  /** Never rejects. */
  async #watch(leader: Leader, signal: AbortSignal): Promise<void> {
    let wasThere = false;
    while (!signal.aborted) {
      const isThere = await this.#listen(leader, signal, wasThere ? SECOND_CHANCE_MS : SILENCE_MS);
      if (signal.aborted) return;
      if (wasThere && !isThere) {
        this.#deps.log.warn({ ...leader }, 'the leading manager does not answer any more');
      }
      if (!isThere) {
        await this.#deps.onSilent(wasThere);
        await delay(RETRY_MS, undefined, { signal }).catch(() => {});
      }
      wasThere = isThere;
    }
  }

  /** Listens until the leader falls silent. @returns whether anything was heard */
  async #listen({ address }: Leader, signal: AbortSignal, firstMs: number): Promise<boolean> {
    const { host, port } = splitHostPort(address, MANAGER_PORT);
    const options = () => tlsClientOptions(this.#deps.trust());
    const http = new HttpClient({ kind: 'tls', host, port, options }, { peerName: 'the leader' });
    const silence = new AbortController();
    let timer = setTimeout(() => silence.abort(), firstMs);
    let isHeard = false;
    try {
      const pulses = await http.stream('GET', PULSE_PATH, {
        signal: AbortSignal.any([signal, silence.signal]),
      });
      for await (const _ of pulses) {
        if (!isHeard && !signal.aborted) this.#deps.onHeard();
        isHeard = true;
        clearTimeout(timer);
        timer = setTimeout(() => silence.abort(), SILENCE_MS);
      }
    } catch {
      // Whatever it was: what counts is what was heard.
    } finally {
      clearTimeout(timer);
    }
    return isHeard;
  }
}

/** What {@link PULSE_PATH} answers. It ends with `signal`. */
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
    cancel: () => over.abort(), // the one that listened has gone
  });
}

/** Timeout for the answers of all managers: those that are lost never answer. */
const ANSWER_TIMEOUT_MS = 3_000;
/** Status of managers that lead, and whose version does not know the question. */
const UNKNOWN_PATH = 404;
/** Interval between the first two announcements of a recovery. Each further interval is twice as long. */
const ANNOUNCE_MS_MIN = 1_000;
/** Maximum interval between two announcements of a recovery. */
const ANNOUNCE_MS_MAX = 15_000;
/** Maximum number of announcements that are under way at a time. */
const ANNOUNCEMENTS_MAX = 16;

/**
 * Makes sure that nobody manages a cluster any more before a backup of the cluster takes its place.
 *
 * @param managers - `host:port` of the managers that the backup names.
 * @throws {LocalApiError} if one of them leads, or reaches the manager that does
 */
export async function requireNoLeader(
  managers: readonly string[],
  trust: ManagerTrust,
): Promise<void> {
  const answers = managers.map(async (manager) => {
    await readSide(manager, () => trust).catch((error: unknown) => {
      const status = error instanceof HttpError && error.detail.code === 'STATUS';
      if (!status || error.detail.status !== UNKNOWN_PATH) throw error;
    });
    return manager;
  });
  const late = delay(ANSWER_TIMEOUT_MS, undefined, { ref: false });
  const manager = await Promise.race([Promise.any(answers).catch(() => undefined), late]);
  if (manager === undefined) return;
  throw new LocalApiError(
    409,
    `Cannot restore the cluster: it is still managed at ${manager}. Stop the agents of its managers first. ` +
      'Or add --force-new-cluster: the restored cluster takes its place then, and tasks that started after the backup end.',
  );
}

/**
 * Announces a recovery to the hosts that may manage an earlier cluster. Gossip alone is not enough: after a rotation
 * the two clusters have no key in common. Ends when all nodes have returned, or after a certificate's life.
 *
 * @param term - Ends when `manager` leads no more.
 */
export async function announceRecovery(
  { state }: Manager,
  trust: () => ManagerTrust,
  term: AbortSignal,
): Promise<void> {
  for (
    let waitMs = ANNOUNCE_MS_MIN;
    !term.aborted;
    waitMs = Math.min(2 * waitMs, ANNOUNCE_MS_MAX)
  ) {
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
      await Promise.allSettled(sent); // most of these hosts are lost, or no managers
    }
    await pause(waitMs, term);
  }
}
