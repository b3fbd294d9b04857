import { type Context, Hono } from 'hono';
import * as z from 'zod';
import type { Clock, Log } from '../../../core/capabilities.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type {
  DashboardState,
  FlowSearch,
  LogMessage,
  NodeDetails,
  RefusalExplanation,
} from '../../../protocol/dashboard-types.ts';
import { boundedMessage } from '../../../protocol/http/http-errors.ts';
import { ManagerError } from '../../../protocol/http/manager-error.ts';
import { readQuery } from '../../../protocol/http/route-server.ts';
import { type FlowTerms, parseFlowTerms } from '../../../protocol/messages/flow-terms.ts';
import type { PageFile } from './dashboard-page.ts';

/** Maximum number of open streams. A page needs one stream, and another for a service's logs. */
export const STREAMS_MAX = 32;

/** Headers of every response. The page may load only its own files, and no site may embed it. */
const SECURITY_HEADERS = {
  'content-security-policy': [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self' data:",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join('; '),
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cache-control': 'no-store',
};

const NO_TOKEN = 'Cannot show data without a valid token: open the URL of "weft dashboard"';
const WRONG_HOST =
  'Cannot answer for this host name: expected an address or the name of this host in the URL';

const name = z.string({ error: 'expected a name' }).regex(/^\S{1,253}$/, 'expected a name');
const nodeSchema = z.object({ id: name });
const logsSchema = z.object({ service: name });
const flowsSchema = z.object({
  q: z.string().max(1_000, 'expected 1000 characters at most').default(''),
});
const PORT_EXPECTED = 'expected a port such as 5432/tcp, or a protocol';
const refusalSchema = z.object({
  from: name,
  to: name,
  port: z.string({ error: PORT_EXPECTED }).regex(/^(\d{1,5}\/)?[a-z\d]{1,8}$/, PORT_EXPECTED),
});

export interface RefusalQuery {
  readonly from: string;
  readonly to: string;
  /** Destination port, such as `5432/tcp`, or a protocol without ports. */
  readonly port: string;
}

/** Data behind the dashboard's routes. A thrown {@link LocalApiError} becomes the response. */
export interface DashboardSource {
  /** Yields the current state, then each newer state, until `signal` aborts. */
  states(signal: AbortSignal): AsyncIterable<DashboardState>;
  logs(service: string, signal: AbortSignal): AsyncIterable<LogMessage>;
  nodeDetails(nodeId: string, signal: AbortSignal): Promise<NodeDetails>;
  searchFlows(terms: FlowTerms, signal: AbortSignal): Promise<FlowSearch>;
  explain(query: RefusalQuery, signal: AbortSignal): Promise<RefusalExplanation>;
}

export interface DashboardAppDeps {
  readonly clock: Pick<Clock, 'epochMs'>;
  readonly log: Log;
  readonly source: DashboardSource;
  readonly files: ReadonlyMap<string, PageFile>;
  readonly acceptsHost: (header: string | null) => boolean;
  /** Checks a token. Returns a signal that aborts when the valid token is replaced. */
  readonly admit: (token: string) => Promise<AbortSignal | undefined>;
}

type Admitted = { Variables: { readonly revoked: AbortSignal } };

/** Builds the dashboard's routes, which `dashboard-types.ts` describes. */
export function dashboardApp(deps: DashboardAppDeps): Hono<Admitted> {
  const { clock, log, source, files } = deps;
  const app = new Hono<Admitted>();
  const streams = new LineStreams();
  app.onError((error, context) => {
    if (error instanceof LocalApiError) {
      return context.json({ message: boundedMessage(error.message) }, error.status);
    }
    if (error instanceof ManagerError && error.detail.code === 'MALFORMED') {
      return context.json({ message: boundedMessage(error.message) }, 400);
    }
    if (!context.req.raw.signal.aborted) log.error({ err: error }, 'dashboard request failed');
    return context.json({ message: "Internal error: the agent's log has the details" }, 500);
  });
  app.notFound((context) => context.json({ message: 'The dashboard has no such page' }, 404));
  app.use(async (context, next) => {
    for (const [header, value] of Object.entries(SECURITY_HEADERS)) context.header(header, value);
    const { method, headers } = context.req.raw;
    if (!deps.acceptsHost(headers.get('host'))) return context.json({ message: WRONG_HOST }, 403);
    if (method === 'GET') return await next();
    const message = `Cannot use ${method}: the dashboard is read-only, and expects GET`;
    return context.json({ message }, 405, { allow: 'GET' });
  });
  app.use('/api/*', async (context, next) => {
    const [, token] = /^Bearer (\S+)$/i.exec(context.req.header('authorization') ?? '') ?? [];
    const revoked = token === undefined ? undefined : await deps.admit(token);
    if (revoked === undefined) {
      return context.json({ message: NO_TOKEN }, 401, { 'www-authenticate': 'Bearer' });
    }
    context.set('revoked', revoked);
    return await next();
  });
  const texts = new WeakMap<DashboardState, PartTexts>();
  app.get('/api/state', (context) =>
    streams.respond(context, (signal) => stateUpdates(source.states(signal), texts, clock)),
  );
  app.get('/api/logs', (context) => {
    const { service } = readQuery(context.req.query(), logsSchema);
    return streams.respond(context, async function* (signal) {
      for await (const message of source.logs(service, signal)) yield JSON.stringify(message);
    });
  });
  app.get('/api/node', async (context) => {
    const { id } = readQuery(context.req.query(), nodeSchema);
    return context.json(await source.nodeDetails(id, context.req.raw.signal));
  });
  app.get('/api/flows', async (context) => {
    const terms = readTerms(readQuery(context.req.query(), flowsSchema).q);
    return context.json(await source.searchFlows(terms, context.req.raw.signal));
  });
  app.get('/api/refusal', async (context) => {
    const query = readQuery(context.req.query(), refusalSchema);
    return context.json(await source.explain(query, context.req.raw.signal));
  });
  for (const [file, { type, body }] of files) {
    const path = file === 'index.html' ? '/' : `/${file}`;
    app.get(path, (context) => context.body(body, 200, { 'content-type': type }));
  }
  return app;
}

function readTerms(text: string): FlowTerms {
  try {
    return parseFlowTerms(text);
  } catch (cause) {
    throw cause instanceof RangeError ? new LocalApiError(400, cause.message, { cause }) : cause;
  }
}

/** Parts of a state, each as a member of a JSON object. */
type PartTexts = ReadonlySet<string>;

/** Yields each state's changed parts as JSON. All streams share the cache `texts`. */
async function* stateUpdates(
  states: AsyncIterable<DashboardState>,
  texts: WeakMap<DashboardState, PartTexts>,
  clock: DashboardAppDeps['clock'],
): AsyncGenerator<string> {
  let sent: PartTexts = new Set();
  for await (const state of states) {
    const parts =
      texts.get(state) ??
      new Set(Object.entries(state).map(([part, value]) => `"${part}":${JSON.stringify(value)}`));
    texts.set(state, parts);
    const changed = [...parts].filter((part) => !sent.has(part));
    yield `{${[`"nowMs":${clock.epochMs()}`, ...changed].join(',')}}`;
    sent = parts;
  }
}

/** Responses that consist of JSON lines. The client sets the pace, so nothing queues up. */
class LineStreams {
  readonly #encoder = new TextEncoder();
  /** Number of open streams, BOUNDED by {@link STREAMS_MAX}. */
  #open = 0;

  /**
   * @param open - Yields the lines until `signal` aborts, because the client has left or its token
   *   was replaced.
   * @throws {LocalApiError} 503 if too many streams are open
   */
  respond(
    context: Context<Admitted>,
    open: (signal: AbortSignal) => AsyncIterator<string>,
  ): Response {
    if (this.#open >= STREAMS_MAX) {
      const advice = 'close some pages of the dashboard';
      throw new LocalApiError(503, `Cannot open more than ${STREAMS_MAX} streams: ${advice}`);
    }
    const ended = new AbortController();
    const signal = AbortSignal.any([ended.signal, context.req.raw.signal, context.var.revoked]);
    signal.throwIfAborted();
    this.#open += 1;
    const lines = open(signal);
    signal.addEventListener('abort', () => {
      this.#open -= 1;
      lines.return?.().catch(() => {}); // A client that has left asks for no further line.
    });
    const body = new ReadableStream<Uint8Array>({
      // The empty line sends the headers before the first data exists.
      start: (controller) => controller.enqueue(this.#encoder.encode('\n')),
      pull: async (controller) => {
        const { done, value } = await lines.next().catch((error: unknown) => {
          ended.abort();
          throw error;
        });
        if (ended.signal.aborted) return;
        if (done !== true && !signal.aborted) {
          controller.enqueue(this.#encoder.encode(`${value}\n`));
          return;
        }
        ended.abort();
        controller.close();
      },
      cancel: () => ended.abort(),
    });
    // The last header tells nginx not to buffer the stream.
    const headers = { 'content-type': 'application/x-ndjson', 'x-accel-buffering': 'no' };
    return context.body(body, 200, headers);
  }
}
