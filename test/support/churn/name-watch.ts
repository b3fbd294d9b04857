import { setTimeout as delay } from 'node:timers/promises';
import type { NameAnswer } from './name-asker.ts';

/** Maximum time for which a removed name may still resolve. */
export const STALE_MS_MAX = 5_000;
const POLL_MS = 200;

/** Function that resolves a name on a network through one host's DNS server. */
export type AskHost = (network: string, name: string) => Promise<NameAnswer>;

interface Gone {
  readonly network: string;
  readonly name: string;
  readonly sinceMs: number;
  /** Hosts that may still resolve the removed name. BOUNDED by the number of hosts. */
  readonly waiting: Set<string>;
}

/**
 * Monitor that polls all hosts for removed names until the names stop resolving. Records the names
 * that resolve for too long.
 */
export class NameWatch {
  readonly #hosts: ReadonlyMap<string, AskHost>;
  readonly #staleMs: number;
  /**
   * Removed names under watch, keyed by network and name. BOUNDED by the names removed within
   * {@link STALE_MS_MAX}, plus the names recorded as stale.
   */
  readonly #gone = new Map<string, Gone>();
  /** One message for each removed name that a host resolved for too long. */
  readonly stale: string[] = [];
  /** Total number of removed names. */
  count = 0;
  /** Longest time for which a removed name still resolved. */
  longestMs = 0;
  #isEnded = false;
  #loop: Promise<void> | undefined;

  /**
   * @param hosts - Query functions, by host name.
   * @param staleMs - Time after a name's removal from which an answer counts as stale.
   */
  constructor(hosts: ReadonlyMap<string, AskHost>, staleMs: number = STALE_MS_MAX) {
    this.#hosts = hosts;
    this.#staleMs = staleMs;
  }

  /** Starts polling the hosts. */
  start(): void {
    this.#loop = this.#run();
  }

  /** Starts watching a name that was just removed. */
  gone(network: string, name: string): void {
    const waiting = new Set(this.#hosts.keys());
    this.#gone.set(`${network} ${name}`, { network, name, sinceMs: performance.now(), waiting });
    this.count += 1;
  }

  /** Stops watching a name because a container is about to use the name again. */
  back(network: string, name: string): void {
    this.#gone.delete(`${network} ${name}`);
  }

  /**
   * Waits until every removed name has stopped resolving or counts as stale, then stops polling.
   */
  async end(): Promise<void> {
    while (this.#gone.size > 0) await delay(POLL_MS);
    await this.stop();
  }

  /** Stops polling, even if removed names still resolve. */
  async stop(): Promise<void> {
    this.#isEnded = true;
    await this.#loop;
  }

  async #run(): Promise<void> {
    while (!this.#isEnded) {
      const asked = [...this.#gone.values()].flatMap((gone) =>
        [...gone.waiting].map((host) => this.#check(gone, host)),
      );
      await Promise.all([delay(POLL_MS), ...asked]);
    }
  }

  async #check(gone: Gone, host: string): Promise<void> {
    const { network, name, sinceMs, waiting } = gone;
    const askedMs = performance.now();
    const answer = await this.#hosts.get(host)?.(network, name);
    const key = `${network} ${name}`;
    // A container may have reused the name during the query.
    if (answer === undefined || 'error' in answer || this.#gone.get(key) !== gone) return;
    const ageMs = askedMs - sinceMs;
    if (answer.addresses.length === 0) waiting.delete(host);
    else this.longestMs = Math.max(this.longestMs, ageMs);
    if (answer.addresses.length > 0 && ageMs > this.#staleMs) {
      waiting.delete(host);
      this.stale.push(
        `${host}: ${name} on ${network} is ${answer.addresses.join(' ')} ${Math.round(ageMs)} ms after its removal`,
      );
    }
    if (waiting.size === 0) this.#gone.delete(key);
  }
}
