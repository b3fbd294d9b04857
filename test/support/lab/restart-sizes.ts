// Sizes of the tests of restarts and upgrades. Environment variables of the same names set them.
import type { Lab, LabHost } from './lab.ts';

function size(name: string, standard: number): number {
  const text = process.env[name] ?? String(standard);
  if (/^\d+$/.test(text)) return Number(text);
  throw new RangeError(`Cannot use ${name} "${text}": expected a whole number`);
}

/** Number of tasks on each node. Ten endpoints need several gossip packets. */
export const TASKS_PER_NODE: number = size('TASKS_PER_NODE', 10);
/** Number of busy connections, over all entrances. */
export const CONNECTIONS: number = size('CONNECTIONS', 60);
/** Number of graceful restarts. */
export const RESTARTS: number = size('RESTARTS', 1);
/** Number of processes that only use CPU time. */
const BUSY_LOOPS: number = size('BUSY_LOOPS', 0);

/** Timeout until all tasks run. */
export const START_TIMEOUT_MS: number = 12_000 * TASKS_PER_NODE;

/** Starts the busy loops, which end with the lab. */
export function startBusyLoops(lab: Lab, host: LabHost): void {
  for (let index = 0; index < BUSY_LOOPS; index += 1) {
    lab.spawn(host, ['sh', '-c', 'while :; do :; done']);
  }
}
