// Open-loop HTTP load generator. Sends requests on a fixed schedule, each on a new connection.
//
//     load-client.ts RATE SLOW_EVERY_MS SLOW_MS TIMEOUT_MS URL...
//
// Sends RATE requests per second to the URLs in turn. Every SLOW_EVERY_MS (0 for never), adds a
// request that the server delays by SLOW_MS. Prints `ready` after the first response. At a line or the
// end of stdin, waits for all pending responses and prints a LoadReport as one JSON line. A further
// line starts the next run.
import { createInterface } from 'node:readline';
import { getText } from './get-text.ts';
import type { LoadReport } from './load.ts';

const [rateText, slowEveryText, slowText, timeoutText, ...urls] = process.argv.slice(2);
const intervalMs = 1_000 / Number(rateText);
const slowEveryMs = Number(slowEveryText);
const slowMs = Number(slowText);

const latenciesMs: number[] = [];
const errors: string[] = [];
const versions = new Map<string, number>();
const open = new Set<Promise<void>>();
let last = '';
let failed = 0;
let turn = 0;
let startMs = 0;
let due = 0;
let slowDue = 0;

async function ask(query: string): Promise<string> {
  const url = new URL(`${urls[turn++ % urls.length]}/${query}`);
  const { version } = JSON.parse(await getText(url, Number(timeoutText))) as { version: string };
  return version;
}

/**
 * Sends one request and records its latency or its failure.
 *
 * @param dueMs - Scheduled start time. Latency counts from this time, even if the request starts
 *   late.
 */
async function measure(query: string, dueMs: number, serviceMs: number): Promise<void> {
  try {
    last = await ask(query);
    latenciesMs.push(performance.now() - dueMs - serviceMs);
    versions.set(last, (versions.get(last) ?? 0) + 1);
  } catch (error) {
    failed += 1;
    const atMs = Math.round(performance.now() - startMs);
    if (errors.length < 20) errors.push(`${query || '/'} at ${atMs} ms: ${error}`);
  }
}

function start(query: string, dueMs: number, serviceMs: number): void {
  const one = measure(query, dueMs, serviceMs);
  open.add(one);
  void one.then(() => open.delete(one));
}

function quantile(part: number): number {
  const sorted = latenciesMs.sort((a, b) => a - b);
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))] ?? Number.NaN;
}

/** Starts all requests that are due. */
function startDue(): void {
  const nowMs = performance.now();
  for (; startMs + due * intervalMs <= nowMs; due += 1) start('', startMs + due * intervalMs, 0);
  for (; slowEveryMs > 0 && startMs + slowDue * slowEveryMs <= nowMs; slowDue += 1) {
    start(`?ms=${slowMs}`, startMs + slowDue * slowEveryMs, slowMs);
  }
}

let timer: NodeJS.Timeout | undefined;
function startInTurn(): void {
  startDue();
  const nextMs = Math.min(due * intervalMs, slowEveryMs > 0 ? slowDue * slowEveryMs : Infinity);
  timer = setTimeout(startInTurn, Math.max(2, Math.ceil(startMs + nextMs - performance.now())));
}

const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
do {
  await ask('');
  console.log('ready');
  startMs = performance.now();
  startInTurn();
  await input.next();
  clearTimeout(timer);
  startDue(); // The timer may be late on a busy host.
  const seconds = (performance.now() - startMs) / 1_000;
  await Promise.all(open);
  const report: LoadReport = {
    requests: due + slowDue,
    failed,
    p50Ms: quantile(0.5),
    p99Ms: quantile(0.99),
    seconds,
    versions: Object.fromEntries(versions),
    last,
    errors: errors.splice(0),
  };
  console.log(JSON.stringify(report));
  [due, slowDue, failed] = [0, 0, 0];
  latenciesMs.length = 0;
  versions.clear();
} while (!(await input.next()).done);
