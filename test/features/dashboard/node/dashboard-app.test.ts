import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { readLines } from '../../../../src/core/json-lines.ts';
import {
  type DashboardSource,
  dashboardApp,
  STREAMS_MAX,
} from '../../../../src/features/dashboard/node/dashboard-app.ts';
import { StateFeed } from '../../../../src/features/dashboard/node/state-feed.ts';
import { isForThisHost } from '../../../../src/io/http/host-header.ts';
import { SYSTEM_CLOCK } from '../../../../src/io/system.ts';
import { LocalApiError } from '../../../../src/node/common/local-api-error.ts';
import type { DashboardState } from '../../../../src/protocol/dashboard-types.ts';
import { readAll } from './sample-reports.ts';

const PATHS = ['state', 'logs?service=web', 'node?id=a', 'flows', 'refusal?from=a&to=b&port=icmp'];

function startApp(source: Partial<DashboardSource> = {}) {
  const revoked = new AbortController();
  const app = dashboardApp({
    clock: { epochMs: () => 7 },
    log: SILENT_LOG,
    source: source as DashboardSource,
    files: new Map([['index.html', { type: 'text/html', body: new TextEncoder().encode('page') }]]),
    acceptsHost: (header) => isForThisHost(header, 'host1'),
    admit: async (token) => (token === 'good' ? revoked.signal : undefined),
  });
  const get = async (path: string, headers: object = {}, method = 'GET') =>
    await app.request(path, { method, headers: { authorization: 'Bearer good', ...headers } });
  return { get, revoked };
}

function linesOf({ body }: Response): AsyncGenerator<string, void> {
  return readLines((body as ReadableStream<Uint8Array>).getReader(), 1_000);
}

/** Returns a feed of empty states, with the signal of each collection that has begun. */
function countingFeed() {
  const signals = new Set<AbortSignal>();
  const feed = new StateFeed({ clock: SYSTEM_CLOCK, log: SILENT_LOG }, () => ({
    poll: async (signal) => void signals.add(signal),
    state: () => ({}) as DashboardState,
  }));
  return { signals, states: (signal: AbortSignal) => feed.states(signal) };
}

test('data needs the token, and the page does not', async (t) => {
  const { get } = startApp();
  for (const path of PATHS) {
    for (const authorization of ['', 'Bearer bad', 'good']) {
      t.equal((await get(`/api/${path}`, { authorization })).status, 401, path);
    }
  }
  t.equal((await get('/api/state?token=good', { authorization: '' })).status, 401);
  t.equal(await (await get('/', { authorization: '' })).text(), 'page');
});

test('refuses foreign host names and every method but GET', async (t) => {
  const { get } = startApp();
  for (const path of ['/', '/api/state']) {
    t.equal((await get(path, { host: 'rebound.example:9478' })).status, 403);
    for (const method of ['POST', 'PUT', 'DELETE', 'OPTIONS']) {
      t.equal((await get(path, {}, method)).status, 405);
    }
  }
  t.equal((await get('/', { host: 'localhost:8000' })).status, 200, 'a forwarded port');
});

test('every response has the Content Security Policy', async (t) => {
  const { get } = startApp(countingFeed());
  for (const path of ['/', '/missing', '/api/node', '/api/state']) {
    const { headers, body } = await get(path);
    t.match(headers.get('content-security-policy'), /^default-src 'none'; script-src 'self';/);
    await body?.cancel();
  }
});

test('an invalid query names its field', async (t) => {
  const nodeDetails = () => Promise.reject(new LocalApiError(503, 'it is down'));
  const { get } = startApp({ nodeDetails });
  for (const [path, status, message] of [
    ['logs', 400, 'Invalid service: expected a name, received nothing'],
    ['refusal?from=a&to=b&port=1;2', 400, 'Invalid port: expected a port such as 5432/tcp'],
    ['flows?q=port:x', 400, 'port'],
    ['node?id=a', 503, 'it is down'],
  ] as const) {
    const response = await get(`/api/${path}`);
    t.match([response.status, await response.json()], [status, { message }], path);
  }
});

test('a stream repeats only the parts that have changed', async (t) => {
  async function* states(): AsyncGenerator<DashboardState> {
    for (const notes of [['a'], ['a'], ['b']]) yield { nodes: [], notes } as never;
  }
  t.same(await readAll(linesOf(await startApp({ states }).get('/api/state'))), [
    '{"nowMs":7,"nodes":[],"notes":["a"]}',
    '{"nowMs":7}',
    '{"nowMs":7,"notes":["b"]}',
  ]);
});

test('pages share one collection, which runs only while a page is open', async (t) => {
  const feed = countingFeed();
  const { get } = startApp(feed);
  await get('/');
  t.equal(feed.signals.size, 0);
  const pages = await Promise.all(Array.from({ length: STREAMS_MAX }, () => get('/api/state')));
  const refused = await get('/api/state');
  t.match([refused.status, await refused.json()], [503, { message: 'close some pages' }]);
  await pages.pop()?.body?.cancel();
  const reader = (await get('/api/state')).body?.getReader();
  await reader?.read();
  t.match(new TextDecoder().decode((await reader?.read())?.value), '"nowMs"', 'a slot is free');
  const ended = () => [...feed.signals].map(({ aborted }) => aborted);
  t.same(ended(), [false]);
  for (const page of pages) await page.body?.cancel();
  await reader?.cancel();
  t.same(ended(), [true]);
});

test('replacing the token ends the open streams', async (t) => {
  const feed = countingFeed();
  const { get, revoked } = startApp(feed);
  const lines = linesOf(await get('/api/state'));
  await lines.next();
  revoked.abort();
  t.same(await readAll(lines), []);
  t.match([...feed.signals], [{ aborted: true }]);
});
