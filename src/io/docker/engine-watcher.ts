import { type Backoff, backoffMs } from '../../core/backoff.ts';
import type { Clock, Log } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';
import { systemScope } from '../system.ts';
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
  /** Called when the connection to the engine is lost. */
  readonly disconnected?: () => void;
  /** Called for one event at a time, in order. An error is logged, and the event is dropped. */
  readonly event: (event: EngineEvent) => Promise<void> | void;
}

export interface EngineWatcherDeps {
  readonly client: Pick<EngineClient, 'events' | 'socketPath'>;
  readonly clock: Clock;
  readonly log: Log;
}

/** Delays between attempts to reach the engine. Most outages are brief. */
const RETRY: Backoff = [50, 2_000];
/** Maximum events per listener. An overflow drops them, and the listener reloads its state. */
const QUEUE_MAX = 10_000;

/**
 * Follows the engine's event stream across engine restarts. After each reconnect, listeners reload
 * the complete state, so they miss no change. Retries every two seconds while there is no engine.
 */
export class EngineWatcher {
  readonly #deps: EngineWatcherDeps;
  readonly #scope: Scope;
  /** The set is BOUNDED, because each component registers at most one listener. */
  readonly #followers = new Set<Follower>();
  #isConnected = false;

  constructor(deps: EngineWatcherDeps) {
    this.#deps = deps;
    this.#scope = systemScope(deps.log);
  }

  /** True while the agent is connected to the Docker Engine's event stream. */
  get isConnected(): boolean {
    return this.#isConnected;
  }

  /**
   * Registers a listener, and calls its `connected` at once if the engine is connected. The result
   * unregisters it, and resolves after its last callback has finished.
   */
  follow(listener: EngineListener): () => Promise<void> {
    const scope = this.#scope.child();
    const follower = new Follower(listener, scope);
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

  /** Stops watching the engine. Resolves after the last listener callback has finished. */
  async close(): Promise<void> {
    await this.#scope.close();
    this.#followers.clear();
  }

  async #run(): Promise<void> {
    let failures = 0;
    while (!this.#scope.isClosed) {
      try {
        await this.#listen(() => {
          failures = 0;
        });
      } catch (error) {
        if (this.#isConnected)
          this.#deps.log.warn({ error: String(error) }, 'lost the connection to the engine');
      }
      this.#disconnected();
      failures += 1;
      await this.#scope.pause(backoffMs(RETRY, failures));
    }
  }

  async #listen(onConnected: () => void): Promise<void> {
    const { client, clock, log } = this.#deps;
    const connected = (): void => {
      onConnected();
      this.#isConnected = true;
      log.info({ socket: client.socketPath }, 'connected to the engine');
      for (const follower of this.#followers) follower.connected();
    };
    // Ask Docker for all events since now, so that events during the connection setup are not lost.
    for await (const event of client.events(clock.epochMs(), connected, this.#scope.signal)) {
      for (const follower of this.#followers) follower.event(event);
    }
  }

  #disconnected(): void {
    if (!this.#isConnected) return;
    this.#isConnected = false;
    for (const follower of this.#followers) follower.disconnected();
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

  constructor(listener: EngineListener, scope: Scope) {
    this.#listener = listener;
    this.#scope = scope;
    scope.defer(() => this.#work);
  }

  connected(): void {
    this.#events = [];
    this.#mustReload = true;
    this.#wake();
  }

  disconnected(): void {
    this.#events = [];
    this.#mustReload = false;
    this.#listener.disconnected?.();
  }

  event(event: EngineEvent): void {
    if (this.#events.length >= QUEUE_MAX) this.connected();
    else {
      this.#events.push(event);
      this.#wake();
    }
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
      await this.#notify(event.action, () => this.#listener.event(event));
    }
    this.#isWorking = false;
  }

  async #notify(what: string, callback: () => Promise<void> | void): Promise<boolean> {
    try {
      await callback();
      return true;
    } catch (error) {
      this.#scope.log.warn({ what, error: String(error) }, 'cannot handle an engine event');
      return false;
    }
  }
}
