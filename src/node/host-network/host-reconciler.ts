import type { Clock, Log } from '../../core/capabilities.ts';
import type { KernelSubsystem } from '../../io/linux/kernel-changes.ts';

/** Kinds of differences, as the metric `weft_host_repairs_total` names them. */
export type HostDifferenceKind =
  | 'interface'
  | 'address'
  | 'route'
  | 'rule'
  | 'neighbour'
  | 'setting'
  | 'nftables'
  | 'docker-user'
  | 'socket';

/** One thing on this host that is not as weft needs it. */
export interface HostDifference {
  readonly what: HostDifferenceKind;
  /** For people: what is missing, or has changed. */
  readonly detail: string;
}

/** A part of the host's state that weft needs, and can compare and restore. */
export interface HostPart {
  readonly name: string;
  /** Interval between comparisons without an event, in milliseconds. */
  readonly intervalMs: number;
  /** Source of the events that start a comparison at once. */
  readonly subsystem?: KernelSubsystem;
  /** Starts no process. */
  readonly differences: () => Promise<readonly HostDifference[]>;
  /** @throws {Error} if something is refused */
  readonly restore: () => Promise<void>;
}

/** A repair that has failed and is tried again. */
export interface FailedRepair {
  readonly part: string;
  readonly error: string;
  readonly attempts: number;
}

/** Dependencies of a {@link HostReconciler}. */
export interface HostReconcilerDeps {
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the subsystems that have changed since the last call. */
  readonly takeChanges: () => Iterable<KernelSubsystem>;
}

/** Interval between looks at the kernel's events. */
const LOOK_MS = 1_000;
/** Longest pause after a repair that failed. */
const PAUSE_MS_MAX = 60_000;
/** Maximum number of log lines for one comparison. */
const LINES_MAX = 20;
/** A difference that has not come back for so long counts as new. */
const FORGET_MS = 600_000;
/** Maximum number of differences that are remembered. */
const DIFFERENCES_MAX = 4_096;
/** A comparison may take this share of a processor: on a host with very many routes it costs more. */
const COST_RATIO = 0.02;
/** Longest break after an expensive comparison. */
const BREAK_MS_MAX = 1_500;

interface Watched {
  readonly part: HostPart;
  dueMs: number;
  /** Not before: a repair has failed, or the last comparison was expensive. */
  pausedUntilMs: number;
  failure: FailedRepair | undefined;
}

/**
 * Compares the state that weft needs on this host with the kernel, and restores what differs. Other
 * programs flush rules, reset settings and delete interfaces.
 */
export class HostReconciler {
  readonly #deps: HostReconcilerDeps;
  readonly #watched = new Map<HostPart, Watched>();
  readonly #repairs = new Map<HostDifferenceKind, number>();
  /** Recent differences, and the number of times that each was seen. BOUNDED by {@link DIFFERENCES_MAX}. */
  readonly #seen = new Map<string, { times: number; lastMs: number }>();
  #timer: NodeJS.Timeout | undefined;
  #checking: Promise<void> | undefined;

  constructor(deps: HostReconcilerDeps) {
    this.#deps = deps;
  }

  /** Repairs since the start of the agent, by kind. */
  get repairs(): ReadonlyMap<HostDifferenceKind, number> {
    return this.#repairs;
  }

  /** Repairs that have failed and are tried again. */
  get failures(): readonly FailedRepair[] {
    return Array.from(this.#watched.values(), ({ failure }) => failure ?? []).flat();
  }

  /**
   * Watches a part from now on.
   *
   * @returns a function that ends this, after a comparison under way
   */
  add(part: HostPart): () => Promise<void> {
    const dueMs = this.#deps.clock.nowMs() + part.intervalMs;
    this.#watched.set(part, { part, dueMs, pausedUntilMs: 0, failure: undefined });
    return async () => {
      this.#watched.delete(part);
      await this.#checking;
    };
  }

  /** Compares regularly until {@link HostReconciler.close}. */
  start(): void {
    this.#timer = setInterval(() => void this.check(), LOOK_MS);
  }

  /** Ends comparing, after the comparison under way. */
  async close(): Promise<void> {
    clearInterval(this.#timer);
    this.#watched.clear();
    await this.#checking;
  }

  /** Compares the parts that are due, and those whose subsystem has changed. */
  async check(): Promise<void> {
    if (this.#checking !== undefined) return await this.#checking;
    this.#checking = this.#checkAll().finally(() => {
      this.#checking = undefined;
    });
    await this.#checking;
  }

  async #checkAll(): Promise<void> {
    const { clock, takeChanges } = this.#deps;
    const changed = new Set(takeChanges());
    for (const watched of [...this.#watched.values()]) {
      const { subsystem } = watched.part;
      if (subsystem !== undefined && changed.has(subsystem)) watched.dueMs = 0;
      const nowMs = clock.nowMs();
      if (nowMs < watched.dueMs || nowMs < watched.pausedUntilMs) continue;
      await this.#compare(watched);
    }
  }

  async #compare(watched: Watched): Promise<void> {
    const { clock } = this.#deps;
    const { part } = watched;
    const startMs = clock.nowMs();
    try {
      const differences = await part.differences();
      const endMs = clock.nowMs();
      watched.dueMs = endMs + part.intervalMs;
      watched.pausedUntilMs = endMs + Math.min(BREAK_MS_MAX, (endMs - startMs) / COST_RATIO);
      if (differences.length > 0) {
        this.#report(differences, endMs);
        await part.restore();
        await requireRestored(part, differences);
        for (const { what } of differences) this.#count(what);
      }
      watched.failure = undefined;
    } catch (error) {
      this.#failed(watched, error);
    }
  }

  #failed(watched: Watched, error: unknown): void {
    const { clock, log } = this.#deps;
    const { part, failure } = watched;
    const attempts = (failure?.attempts ?? 0) + 1;
    const pauseMs = Math.min(PAUSE_MS_MAX, LOOK_MS * 2 ** (attempts - 1));
    watched.failure = { part: part.name, error: String(error), attempts };
    watched.dueMs = 0;
    watched.pausedUntilMs = clock.nowMs() + pauseMs;
    const fields = { ...watched.failure, retryInMs: pauseMs };
    log.error(fields, 'cannot restore the network state of this host');
  }

  #count(what: HostDifferenceKind): void {
    this.#repairs.set(what, (this.#repairs.get(what) ?? 0) + 1);
  }

  /** Logs one line for each difference; for one that comes back again and again, ever more rarely. */
  #report(differences: readonly HostDifference[], nowMs: number): void {
    for (const [key, { lastMs }] of this.#seen) {
      if (nowMs - lastMs > FORGET_MS) this.#seen.delete(key);
    }
    const news = differences.flatMap(({ what, detail }) => {
      const key = `${what} ${detail}`;
      const times = (this.#seen.get(key)?.times ?? 0) + 1;
      if (times > 1 || this.#seen.size < DIFFERENCES_MAX) {
        this.#seen.set(key, { times, lastMs: nowMs });
      }
      const isPowerOfTwo = (times & (times - 1)) === 0;
      return isPowerOfTwo ? [{ what, detail, ...(times > 1 ? { times } : {}) }] : [];
    });
    const message = 'network state of this host was changed: restoring it';
    for (const fields of news.slice(0, LINES_MAX)) this.#deps.log.warn(fields, message);
    const more = news.length - LINES_MAX;
    if (more > 0) this.#deps.log.warn({ more }, 'further changes are restored as well');
  }
}

/** A repair can be without effect, as when the kernel lacks something. */
async function requireRestored(
  part: HostPart,
  differences: readonly HostDifference[],
): Promise<void> {
  const before = new Set(differences.map(({ detail }) => detail));
  const left = (await part.differences()).find(({ detail }) => before.has(detail));
  if (left !== undefined) throw new Error(`The repair had no effect: ${left.detail}`);
}
