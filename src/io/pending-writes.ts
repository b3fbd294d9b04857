import type { Log } from '../core/capabilities.ts';
import type { Loop, Scope } from '../core/scope.ts';
import { diskFault } from './file-error.ts';
import { systemScope } from './system.ts';

/** Interval between retries of the writes that failed with a disk error. */
const RETRY_MS = 10_000;

/** Retry queue for one directory's writes that failed on a full or read-only disk. */
export class PendingWrites {
  readonly #scope: Scope;
  readonly #directory: string;
  readonly #retryMs: number;
  /** Latest failed write by path. The map is BOUNDED by the files in the directory. */
  readonly #attempts = new Map<string, () => Promise<void>>();
  #fault = '';
  readonly #retries: Loop;

  constructor(log: Log, directory: string, retryMs: number = RETRY_MS) {
    this.#scope = systemScope(log);
    this.#retries = this.#scope.loop('retry the failed writes', () => this.#retry());
    this.#directory = directory;
    this.#retryMs = retryMs;
  }

  /** Message with the unwritable directory and the cause, while a write awaits a retry. */
  get problem(): string | undefined {
    if (this.#attempts.size === 0) return undefined;
    return `Cannot write to ${this.#directory}: ${this.#fault}. weft tries again every ${this.#retryMs / 1000} s`;
  }

  has(path: string): boolean {
    return this.#attempts.has(path);
  }

  /** Retries a write until it succeeds or is settled. Rethrows any but a disk error. */
  add(path: string, error: unknown, attempt: () => Promise<void>): void {
    const fault = diskFault(error);
    if (fault === undefined) throw error;
    if (this.#attempts.size === 0) {
      const fields = { directory: this.#directory, error: fault };
      this.#scope.log.warn(fields, 'cannot write to the state directory, retrying');
    }
    this.#fault = fault;
    this.#attempts.set(path, attempt);
    this.#retries.wake(this.#retryMs);
  }

  /** Stops retrying, because the file has since been written or is no longer needed. */
  settle(path: string): void {
    if (!this.#attempts.delete(path) || this.#attempts.size > 0) return;
    this.#scope.log.info({ directory: this.#directory }, 'the state directory is writable again');
  }

  close(): void {
    void this.#scope.close();
    this.#attempts.clear();
  }

  async #retry(): Promise<number | undefined> {
    for (const [path, attempt] of [...this.#attempts]) {
      if (this.#attempts.get(path) !== attempt) continue; // Skip a retry that was superseded or canceled meanwhile.
      try {
        await attempt();
        if (this.#attempts.get(path) === attempt) this.settle(path);
      } catch (error) {
        this.#fault = diskFault(error) ?? String(error);
      }
    }
    return this.#attempts.size > 0 ? this.#retryMs : undefined;
  }
}
