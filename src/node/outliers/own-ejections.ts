import type { Clock } from '../../core/capabilities.ts';
import type { EjectionReason } from '../../core/ejection.ts';
import type { Json } from '../../core/store.ts';
import { type Ejection, ejectionKey } from '../tables/ejection-index.ts';
import type { Suspect } from './outlier-detector.ts';

/** Length of a first ejection, as Envoy's `base_ejection_time`. */
export const EJECTION_MS = 30_000;
/** Maximum number of ejections that count, which gives Envoy's `max_ejection_time` of 300 s. */
const COUNT_MAX = 10;
/** Time without an ejection after which one earlier ejection is forgotten. */
export const DECAY_MS = 60_000;
/** Interval between looks at a starting or frozen backend. The kernel reports no recovery. */
const POLL_MS = 500;

export interface OwnEjectionsDeps {
  readonly clock: Clock;
  /** Waits for `ms` milliseconds, or until `signal` is aborted. */
  readonly pause: (ms: number, signal: AbortSignal) => Promise<void>;
  readonly announce: (key: string, value: Json | undefined) => void;
  /** Checks whether a backend runs on this node and listens on its port. */
  readonly isListening: (suspect: Suspect) => Promise<boolean>;
  /** Checks whether a backend runs on this node and is still frozen. */
  readonly isFrozen: (suspect: Suspect) => Promise<boolean>;
  /** Checks whether a service has more ejections than can be in force. */
  readonly isCrowded: (serviceId: string) => boolean;
}

interface History {
  /** Reason of the current ejection. Undefined after its end. */
  reason: EjectionReason | undefined;
  count: number;
  endedMs: number;
  readonly forgotten: AbortController;
}

/** Ejections that this node announces. Only this node's clock decides when they end. */
export class OwnEjections {
  readonly #deps: OwnEjectionsDeps;
  /** Histories by service ID and task ID. The map is BOUNDED by the endpoint table. */
  readonly #services = new Map<string, Map<string, History>>();

  constructor(deps: OwnEjectionsDeps) {
    this.#deps = deps;
  }

  /** Returns the reason for which this node ejects a backend now. */
  reasonOf(serviceId: string, taskId: string): EjectionReason | undefined {
    return this.#services.get(serviceId)?.get(taskId)?.reason;
  }

  /** Checks whether this node ejects or has ejected a backend of a service. */
  has(serviceId: string): boolean {
    return this.#services.has(serviceId);
  }

  /** Ejects a backend, and resolves after its return. Does nothing during an ejection. */
  async eject(serviceId: string, suspect: Suspect): Promise<void> {
    const { clock, announce, isFrozen } = this.#deps;
    const { taskId, port, reason } = suspect;
    const history = this.#historyOf(serviceId, taskId);
    if (history.reason !== undefined) return;
    const { signal } = history.forgotten;
    const key = ejectionKey(serviceId, taskId);
    const decayed = Math.floor((clock.nowMs() - history.endedMs) / DECAY_MS);
    history.count = Math.max(0, history.count - decayed);
    history.reason = reason;
    // A backend that is still frozen stays ejected, because its return would cost connections.
    for (let isLasting = true; isLasting && !signal.aborted; ) {
      const count = Math.min(COUNT_MAX, history.count + 1);
      history.count = count;
      const sinceMs = Math.round(clock.epochMs());
      const ejection: Ejection = { reason, port, sinceMs, durationMs: count * EJECTION_MS, count };
      announce(key, ejection);
      await this.#wait(serviceId, suspect, ejection, signal);
      isLasting = reason === 'frozen' && !signal.aborted && (await isFrozen(suspect));
    }
    history.reason = undefined;
    history.endedMs = clock.nowMs();
    if (!signal.aborted) announce(key, undefined);
  }

  /** Ends and forgets the ejections of a service, except those of the given backends. */
  keep(serviceId: string, taskIds: ReadonlySet<string>): void {
    const tasks = this.#services.get(serviceId) ?? new Map<string, History>();
    for (const [taskId, { reason, forgotten }] of tasks) {
      if (taskIds.has(taskId)) continue;
      tasks.delete(taskId);
      forgotten.abort();
      if (reason !== undefined) this.#deps.announce(ejectionKey(serviceId, taskId), undefined);
    }
    if (tasks.size === 0) this.#services.delete(serviceId);
  }

  /** Stops all timers. */
  close(): void {
    for (const tasks of this.#services.values()) {
      for (const { forgotten } of tasks.values()) forgotten.abort();
    }
  }

  /**
   * Waits for the end of an ejection. A backend that was only starting returns once it listens. A
   * backend that is no longer frozen returns once another ejection needs its place.
   */
  async #wait(
    serviceId: string,
    suspect: Suspect,
    ejection: Ejection,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock, pause, isListening, isFrozen, isCrowded } = this.#deps;
    const endMs = clock.nowMs() + ejection.durationMs;
    const wasFrozen = ejection.reason === 'frozen';
    if (!wasFrozen && !(suspect.isStarting && ejection.reason === 'refused')) {
      await pause(ejection.durationMs, signal);
      return;
    }
    const mayReturn = async (): Promise<boolean> =>
      wasFrozen ? isCrowded(serviceId) && !(await isFrozen(suspect)) : await isListening(suspect);
    do await pause(POLL_MS, signal);
    while (!signal.aborted && clock.nowMs() < endMs && !(await mayReturn()));
  }

  #historyOf(serviceId: string, taskId: string): History {
    const tasks = this.#services.get(serviceId) ?? new Map<string, History>();
    this.#services.set(serviceId, tasks);
    const history = tasks.get(taskId) ?? {
      reason: undefined,
      count: 0,
      endedMs: this.#deps.clock.nowMs(),
      forgotten: new AbortController(),
    };
    tasks.set(taskId, history);
    return history;
  }
}
