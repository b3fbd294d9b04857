import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { HttpClient } from '../../io/http-client.ts';
import { MANAGER_PORT, type ManagerTrust, splitHostPort } from '../../io/manager-client.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import type { Leader } from './manager-state.ts';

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
