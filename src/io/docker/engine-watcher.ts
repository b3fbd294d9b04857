import { type Backoff, backoffMs } from '../../core/backoff.ts';
import type { Clock, Log } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';
import { systemScope } from '../system.ts';
import { EngineError } from './engine.ts';
import type { EngineClient } from './engine-client.ts';
import type { EngineEvent } from './engine-objects.ts';

/** Listener for the Docker Engine's events, and for connects to and disconnects from the engine. */
export interface EngineListener {
  /**
   * Called after each connection to the engine, so that the listener reloads the engine's complete
   * state. Events that occur meanwhile arrive afterwards and may repeat known changes. The call is
   * retried if it throws.
   */
  readonly connected: () => Promise<void>;
  /** Called when the connection to the engine is lost. An engine that `hangs` has not exited. */
  readonly disconnected?: (hangs: boolean) => void;
  /** Called when {@link EngineWatcher.isAway} has changed. */
  readonly awayChanged?: () => void;
  /** Called for one event at a time, in order. An error is logged, and the event is dropped. */
  readonly event: (event: EngineEvent) => Promise<void> | void;
  /** Called in place of `event` for the events of images. */
  readonly imageEvent?: EngineListener['event'];
  /** Called in place of `event` for the events of volumes. */
  readonly volumeEvent?: EngineListener['event'];
}

export interface EngineWatcherDeps {
  readonly client: Pick<EngineClient, 'events' | 'ping' | 'pingRuntime' | 'socketPath'>;
  readonly clock: Clock;
  readonly log: Log;
}

/** Delays between attempts to reach the engine. Most outages are brief. */
const RETRY: Backoff = [50, 2_000];
/** Maximum events per listener. An overflow drops them, and the listener reloads its state. */
const QUEUE_MAX = 10_000;
/** Age of a callback at which an agent that exits stops waiting for it. */
const CALLBACK_GRACE_MS = 1_000;
const CALLBACKS = {
  container: 'event',
  network: 'event',
  image: 'imageEvent',
  volume: 'volumeEvent',
} as const;

/** Times of the pings that find a hung engine, whose event stream stays open. */
interface PingTimes {
  readonly intervalMs: number;
  readonly timeoutMs: number;
}
type Pings = Readonly<Record<'ping' | 'pingRuntime', PingTimes>>;
const PINGS: Pings = {
  ping: { intervalMs: 3_000, timeoutMs: 10_000 },
  // The engine starts two programs for each of these.
  pingRuntime: { intervalMs: 30_000, timeoutMs: 30_000 },
};

/**
 * Follows the engine's event stream across engine restarts. After each reconnect, listeners reload
 * the complete state, so they miss no change. Retries every two seconds while there is no engine.
 */
export class EngineWatcher {
  readonly #deps: EngineWatcherDeps;
  readonly #scope: Scope;
  /** The set is BOUNDED, because each component registers at most one listener. */
  readonly #followers = new Set<Follower>();
  readonly #pings: Pings;
  #isConnected = false;
  #isAway = false;
  #isExiting = false;

  constructor(deps: EngineWatcherDeps, pings: Pings = PINGS) {
    this.#pings = pings;
    this.#deps = deps;
    this.#scope = systemScope(deps.log);
  }

  /** True while the agent is connected to the Docker Engine's event stream. */
  get isConnected(): boolean {
    return this.#isConnected;
  }

  /** True if the host has an engine, or has had one since this agent's start, that does not answer. */
  get isAway(): boolean {
    return this.#isAway;
  }

  /**
   * Registers a listener, and calls its `connected` at once if the engine is connected. The result
   * unregisters it, and resolves after its last callback has finished.
   */
  follow(listener: EngineListener): () => Promise<void> {
    const scope = this.#scope.child();
    const follower = new Follower(listener, scope, () => this.#isExiting);
    this.#followers.add(follower);
    if (this.#isConnected) follower.connected();
    return async () => {
      this.#followers.delete(follower);
      await scope.close();
    };
  }

  /** Starts connecting to the engine. Does nothing if the agent is configured without an engine. */
  start(): void {
    if (this.#deps.client.socketPath === undefined) return;
    const running = this.#run();
    this.#scope.defer(() => running);
  }

  /**
   * Bounds all later waits for callbacks. A callback may wait for an engine that hangs, or that
   * itself waits for the agent's closed network driver. The next agent reloads the engine's state.
   */
  prepareExit(): void {
    this.#isExiting = true;
  }

  /** Stops watching the engine. Resolves after the last listener callback has finished. */
  async close(): Promise<void> {
    await this.#scope.close();
    this.#followers.clear();
  }

  async #run(): Promise<void> {
    let failures = 0;
    let hangs = false;
    while (!this.#scope.isClosed) {
      const connection = this.#scope.child();
      try {
        // An engine whose containerd still hangs would accept the connection.
        if (hangs) await this.#ask(connection, 'pingRuntime');
        connection.signal.throwIfAborted();
        await this.#listen(connection, () => {
          failures = 0;
        });
      } catch (error) {
        if (this.#isConnected)
          this.#deps.log.warn({ error: String(error) }, 'lost the connection to the engine');
        if (error instanceof EngineError && error.detail.code === 'ENGINE_AWAY')
          this.#setAway(true);
      }
      hangs = connection.isClosed;
      this.#disconnected(hangs);
      await connection.close();
      failures += 1;
      await this.#scope.pause(backoffMs(RETRY, failures));
    }
  }

  async #listen(connection: Scope, onConnected: () => void): Promise<void> {
    const { client, clock, log } = this.#deps;
    const connected = (): void => {
      onConnected();
      this.#isConnected = true;
      log.info({ socket: client.socketPath }, 'connected to the engine');
      for (const follower of this.#followers) follower.connected();
      this.#setAway(false);
      this.#startPings(connection);
    };
    // Ask Docker for all events since now, so that events during the connection setup are not lost.
    for await (const event of client.events(clock.epochMs(), connected, connection.signal)) {
      for (const follower of this.#followers) follower.event(event);
    }
  }

  /** Finds a hung engine, and one that shuts down: that refuses pings, but still sends events. */
  #startPings(connection: Scope): void {
    for (const kind of ['ping', 'pingRuntime'] as const) {
      const { intervalMs } = this.#pings[kind];
      const ping = async (): Promise<number> => {
        const error = await this.#ask(connection, kind);
        if (!connection.isClosed) this.#setAway(error instanceof EngineError);
        return intervalMs;
      };
      connection.loop('ping the engine', ping).wake(intervalMs);
    }
  }

  /** Returns the error of a ping, if any. Ends the connection if the engine hangs. */
  async #ask(connection: Scope, kind: keyof Pings): Promise<unknown> {
    const cancel = connection.after(this.#pings[kind].timeoutMs, () => void connection.close());
    const error = await this.#deps.client[kind](connection.signal).catch((cause: unknown) => cause);
    cancel();
    return error;
  }

  #setAway(isAway: boolean): void {
    if (isAway === this.#isAway || this.#scope.isClosed) return;
    this.#isAway = isAway;
    for (const follower of this.#followers) follower.awayChanged();
  }

  #disconnected(hangs: boolean): void {
    if (!this.#isConnected) return;
    this.#isConnected = false;
    for (const follower of this.#followers) follower.disconnected(hangs);
    this.#setAway(true);
  }
}

/** Queue that delivers Docker events to one listener, one at a time and at the listener's pace. */
class Follower {
  readonly #listener: EngineListener;
  readonly #scope: Scope;
  /** Docker events not yet delivered to the listener. The queue is BOUNDED by QUEUE_MAX. */
  #events: EngineEvent[] = [];
  #mustReload = false;
  #isWorking = false;
  #work: Promise<void> = Promise.resolve();
  #calledAtMs = 0;

  constructor(listener: EngineListener, scope: Scope, isExiting: () => boolean) {
    this.#listener = listener;
    this.#scope = scope;
    scope.defer(() => (isExiting() ? this.#awaitBriefly() : this.#work));
  }

  connected(): void {
    this.#events = [];
    this.#mustReload = true;
    this.#wake();
  }

  awayChanged(): void {
    this.#listener.awayChanged?.();
  }

  disconnected(hangs: boolean): void {
    this.#events = [];
    this.#mustReload = false;
    this.#listener.disconnected?.(hangs);
  }

  event(event: EngineEvent): void {
    if (this.#events.length >= QUEUE_MAX) this.connected();
    else {
      this.#events.push(event);
      this.#wake();
    }
  }

  async #awaitBriefly(): Promise<void> {
    const { promise: overdue, resolve } = Promise.withResolvers<void>();
    const cancel = this.#scope.schedule(this.#calledAtMs + CALLBACK_GRACE_MS, resolve);
    await Promise.race([this.#work, overdue]);
    cancel();
  }

  #wake(): void {
    if (this.#isWorking) return;
    this.#isWorking = true;
    this.#work = this.#drain();
  }

  async #drain(): Promise<void> {
    let failures = 0;
    while (!this.#scope.isClosed) {
      if (this.#mustReload) {
        this.#mustReload = false;
        const isDone = await this.#notify('connected', () => this.#listener.connected());
        if (isDone) continue;
        this.#mustReload = true;
        failures += 1;
        await this.#scope.pause(backoffMs(RETRY, failures));
        continue;
      }
      const event = this.#events.shift();
      if (event === undefined) break;
      await this.#notify(event.action, () => this.#listener[CALLBACKS[event.type]]?.(event));
    }
    this.#isWorking = false;
  }

  async #notify(what: string, callback: () => Promise<void> | void): Promise<boolean> {
    this.#calledAtMs = this.#scope.clock.nowMs();
    try {
      await callback();
      return true;
    } catch (error) {
      this.#scope.log.warn({ what, error: String(error) }, 'cannot handle an engine event');
      return false;
    }
  }
}
