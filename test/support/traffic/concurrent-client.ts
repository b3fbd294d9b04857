// Keeps a number of HTTP requests open, each on a new connection.
//
//     concurrent-client.ts URL…
//
// Uses the URLs in turn. Each stdin line sets the number. The client then prints its Totals as a
// JSON line; for 0, only after the last request has ended.
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import type { Totals } from './concurrent-load.ts';

// An import would load undici, which doubles the start time.
const { get } = process.getBuiltinModule('node:http');

const TIMEOUT_MS = 60_000;
const urls = process.argv.slice(2);
const loops = new Map<number, Promise<void>>();
const errors: Record<string, number> = {};
let wanted = 0;
let sent = 0;
let answered = 0;
let longestMs = 0;

async function request(): Promise<void> {
  const startMs = performance.now();
  const url = urls[sent++ % urls.length] ?? '';
  const call = get(url, { agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) });
  const [response] = await once(call, 'response');
  await once(response.resume(), 'end');
  answered += 1;
  longestMs = Math.max(longestMs, Math.round(performance.now() - startMs));
}

async function loop(number: number): Promise<void> {
  while (number < wanted) {
    await request().catch(async ({ code }: NodeJS.ErrnoException) => {
      errors[String(code)] = (errors[String(code)] ?? 0) + 1;
      await delay(100);
    });
  }
  loops.delete(number);
}

for await (const line of createInterface({ input: process.stdin })) {
  wanted = Number(line);
  for (let number = 0; number < wanted; number += 1) {
    if (!loops.has(number)) loops.set(number, loop(number));
  }
  if (wanted === 0) await Promise.all(loops.values());
  console.log(JSON.stringify({ answered, errors, longestMs } satisfies Totals));
}
process.exit();
