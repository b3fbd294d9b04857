import { errorText } from '../../core/coded-error.ts';
import type { Scope } from '../../core/scope.ts';
import { StoreError } from '../../core/store-error.ts';
import { within } from '../../io/system.ts';
import type { ClusterStore } from './cluster-store.ts';
import type { LeaderOrFollower } from './leader-or-follower.ts';
import type { ManagerState } from './store-connection.ts';

/** Interval between attempts to open a cluster store that is temporarily unavailable. */
const RETRY_MS = 1_000;
/** Interval between attempts to open a damaged store, which an operator may have repaired. */
const REPAIR_RETRY_MS = 10_000;
/** Timeout for a request that waits while the manager opens the cluster store. */
const START_TIMEOUT_MS = 10_000;
const STARTING = 'the manager is starting';

export interface ManagerStarterOptions {
  readonly clusterStore: ClusterStore;
  /** Closed when the manager retires. */
  readonly scope: Scope;
  /** @throws {ManagerError} if the store holds no cluster */
  readonly start: (state: ManagerState) => Promise<LeaderOrFollower>;
  /** API requests keep waiting until {@link ManagerStarter.markReady} is called. */
  readonly onStarted: () => void;
  /** Returns advice if `error` means a damaged store, and undefined if it may be temporary. */
  readonly adviceFor: (error: unknown) => Promise<string | undefined>;
}

/** Runs at most one manager, and reopens the store after a migration or a failure. */
export class ManagerStarter {
  readonly #options: ManagerStarterOptions;
  #running: LeaderOrFollower | undefined;
  #unavailableReason = STARTING;
  /** Last logged reason why the store did not open, which retries do not log again. */
  #reported = '';
  #isDamaged = false;
  #isHalted = false;
  readonly #retirement = new AbortController();
  /** Scope of the latest series of attempts to open the cluster store. */
  #turn: Scope | undefined;
  /** Resolves when the current attempt to open the store ends. Never rejects. */
  #opening: Promise<void> = Promise.resolve();
  /** Promise on which API requests wait until the manager is ready or has failed to start. */
  #readiness = Promise.withResolvers<void>();

  constructor(options: ManagerStarterOptions) {
    this.#options = options;
  }

  /** Running manager. Undefined while the cluster store is not open. */
  get running(): LeaderOrFollower | undefined {
    return this.#running;
  }

  /** Message for the user that explains why this host's manager is not running. */
  get unavailableReason(): string {
    return this.#unavailableReason;
  }

  /** True while the cluster store is being opened and no attempt has failed. */
  get isStarting(): boolean {
    return this.#running?.proxy === undefined && this.#unavailableReason === STARTING;
  }

  /** True if this host's cluster state is missing or damaged. */
  get isDamaged(): boolean {
    return this.#isDamaged;
  }

  /** @throws {StoreError} STORE_NO_QUORUM if the cluster store is not open */
  required(): LeaderOrFollower {
    if (this.#running !== undefined) return this.#running;
    throw new StoreError({ code: 'STORE_NO_QUORUM', reason: this.#unavailableReason });
  }

  /** Returns undefined if the store is still closed after a timeout or a failure. */
  async waitUntilReady(): Promise<LeaderOrFollower | undefined> {
    if (this.#running?.proxy === undefined) await within(START_TIMEOUT_MS, this.#readiness.promise);
    return this.#running;
  }

  markReady(): void {
    this.#readiness.resolve();
  }

  /** Starts the manager on a store that this host has just created and filled. */
  async take(state: ManagerState): Promise<LeaderOrFollower> {
    return await this.#start(state, this.#nextTurn());
  }

  /** Opens the store, and retries in the background. Awaits the first attempt if `isOwn`. */
  async open(isOwn: boolean): Promise<void> {
    const trying = this.#keepTrying(this.#nextTurn());
    if (isOwn) await trying;
  }

  /** Stops the manager, runs a change such as a migration, and then reopens the store. */
  async pause(change: () => Promise<void>): Promise<void> {
    this.#isHalted = false;
    const turn = this.#nextTurn();
    await this.#closeRunning();
    try {
      await change();
    } finally {
      await this.#keepTrying(turn);
    }
  }

  /** Stops the manager until {@link pause} reopens the store. Users see `reason`. */
  async halt(reason: string): Promise<void> {
    this.#nextTurn();
    this.#unavailableReason = reason;
    this.#isHalted = true;
    const closed = this.#closeRunning();
    this.#readiness.resolve();
    await closed;
  }

  /** Closes and reopens the cluster store after a fatal store error. */
  async restart(error: unknown): Promise<void> {
    if (this.#isHalted) return;
    const { clusterStore, scope } = this.#options;
    scope.log.warn({ error: String(error) }, 'reopening the cluster store');
    const turn = this.#nextTurn();
    await this.#closeRunning();
    await clusterStore.close();
    if (!turn.isClosed) await this.#keepTrying(turn);
  }

  /** Aborts when this host's manager shuts down for good. */
  get retirement(): AbortSignal {
    return this.#retirement.signal;
  }

  /** Cancels all attempts to open the cluster store, and closes the scope without waiting. */
  retire(): void {
    this.#retirement.abort(new StoreError({ code: 'STORE_CLOSED' }));
    void this.#options.scope.close();
  }

  /** Stops the manager permanently. Another manager, if any, takes over immediately. */
  async close(): Promise<void> {
    this.retire();
    this.#readiness.resolve();
    const running = this.#running;
    this.#running = undefined;
    await running?.close();
  }

  /** Waits until no attempt to open the cluster store is in progress. */
  async settled(): Promise<void> {
    await this.#opening;
  }

  async #closeRunning(): Promise<void> {
    const running = this.#running;
    this.#running = undefined;
    this.#readiness = Promise.withResolvers();
    await running?.close();
  }

  /** Cancels earlier attempts to open the store, which could start a second manager on this host. */
  #nextTurn(): Scope {
    void this.#turn?.close();
    this.#turn = this.#options.scope.child();
    return this.#turn;
  }

  async #keepTrying(turn: Scope): Promise<void> {
    const opening = this.#openState(turn);
    this.#opening = opening.catch(() => {});
    try {
      await opening;
    } catch (error) {
      const advice = await this.#options.adviceFor(error);
      if (turn.isClosed) return;
      this.#isDamaged = advice !== undefined;
      this.#reportFailure(error, advice);
      this.#readiness.resolve();
      const waitMs = this.#isDamaged ? REPAIR_RETRY_MS : RETRY_MS;
      turn.after(waitMs, () => void this.#keepTrying(turn));
    }
  }

  #reportFailure(error: unknown, advice: string | undefined): void {
    const message = errorText(error);
    const unavailableReason = advice === undefined ? message : `${message}. ${advice}`;
    const { log } = this.#options.scope;
    this.#unavailableReason = unavailableReason;
    if (unavailableReason === this.#reported) return;
    this.#reported = unavailableReason;
    if (advice === undefined) {
      log.warn({ error: String(error) }, 'the cluster’s state cannot be opened yet');
    } else {
      log.error({ error: String(error), advice }, 'the cluster’s state cannot be used');
    }
  }

  async #openState(turn: Scope): Promise<void> {
    const { clusterStore } = this.#options;
    try {
      const state = await clusterStore.open();
      if (turn.isClosed) return await state.close();
      await this.#start(state, turn).catch(async (error: unknown) => {
        await state.close();
        throw error;
      });
    } finally {
      // The cluster store may have finished opening after the manager was shut down.
      if (this.#retirement.signal.aborted) await clusterStore.close();
    }
  }

  async #start(state: ManagerState, turn: Scope): Promise<LeaderOrFollower> {
    const running = await this.#options.start(state);
    if (turn.isClosed) await running.close();
    else {
      this.#running = running;
      this.#isDamaged = false;
      this.#unavailableReason = STARTING;
      this.#reported = '';
      this.#options.onStarted();
    }
    return running;
  }
}
