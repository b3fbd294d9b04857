// Sends HTTP requests at a steady rate, each on a new connection, and retries a failure at once.
//
//     retrying-client.ts RATE URL…
//
// After each stdin line, sends a last request to each URL and waits for all pending requests. Then
// prints the Report since the previous report as a JSON line.
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

// An import would load undici, which doubles the start time.
const { get } = process.getBuiltinModule('node:http');

/** Outcome of the requests of one period. */
export interface Report {
  readonly requests: number;
  /** Number of requests whose first attempt failed. */
  readonly retried: number;
  /** Errors of the requests whose retry failed, too. */
  readonly failures: readonly string[];
  /** Bodies of the responses to the last request to each URL. */
  readonly last: readonly (string | undefined)[];
}

const TIMEOUT_MS = 20_000;

const [rate = '', ...urls] = process.argv.slice(2);
const pending = new Set<Promise<unknown>>();
let period = { requests: 0, retried: 0, failures: [] as string[] };

async function attempt(url: string): Promise<string> {
  const request = get(url, { agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) });
  const [response] = await once(request, 'response');
  const body = await text(response);
  if (response.statusCode !== 200) throw new Error(`status ${response.statusCode}: ${body}`);
  return body;
}

function request(url: string): Promise<string | undefined> {
  period.requests += 1;
  const result = attempt(url)
    .catch(() => {
      period.retried += 1;
      return attempt(url);
    })
    .catch((error: unknown) => void period.failures.push(`${url}: ${error}`))
    .finally(() => pending.delete(result));
  pending.add(result);
  return result;
}

const timer = setInterval(() => urls.forEach(request), 1_000 / Number(rate));
for await (const _ of createInterface({ input: process.stdin })) {
  const [last] = await Promise.all([Promise.all(urls.map(request)), ...pending]);
  console.log(JSON.stringify({ ...period, last } satisfies Report));
  period = { requests: 0, retried: 0, failures: [] };
}
clearInterval(timer);
