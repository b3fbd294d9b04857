import { randomBytes } from 'node:crypto';
import { flushCompileCache } from 'node:module';
import { parentPort, workerData } from 'node:worker_threads';
import type { Clock, Random } from '../../../core/capabilities.ts';
import { collectGarbageWhenIdle } from '../../../io/idle-gc.ts';
import { ALLOWANCES, Governor } from '../../../io/priority/governor.ts';
import { serveMessages } from '../../../io/threads/helper-threads.ts';
import type { DnsCommand, DnsEvent, DnsWorkerData } from './dns-commands.ts';
import { DnsCounters } from './dns-counters.ts';
import { DnsService } from './dns-service.ts';

// The DNS thread defines its own clock and random source. Importing system.ts would load the
// logger, which takes a third of the thread's memory.
const clock: Clock = { nowMs: () => performance.now(), epochMs: () => Date.now() };
const random: Random = {
  next: () => Math.random(),
  bytes: (length) => new Uint8Array(randomBytes(length)),
};

new Governor(ALLOWANCES.dns).paceEachTurn();

const data = workerData as DnsWorkerData;
const service = new DnsService({
  clock,
  random,
  resolvConfPaths: data.resolvConfPaths,
  counters: new DnsCounters(data.counters),
  report: (event: DnsEvent) => parentPort?.postMessage(event),
});
serveMessages((commands: readonly DnsCommand[]) => {
  for (const command of commands) service.apply(command);
});
flushCompileCache();
collectGarbageWhenIdle(() => {}); // Updating a large DNS zone leaves much heap garbage.
