import type { UpstreamAnswer } from './upstream-answer.ts';

/** Maximum number and total size of cached responses. No RFC sets these limits. */
const ENTRIES_MAX = 4_096;
const BYTES_MAX = 2 * 1024 * 1024;
/** Estimated memory overhead of a cached response, and of each record in it. */
const ENTRY_BYTES = 300;
const RECORD_BYTES = 150;
/** Maximum time after expiry for serving a stale response (RFC 8767 section 5: 1 to 3 days). */
const STALE_MS_MAX = 86_400_000;

export interface CachedAnswer {
  readonly answer: UpstreamAnswer;
  readonly storedAtMs: number;
  /** An expired response is served only if no upstream resolver responds. */
  readonly expiresAtMs: number;
}

/** LRU cache by query name and type. BOUNDED by {@link ENTRIES_MAX} and {@link BYTES_MAX}. */
export class AnswerCache {
  /** Cached DNS responses, least recently used first. */
  readonly #entries = new Map<string, CachedAnswer>();
  #bytes = 0;

  get size(): number {
    return this.#entries.size;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Returns a response, which may be stale by up to {@link STALE_MS_MAX}. */
  get(key: string, nowMs: number): CachedAnswer | undefined {
    const entry = this.#entries.get(key);
    if (entry === undefined) return undefined;
    this.#entries.delete(key);
    if (nowMs >= entry.expiresAtMs + STALE_MS_MAX) {
      this.#bytes -= bytesOf(key, entry);
      return undefined;
    }
    this.#entries.set(key, entry);
    return entry;
  }

  /** Caches a response unless its TTL is 0. A full cache evicts the least recently used entries. */
  put(key: string, answer: UpstreamAnswer, nowMs: number): void {
    if (answer.ttlSeconds <= 0) return;
    this.#remove(key);
    const expiresAtMs = nowMs + 1_000 * answer.ttlSeconds;
    const entry = { answer, storedAtMs: nowMs, expiresAtMs };
    this.#entries.set(key, entry);
    this.#bytes += bytesOf(key, entry);
    for (const oldest of this.#entries.keys()) {
      if (this.#entries.size <= ENTRIES_MAX && this.#bytes <= BYTES_MAX) return;
      this.#remove(oldest);
    }
  }

  clear(): void {
    this.#entries.clear();
    this.#bytes = 0;
  }

  #remove(key: string): void {
    const entry = this.#entries.get(key);
    if (entry === undefined) return;
    this.#entries.delete(key);
    this.#bytes -= bytesOf(key, entry);
  }
}

function bytesOf(key: string, { answer }: CachedAnswer): number {
  const { bytes, records } = answer;
  return ENTRY_BYTES + key.length + bytes.length + RECORD_BYTES * records.length;
}
