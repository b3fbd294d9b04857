import { errorText } from '../../core/error-text.ts';
import type { Scope } from '../../core/scope.ts';
import { StoreError } from '../../core/store-error.ts';
import { within } from '../../io/system.ts';
import type { ClusterStore } from './cluster-store.ts';
import type { RunningManager } from './running-manager.ts';
import type { ManagerState } from './store-connection.ts';

/** Interval between attempts to open a cluster store that is temporarily unavailable. */
const RETRY_MS = 1_000;
/**
 * Interval between attempts to open a damaged cluster store, which an operator may have repaired.
 */
const REPAIR_RETRY_MS = 10_000;
/** Timeout for a request that waits while the manager opens the cluster store. */
const START_TIMEOUT_MS = 10_000;
const STARTING = 'the manager is starting';

export interface ManagerLifecycleOptions {
  readonly clusterStore: ClusterStore;
  /** Closed when the manager retires. */
  readonly scope: Scope;
  /**
   * Starts a manager on an open cluster store.
   *
   * @throws {ManagerError} if the store holds no cluster
   */
  readonly start: (state: ManagerState) => Promise<RunningManager>;
  /**
   * Called when the manager has started. API requests keep waiting until
   * {@link ManagerLifecycle.markReady} is called.
   */
  readonly onStarted: () => void;
  /**
   * Returns advice for the operator if `error` means that the cluster store is damaged. Returns
   * undefined if the error may be temporary.
   */
  readonly adviceFor: (error: unknown) => Promise<string | undefined>;
}

/**
 * Runs this host's manager while the cluster store is reachable. Reopens the store after a
 * migration or a failure. At most one manager runs at a time.
 */
export class ManagerLifecycle {
  readonly #options: ManagerLifecycleOptions;
  #running: RunningManager | undefined;
  /** Message for the user that explains why the cluster store is not open. */
  #unavailableReason = STARTING;
  /**
   * Last logged reason why the cluster store did not open, kept so that retries do not log it
   * again. Cleared when the store opens.
   */
  #reported = '';
  #isDamaged = false;
  #isHalted = false;
  readonly #retirement = new AbortController();
  /** Scope of the latest series of attempts to open the cluster store. */
  #turn: Scope | undefined;
  /**
   * Promise that resolves when the current attempt to open the cluster store ends. Never rejects.
   */
  #opening: Promise<void> = Promise.resolve();
  /** Promise on which API requests wait until the manager is ready or has failed to start. */
  #readiness = Promise.withResolvers<void>();

  constructor(options: ManagerLifecycleOptions) {
    this.#options = options;
  }

  /** Running manager. Undefined while the cluster store is not open. */
  get running(): RunningManager | undefined {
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

  /**
   * Returns this host's running manager.
   *
   * @throws {StoreError} STORE_NO_QUORUM if the cluster store is not open
   */
  required(): RunningManager {
    if (this.#running !== undefined) return this.#running;
    throw new StoreError({ code: 'STORE_NO_QUORUM', reason: this.#unavailableReason });
  }

  /**
   * Waits until the manager can serve API requests. Returns undefined if the cluster store is still
   * closed after a timeout or failure.
   */
  async waitUntilReady(): Promise<RunningManager | undefined> {
    if (this.#running?.proxy === undefined) await within(START_TIMEOUT_MS, this.#readiness.promise);
    return this.#running;
  }

  /** Unblocks the API requests that wait for the manager to start. */
  markReady(): void {
    this.#readiness.resolve();
  }

  /**
   * Starts the manager on a cluster store that this host has just created.
   *
   * @throws {ManagerError} if the store holds no cluster
   */
  async take(state: ManagerState): Promise<RunningManager> {
    return await this.#start(state, this.#nextTurn());
  }

  /**
   * Opens the cluster store, and retries in the background until that succeeds. This host's node
   * keeps running meanwhile.
   *
   * @param isOwn - True if only this host uses the store. The call then waits for the first
   *   attempt.
   */
  async open(isOwn: boolean): Promise<void> {
    const trying = this.#keepTrying(this.#nextTurn());
    if (isOwn) await trying;
  }

  /**
   * Stops the manager, runs an operation such as a store migration, and then reopens the cluster
   * store.
   */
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

  /**
   * Stops the manager until {@link ManagerLifecycle.pause} reopens the cluster store.
   *
   * @param reason - Message for the user.
   */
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

  /**
   * Signal that aborts when this host's manager shuts down permanently. The cluster store is never
   * reopened afterward.
   */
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

  async #start(state: ManagerState, turn: Scope): Promise<RunningManager> {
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
