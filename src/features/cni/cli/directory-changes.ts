import { type FSWatcher, watch } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';

/** Interval between passes without an event. inotify misses a new directory and a link's target. */
const POLL_MS = 5_000;
/** Minimum interval between passes, in case another program keeps undoing their work. */
const PAUSE_MS = 100;

/** Calls `pass` at once and after every change in a directory, until SIGTERM or SIGINT arrives. */
export async function followDirectory(directory: string, pass: () => Promise<void>): Promise<void> {
  let isStopped = false;
  let changed = new AbortController();
  const stop = (): void => {
    isStopped = true;
    changed.abort();
  };
  process.on('SIGTERM', stop).on('SIGINT', stop);
  try {
    while (!isStopped) {
      changed = new AbortController();
      const watcher = tryWatch(directory, () => changed.abort());
      try {
        await pass();
        await delay(PAUSE_MS);
        await delay(POLL_MS, undefined, { signal: changed.signal }).catch(() => {});
      } finally {
        watcher?.close();
      }
    }
  } finally {
    process.off('SIGTERM', stop).off('SIGINT', stop);
  }
}

function tryWatch(directory: string, onChange: () => void): FSWatcher | undefined {
  try {
    return watch(directory, onChange).on('error', onChange);
  } catch {
    return undefined; // The directory does not exist yet, or the host has no free inotify watch.
  }
}
