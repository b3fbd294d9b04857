import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import type { ClusterStore } from './cluster-store.ts';
import type { ManagerState } from './manager-state.ts';
import type { RunningManager } from './running-manager.ts';

/** Interval at which a state is tried again that others may bring back. */
const RETRY_MS = 1_000;
/** Interval at which a damaged state is tried again: somebody may have repaired it. */
const REPAIR_RETRY_MS = 10_000;
/** How long a request waits for a manager that is about to have the state. */
const PATIENCE_MS = 10_000;
const STARTING = 'the manager is starting';

/** What a {@link ManagerLifecycle} works with. */
export interface ManagerLifecycleOptions {
  readonly source: ClusterStore;
  readonly log: Log;
  /** Makes a manager of the state. @throws {ManagerError} if it holds no cluster */
  readonly start: (state: ManagerState) => Promise<RunningManager>;
  /** There is a manager, which others may ask once {@link ManagerLifecycle.arrive} is called. */
  readonly onStarted: () => void;
  /** Returns what people can do about a damaged state; undefined if `error` says that it may pass. */
  readonly adviceFor: (error: unknown) => Promise<string | undefined>;
}

/**
 * Has the manager that works on the cluster's state, whenever the state can be had: opens it, lets go of it while it
 * changes place, and opens it anew when it is lost. There is never more than one such manager.
 */
export class ManagerLifecycle {
  readonly #options: ManagerLifecycleOptions;
  #running: RunningManager | undefined;
  /** Why there is no state yet, for people. */
  #absence = STARTING;
  /** Reason that the log has already, until the state is opened. */
  #reported = '';
  #isDamaged = false;
  #isHalted = false;
  readonly #retirement = new AbortController();
  #retry: NodeJS.Timeout | undefined;
  /** Of whoever opens the state, or has opened it. */
  #turn = 0;
  /** Settles when nobody is about to open it. Never rejects. */
  #opening: Promise<void> = Promise.resolve();
  /** Resolves when there is something that answers, or never will be. */
  #arrival = Promise.withResolvers<void>();

  constructor(options: ManagerLifecycleOptions) {
    this.#options = options;
  }

  /** Undefined while the state cannot be had. */
  get running(): RunningManager | undefined {
    return this.#running;
  }

  /** Why there is none, for people. */
  get absence(): string {
    return this.#absence;
  }

  /** True while the state is being opened, and no attempt has failed. */
  get isStarting(): boolean {
    return this.#running?.relay === undefined && this.#absence === STARTING;
  }

  /** True if the state of this host is missing or damaged. */
  get isDamaged(): boolean {
    return this.#isDamaged;
  }

  /** @throws {StoreError} STORE_NO_QUORUM while the state cannot be had */
  required(): RunningManager {
    if (this.#running !== undefined) return this.#running;
    throw new StoreError({ code: 'STORE_NO_QUORUM', reason: this.#absence });
  }

  /** The manager, once it answers; undefined if that takes too long. */
  async arrived(): Promise<RunningManager | undefined> {
    if (this.#running?.relay === undefined) {
      const { promise: late, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, PATIENCE_MS);
      await Promise.race([this.#arrival.promise, late]);
      clearTimeout(timer);
    }
    return this.#running;
  }

  /** The manager answers from now on. */
  arrive(): void {
    this.#arrival.resolve();
  }

  /** Works on a state that this host has made. @throws {ManagerError} if it holds no cluster */
  async take(state: ManagerState): Promise<RunningManager> {
    return await this.#start(state, this.#nextTurn());
  }

  /**
   * Opens the state, and tries until that succeeds. This host's node works meanwhile.
   *
   * @param isOwn - Nobody else has the state. Resolves after the first attempt then, otherwise at once.
   */
  async open(isOwn: boolean): Promise<void> {
    const trying = this.#keepTrying(this.#nextTurn());
    if (isOwn) await trying;
  }

  /** Lets go of the state, and opens it again when `change` is done. */
  async pause(change: () => Promise<void>): Promise<void> {
    this.#isHalted = false;
    const turn = this.#nextTurn();
    await this.#letGo();
    try {
      await change();
    } finally {
      await this.#keepTrying(turn);
    }
  }

  /** Gives the state up until {@link ManagerLifecycle.pause} opens the state again. @param reason - For people. */
  async halt(reason: string): Promise<void> {
    this.#nextTurn();
    this.#absence = reason;
    this.#isHalted = true;
    const closed = this.#letGo();
    this.#arrival.resolve();
    await closed;
  }

  /** Opens the state anew: what there was of it is of no use. */
  async restart(error: unknown): Promise<void> {
    if (this.#isHalted) return;
    const { source, log } = this.#options;
    log.warn({ error: String(error) }, 'the cluster’s state is opened anew');
    const turn = this.#nextTurn();
    await this.#letGo();
    await source.close();
    if (!this.#isOver(turn)) await this.#keepTrying(turn);
  }

  /** Ends when nobody is to open the state any more. */
  get retirement(): AbortSignal {
    return this.#retirement.signal;
  }

  /** Nobody opens the state from now on. */
  retire(): void {
    this.#retirement.abort(new StoreError({ code: 'STORE_CLOSED' }));
    clearTimeout(this.#retry);
  }

  /** Lets go of the state for good; another manager leads at once if there is one. */
  async close(): Promise<void> {
    this.retire();
    this.#arrival.resolve();
    const running = this.#running;
    this.#running = undefined;
    await running?.close();
  }

  /** Resolves when nobody is about to open the state any more. */
  async settled(): Promise<void> {
    await this.#opening;
  }

  async #letGo(): Promise<void> {
    const running = this.#running;
    this.#running = undefined;
    this.#arrival = Promise.withResolvers();
    await running?.close();
  }

  /** Who is about to open the state: whoever was before gives up, or there would be two managers on this host. */
  #nextTurn(): number {
    clearTimeout(this.#retry);
    this.#turn += 1;
    return this.#turn;
  }

  #isOver(turn: number): boolean {
    return this.#retirement.signal.aborted || turn !== this.#turn;
  }

  async #keepTrying(turn: number): Promise<void> {
    try {
      await this.#tryToOpen(turn);
    } catch (error) {
      const advice = await this.#options.adviceFor(error);
      if (this.#isOver(turn)) return;
      this.#isDamaged = advice !== undefined;
      this.#tell(error, advice);
      this.#arrival.resolve();
      const waitMs = this.#isDamaged ? REPAIR_RETRY_MS : RETRY_MS;
      this.#retry = setTimeout(() => void this.#keepTrying(turn), waitMs);
    }
  }

  #tell(error: unknown, advice: string | undefined): void {
    const message = error instanceof Error ? error.message : String(error);
    const absence = advice === undefined ? message : `${message}. ${advice}`;
    const { log } = this.#options;
    this.#absence = absence;
    if (absence === this.#reported) return;
    this.#reported = absence;
    if (advice === undefined) {
      log.warn({ error: String(error) }, 'the cluster’s state cannot be opened yet');
    } else {
      log.error({ error: String(error), advice }, 'the cluster’s state cannot be used');
    }
  }

  async #tryToOpen(turn: number): Promise<void> {
    const opening = this.#openState(turn);
    this.#opening = opening.catch(() => {});
    await opening;
  }

  async #openState(turn: number): Promise<void> {
    const { source } = this.#options;
    try {
      const state = await source.open();
      if (this.#isOver(turn)) return await state.close();
      await this.#start(state, turn).catch(async (error: unknown) => {
        await state.close();
        throw error;
      });
    } finally {
      // It may have been opened after all was let go.
      if (this.#retirement.signal.aborted) await source.close();
    }
  }

  async #start(state: ManagerState, turn: number): Promise<RunningManager> {
    const running = await this.#options.start(state);
    if (this.#isOver(turn)) await running.close();
    else {
      this.#running = running;
      this.#isDamaged = false;
      this.#absence = STARTING;
      this.#reported = '';
      this.#options.onStarted();
    }
    return running;
  }
}
