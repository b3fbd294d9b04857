import { createHash, randomBytes } from 'node:crypto';
import { pino } from 'pino';
import type { Clock, Log, Random } from '../core/capabilities.ts';
import { escapeControlsInLines } from '../core/control-characters.ts';
import { Scope } from '../core/scope.ts';

export const SYSTEM_CLOCK: Clock = {
  nowMs: () => performance.now(),
  epochMs: () => Date.now(),
};

/** Its `bytes` are cryptographically secure, but its `next` is not. */
export const SYSTEM_RANDOM: Random = {
  next: () => Math.random(),
  bytes: (length) => new Uint8Array(randomBytes(length)),
};

export function sha256(data: Uint8Array): Uint8Array {
  return new Uint8Array(createHash('sha256').update(data).digest());
}

/**
 * Returns a logger of JSON lines on standard error; standard output is for command results. With
 * `usesNumbers`, it writes pino's number of each level, such as 30 for info.
 */
export function systemLog(level: string, usesNumbers = false): Log {
  const destination = pino.destination({ dest: 2, sync: true });
  return pino(
    {
      level,
      base: null,
      formatters: { level: (name, number) => ({ level: usesNumbers ? number : name }) },
      timestamp: pino.stdTimeFunctions.isoTime,
      // JSON omits the message of an Error.
      serializers: { error: (error: unknown) => (error instanceof Error ? String(error) : error) },
    },
    // JSON escapes only the ASCII control characters, but terminals interpret others too.
    { write: (line) => void destination.write(escapeControlsInLines(line)) },
  );
}

/** Maximum delay of a Node timer, about 24 days. A longer timer would fire at once. */
export const TIMER_MS_MAX = 0x7fff_ffff;

/** Runs `task` once, at `atMs` of {@link SYSTEM_CLOCK} or soon after. The result cancels it. */
export function systemSchedule(atMs: number, task: () => void): () => void {
  let timer: NodeJS.Timeout;
  const arm = (): void => {
    const leftMs = Math.max(0, atMs - SYSTEM_CLOCK.nowMs());
    timer = setTimeout(
      () => (SYSTEM_CLOCK.nowMs() >= atMs ? task() : arm()),
      Math.min(TIMER_MS_MAX, Math.ceil(leftMs)),
    );
  };
  arm();
  return () => clearTimeout(timer);
}

/** Returns a root scope with the host's clock and timers. */
export function systemScope(log: Log): Scope {
  return new Scope({ clock: SYSTEM_CLOCK, schedule: systemSchedule, log });
}

/** Waits for a promise and returns its value, or returns undefined after `timeoutMs`. */
export async function within<T>(timeoutMs: number, result: Promise<T>): Promise<T | undefined> {
  const { promise, resolve } = Promise.withResolvers<undefined>();
  const timer = setTimeout(() => resolve(undefined), timeoutMs);
  try {
    return await Promise.race([result, promise]);
  } finally {
    clearTimeout(timer);
  }
}
