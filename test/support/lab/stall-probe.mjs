// Records the stalls of a process's main thread: `node --import=URL?file=PATH`. After each stall,
// the file gets a line with its milliseconds and the time of its end.
import { appendFileSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';

/** Interval of the probe, and the shortest delay that it records. */
const INTERVAL_MS = 200;
const file = new URL(import.meta.url).searchParams.get('file');
let lastMs = performance.now();

function probe() {
  const lateMs = Math.round(performance.now() - lastMs - INTERVAL_MS);
  lastMs = performance.now();
  if (lateMs < INTERVAL_MS) return;
  try {
    appendFileSync(file, `${lateMs} ${new Date().toISOString()}\n`);
  } catch {
    // A test may leave the agent without descriptors or disk space, which the agent must survive.
  }
}

if (isMainThread) setInterval(probe, INTERVAL_MS).unref();
