// HTTP client of the demo. Sends each request on a new connection, and prints all results as one
// line of JSON.
//
//   client.ts --total N URL…           sends N requests to the URLs in turn
//   client.ts --until-stdin-ends URL…  sends a request every 50 ms until standard input closes
//   --host NAME                        sets the header Host
import { get } from 'node:http';
import { parseArgs } from 'node:util';

/** Timing and outcome of one HTTP request. */
interface Result {
  readonly atMs: number;
  readonly tookMs: number;
  readonly ok: boolean;
  readonly task?: string;
  readonly client?: string;
}

/** Timeout of one request. The value allows for two SYN retransmissions, plus a margin. */
const TIMEOUT_MS = 5_000;
const PACE_MS = 50;
const CONCURRENCY = 10;

const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    total: { type: 'string' },
    'until-stdin-ends': { type: 'boolean' },
    host: { type: 'string' },
  },
});
const headers = flags.host === undefined ? {} : { host: flags.host };

function request(url: string): Promise<Result> {
  const atMs = Date.now();
  return new Promise((resolve) => {
    const finish = (ok: boolean, body?: { task: string; client: string }): void =>
      resolve({ atMs, tookMs: Date.now() - atMs, ok, ...body });
    const call = get(url, { agent: false, headers, timeout: TIMEOUT_MS }, (response) => {
      let text = '';
      response.setEncoding('utf8');
      response.on('data', (chunk) => {
        text += chunk;
      });
      response.on('end', () =>
        response.statusCode === 200 ? finish(true, JSON.parse(text)) : finish(false),
      );
    });
    call.on('timeout', () => call.destroy(new Error('timed out')));
    call.on('error', () => finish(false));
  });
}

async function total(count: number, urls: readonly string[]): Promise<Result[]> {
  const results: Result[] = [];
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) {
      const url = urls[next % urls.length] ?? '';
      next += 1;
      results.push(await request(url));
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  return results;
}

async function untilStdinEnds(urls: readonly string[]): Promise<Result[]> {
  const results: Promise<Result>[] = [];
  let ended = false;
  process.stdin.on('end', () => {
    ended = true;
  });
  process.stdin.resume();
  for (let index = 0; !ended; index += 1) {
    results.push(request(urls[index % urls.length] ?? ''));
    await new Promise((resolve) => setTimeout(resolve, PACE_MS));
  }
  return await Promise.all(results);
}

const results = flags['until-stdin-ends']
  ? await untilStdinEnds(positionals)
  : await total(Number(flags.total), positionals);
console.log(JSON.stringify(results));
