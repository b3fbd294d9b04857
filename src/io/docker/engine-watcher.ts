import type { Clock, Log } from '../../core/capabilities.ts';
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
  /**
   * Called for each Docker event, one at a time and in order. If the callback throws, the error is
   * logged and the event is not redelivered.
   */
  readonly event: (event: EngineEvent) => Promise<void> | void;
}

export interface EngineWatcherDeps {
  readonly client: Pick<EngineClient, 'events' | 'socketPath'>;
  readonly clock: Clock;
  readonly log: Log;
}

/** Minimum and maximum delay between attempts to reach the engine. Most outages are brief. */
const RETRY_MS_MIN = 50;
const RETRY_MS_MAX = 2_000;
/**
 * Maximum number of queued Docker events per listener. On overflow, the events are dropped and the
 * listener reloads its state from the engine.
 */
const QUEUE_MAX = 10_000;

/**
 * Follows the engine's event stream across engine restarts. After each reconnect, listeners reload
 * the complete state, so they miss no change. Retries every two seconds while there is no engine.
 */
export class EngineWatcher {
  readonly #deps: EngineWatcherDeps;
  readonly #stop = new AbortController();
  /**
   * Registered listeners for Docker events. The set is BOUNDED, because each agent component
   * registers at most one listener.
   */
  readonly #followers = new Set<Follower>();
  #isConnected = false;
  #loop: Promise<void> = Promise.resolve();

  constructor(deps: EngineWatcherDeps) {
    this.#deps = deps;
  }

  /** True while the agent is connected to the Docker Engine's event stream. */
  get isConnected(): boolean {
    return this.#isConnected;
  }

  /**
   * Registers a listener for Docker events. Calls the listener's `connected` callback at once if
   * the engine is already connected.
   *
   * @returns a function that unregisters the listener and resolves after its last callback has
   *   finished
   */
  follow(listener: EngineListener): () => Promise<void> {
    const follower = new Follower(listener, this.#deps.log);
    this.#followers.add(follower);
    if (this.#isConnected) follower.connected();
    return async () => {
      this.#followers.delete(follower);
      await follower.close();
    };
  }

  /** Starts connecting to the engine. Does nothing if the agent is configured without an engine. */
  start(): void {
    if (this.#deps.client.socketPath !== undefined) this.#loop = this.#run();
  }

  /** Stops watching the engine. Resolves after the last listener callback has finished. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#loop;
    await Promise.all([...this.#followers].map((follower) => follower.close()));
    this.#followers.clear();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    let retryMs = RETRY_MS_MIN;
    while (!signal.aborted) {
      try {
        await this.#listen(() => {
          retryMs = RETRY_MS_MIN;
        });
      } catch (error) {
        if (this.#isConnected)
          this.#deps.log.warn({ error: String(error) }, 'lost the connection to the engine');
      }
      this.#disconnected();
      await pause(retryMs, signal);
      retryMs = Math.min(RETRY_MS_MAX, retryMs * 2);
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
    for await (const event of client.events(clock.epochMs(), connected, this.#stop.signal)) {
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
  readonly #log: Log;
  readonly #stop = new AbortController();
  /** Docker events not yet delivered to the listener. The queue is BOUNDED by QUEUE_MAX. */
  #events: EngineEvent[] = [];
  #mustReload = false;
  #isWorking = false;
  #work: Promise<void> = Promise.resolve();

  constructor(listener: EngineListener, log: Log) {
    this.#listener = listener;
    this.#log = log;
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

  async close(): Promise<void> {
    this.#stop.abort();
    await this.#work;
  }

  #wake(): void {
    if (this.#isWorking) return;
    this.#isWorking = true;
    this.#work = this.#drain();
  }

  async #drain(): Promise<void> {
    let retryMs = RETRY_MS_MIN;
    while (!this.#stop.signal.aborted) {
      if (this.#mustReload) {
        this.#mustReload = false;
        const isDone = await this.#notify('connected', () => this.#listener.connected());
        if (isDone) continue;
        this.#mustReload = true;
        await pause(retryMs, this.#stop.signal);
        retryMs = Math.min(RETRY_MS_MAX, retryMs * 2);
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
      this.#log.warn({ what, error: String(error) }, 'cannot handle an engine event');
      return false;
    }
  }
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const finish = (): void => {
      clearTimeout(timer);
      signal.removeEventListener('abort', finish);
      resolve();
    };
    const timer = setTimeout(finish, ms);
    signal.addEventListener('abort', finish);
    if (signal.aborted) finish();
  });
}
