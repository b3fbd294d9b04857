import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { type Connection, parseConnections } from '../../io/linux/listeners.ts';

/** How often connections are looked at. The kernel tells nobody that one has ended. */
const LOOK_MS = 50;
/**
 * For so long connections that are half open count as well: SYN-ACKs are first repeated after 1 s (RFC 6298
 * section 2). Those of clients that have gone elsewhere would stay for a minute.
 */
const HALF_OPEN_MS = 1_000;

/** What is waited for, and how long. */
export interface UnusedOptions {
  /** TCP ports of the task; with none there is nothing to see. */
  readonly ports: readonly number[];
  /** No connection has been seen for so long: what was under way at first has come by then. */
  readonly quietMs: number;
  /** After so long it is waited for no longer. */
  readonly boundMs: number;
  /** Ends the wait. */
  readonly signal: AbortSignal;
}

/**
 * Waits until clients have no connection any more to ports of a task.
 *
 * @param processDirectory - Of a process of the task, in a proc file system.
 * @returns how many connections were left
 */
export async function waitUntilUnused(
  processDirectory: string,
  options: UnusedOptions,
): Promise<number> {
  const { quietMs, boundMs, signal } = options;
  const ports = new Set(options.ports);
  const startMs = performance.now();
  for (let usedMs = startMs; ; ) {
    const all = await openConnections(processDirectory, ports);
    const nowMs = performance.now();
    const withHalfOpen = nowMs - startMs < HALF_OPEN_MS;
    const left = all.filter(({ isHalfOpen }) => withHalfOpen || !isHalfOpen).length;
    if (left > 0) usedMs = nowMs;
    if (nowMs - usedMs >= quietMs || nowMs - startMs >= boundMs || signal.aborted) return left;
    await delay(LOOK_MS, undefined, { signal }).catch(() => {});
  }
}

async function openConnections(
  processDirectory: string,
  ports: ReadonlySet<number>,
): Promise<readonly Connection[]> {
  if (ports.size === 0) return [];
  const texts = await Promise.all(
    ['tcp', 'tcp6'].map((file) =>
      readFile(`${processDirectory}/net/${file}`, 'utf8').catch(() => ''),
    ),
  );
  return texts.flatMap(parseConnections).filter(({ localPort }) => ports.has(localPort));
}
