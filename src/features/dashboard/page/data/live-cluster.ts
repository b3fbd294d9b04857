// Holds the state that all parts of the page share.
import { batch, type Signal, signal } from '@preact/signals';
import { type Context, createContext } from 'preact';
import { useContext, useEffect, useState } from 'preact/hooks';
import { invariant } from '../../../../core/invariant.ts';
import type { DashboardState, StateUpdate } from '../../../../protocol/dashboard-types.ts';
import { AgentError, DashboardClient, describeError } from './dashboard-client.ts';

/** Timeout of the state's stream, which sends an update about once a second. */
const SILENCE_MS = 5_000;
/** Delay of an update from which the page advances the time by itself. */
const LATE_MS = 1_500;

/** State of the connection to the agent. */
export type Connection =
  | { readonly state: 'connecting' | 'live' | 'unauthorized' }
  | { readonly state: 'lost'; readonly reason?: string };

/** The cluster, as the agent has last reported it. */
export class LiveCluster {
  readonly client: DashboardClient;
  readonly state: Signal<DashboardState | undefined> = signal();
  readonly connection: Signal<Connection> = signal({ state: 'connecting' });
  /** Time of the last update, by the agent's clock. */
  readonly updatedAtMs: Signal<number> = signal(0);
  /** Time by the agent's clock. The time also advances without updates. */
  readonly nowMs: Signal<number> = signal(0);
  /** Name of the party under the pointer or with the focus. The map and the tasks highlight it. */
  readonly pointed: Signal<string | undefined> = signal();
  /** Offset of the agent's clock from the browser's clock. */
  #offsetMs = 0;

  constructor(token: string) {
    this.client = new DashboardClient(token);
  }

  /** Follows the agent's state, and returns a function that stops. */
  start(): () => void {
    const clock = setInterval(() => {
      const nowMs = Date.now() + this.#offsetMs;
      if (nowMs - this.updatedAtMs.value > LATE_MS) this.nowMs.value = nowMs;
    }, 1_000);
    const stop = this.client.follow<StateUpdate>('state', {
      silenceMs: SILENCE_MS,
      onMessages: (updates) => batch(() => this.#apply(updates)),
      onError: (error) => {
        this.connection.value = connectionAfter(error);
      },
    });
    return () => {
      clearInterval(clock);
      stop();
    };
  }

  #apply(updates: readonly StateUpdate[]): void {
    for (const { nowMs, ...parts } of updates) {
      // The first update of a stream has all parts.
      this.state.value = { ...this.state.value, ...parts } as DashboardState;
      this.#offsetMs = nowMs - Date.now();
      this.updatedAtMs.value = nowMs;
      this.nowMs.value = nowMs;
      if (this.connection.value.state !== 'live') this.connection.value = { state: 'live' };
    }
  }
}

function connectionAfter(error: unknown): Connection {
  if (!(error instanceof AgentError)) return { state: 'lost' };
  return error.status === 401
    ? { state: 'unauthorized' }
    : { state: 'lost', reason: error.message };
}

export const ClusterContext: Context<LiveCluster | undefined> = createContext<
  LiveCluster | undefined
>(undefined);

/** Returns the cluster of the surrounding {@link ClusterContext}. */
export function useCluster(): LiveCluster {
  const cluster = useContext(ClusterContext);
  invariant(cluster !== undefined, 'the page provides a ClusterContext');
  return cluster;
}

/** Result of a request. Both fields are absent until the first answer. */
export interface Answer<Body> {
  readonly body?: Body;
  readonly error?: string;
}

/** Requests a route, again when `version` changes, and every `intervalMs` in a visible tab. */
export function useAnswer<Body>(
  path: string,
  intervalMs?: number,
  version?: unknown,
): Answer<Body> {
  const { client } = useCluster();
  const [answer, setAnswer] = useState<Answer<Body> & { readonly path?: string }>({});
  useEffect(() => {
    const stop = new AbortController();
    let timer: number | undefined;
    const ask = async (): Promise<void> => {
      const result = await client.get<Body>(path, stop.signal).then(
        (body) => ({ body }),
        (error) => ({ error: describeError(error) }),
      );
      if (stop.signal.aborted) return;
      setAnswer({ path, ...result });
      if (intervalMs !== undefined) wait();
    };
    const wait = (): void => {
      timer = setTimeout(() => (document.hidden ? wait() : void ask()), intervalMs);
    };
    void ask();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [client, path, intervalMs, version]);
  return answer.path === path ? answer : {};
}
