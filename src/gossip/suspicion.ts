export interface SuspicionWindow {
  /** Number of independent confirmations. At `confirmationsWanted`, the timeout is `minMs`. */
  readonly confirmations: number;
  readonly confirmationsWanted: number;
  readonly minMs: number;
  readonly maxMs: number;
}

/**
 * Returns the time from the start of a suspicion until the suspect is declared dead. The timeout
 * starts at `maxMs` and falls logarithmically with confirmations (Lifeguard, section IV-B;
 * memberlist suspicion.go).
 */
export function suspicionTimeoutMs(window: SuspicionWindow): number {
  if (window.confirmationsWanted < 1) return window.minMs;
  const fraction = Math.log(window.confirmations + 1) / Math.log(window.confirmationsWanted + 1);
  const timeoutMs = window.maxMs - fraction * (window.maxMs - window.minMs);
  return Math.max(window.minMs, Math.floor(timeoutMs));
}

/** Computes memberlist's `suspicionTimeout`. `members` includes this node. */
export function suspicionMinMs(mult: number, members: number, probeIntervalMs: number): number {
  const nodeScale = Math.max(1, Math.log10(Math.max(1, members)));
  return Math.floor((mult * Math.floor(nodeScale * 1_000) * probeIntervalMs) / 1_000);
}

export interface SuspicionOptions extends Omit<SuspicionWindow, 'confirmations'> {
  /** Interval between reminders to the suspect, while too few members have confirmed. */
  readonly notifyIntervalMs: number;
}

/** Suspicion timer of one member, which must refute before the timer expires. */
export class Suspicion {
  readonly #startMs: number;
  readonly #window: SuspicionOptions;
  #notifiedAtMs: number;
  /** Members that have reported the suspicion. BOUNDED by `confirmationsWanted` + 1. */
  readonly #accusers: Set<string>;

  /** @param from - First accuser. Its repeated reports do not count as confirmations. */
  constructor(from: string, startMs: number, window: SuspicionOptions) {
    this.#startMs = startMs;
    this.#window = window;
    this.#notifiedAtMs = startMs;
    this.#accusers = new Set([from]);
  }

  /** Time at which the suspect is declared dead unless it refutes. */
  get deadlineMs(): number {
    return this.#startMs + suspicionTimeoutMs({ ...this.#window, confirmations: this.#confirmed });
  }

  /** Time of the next reminder, or the deadline if that comes first. */
  get nextMs(): number {
    return Math.min(this.deadlineMs, this.#notifiedAtMs + this.#notifyIntervalMs);
  }

  /** Checks whether a reminder is due, and if so records it as sent. */
  takeNotification(nowMs: number): boolean {
    if (nowMs < this.#notifiedAtMs + this.#notifyIntervalMs) return false;
    this.#notifiedAtMs = nowMs;
    return true;
  }

  /** The interval is longer once the suspicion is confirmed, because every node then reminds. */
  get #notifyIntervalMs(): number {
    const { confirmationsWanted, minMs, notifyIntervalMs } = this.#window;
    return this.#confirmed < confirmationsWanted
      ? notifyIntervalMs
      : Math.max(notifyIntervalMs, minMs / 2);
  }

  /** Records a further accuser. Returns true if it counts and must be rebroadcast. */
  confirm(from: string): boolean {
    if (this.#confirmed >= this.#window.confirmationsWanted || this.#accusers.has(from))
      return false;
    this.#accusers.add(from);
    return true;
  }

  get #confirmed(): number {
    return this.#accusers.size - 1;
  }
}
