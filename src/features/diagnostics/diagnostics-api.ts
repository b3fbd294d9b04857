import { Hono } from 'hono';
import { z } from 'zod';
import { LocalApiError, outsideCluster } from '../../node/common/local-api-error.ts';
import { limitBody } from '../../protocol/http/http-errors.ts';
import { requireJson } from '../../protocol/http/json-content.ts';
import { parseBody } from '../../protocol/http/request-body.ts';
import { readQuery } from '../../protocol/http/route-server.ts';
import { TRACE_ROUTES } from '../../protocol/messages/trace-messages.ts';
import type { Diagnostics } from './diagnostics.ts';
import { FLOWS_PER_PAGE } from './flow-report.ts';
import { LOOKUP_TYPES } from './name-lookup.ts';

/** Covers whole frames, as in tcpdump. */
const SNAPLEN_DEFAULT = 262_144;
/** Minimum snapshot length (snaplen) of a packet capture: the size of an Ethernet header. */
const SNAPLEN_MIN = 14;
/** Maximum duration of a packet capture: the longest delay of a Node.js timer, about 24 days. */
const DURATION_MS_MAX = 0x7fff_ffff;
const TRACE_BYTES_MAX = 1024 * 1024;

const name = z.string({ error: 'expected a name or an id' }).min(1, 'expected a name or an id');
const text = name.optional();
const id = z
  .string({ error: 'expected an id of your own' })
  .regex(/^[\w-]{1,64}$/, 'expected at most 64 letters, digits, - or _');
const captureSchema = z.object({
  id,
  network: name,
  peer: text,
  task: text,
  snaplen: integer(SNAPLEN_MIN, SNAPLEN_DEFAULT).default(SNAPLEN_DEFAULT),
  count: integer(1, Number.MAX_SAFE_INTEGER).optional(),
  durationMs: integer(1, DURATION_MS_MAX).optional(),
});
const flowsSchema = z.object({
  network: text,
  task: text,
  service: text,
  limit: integer(1, FLOWS_PER_PAGE).default(FLOWS_PER_PAGE),
  cursor: integer(0, Number.MAX_SAFE_INTEGER).default(0),
});

const lookupSchema = z.object({ name, network: text, type: z.enum(LOOKUP_TYPES).optional() });
const rulesSchema = z.object({ service: text });
const checkSchema = z.object({ from: name, to: name, ports: z.string().optional() });
const confirmSchema = z.object({ service: name });
const endpointsSchema = z.object({ network: text, service: text, node: text });

/**
 * Creates the agent's API routes for inspecting packets, DNS and gossip:
 *
 * - `GET /capture?id=…&network=…` streams pcapng until the count, the duration or the client stops
 *   it
 * - `POST /capture/<id>/end` stops the capture with that id and closes its stream
 * - `GET /flows` returns a page of flows and the cursor of the next page
 * - `POST /trace` sends one packet from a task and reports its way
 * - `GET /endpoints` lists the endpoints in the endpoint table
 * - `GET /endpoints/digest` returns digests of the endpoint table
 * - `POST /endpoints/confirm?service=…` waits until all nodes have applied a service's endpoints
 * - `GET /names` lists the addresses of the DNS server
 * - `GET /names/lookup?name=…` resolves a name
 * - `GET /rules` lists the traffic rules, and `GET /rules/check?from=…&to=…` explains their result
 * - `GET /gossip/members` lists the gossip members
 */
export function diagnosticsApi(diagnostics: () => Diagnostics | undefined): Hono {
  const app = new Hono();
  app.get('/capture', async (context) => {
    const { id, ...request } = readQuery(context.req.query(), captureSchema);
    const stream = await inCluster(diagnostics).captures.start(id, request);
    return context.body(stream, 200, { 'content-type': 'application/x-pcapng' });
  });
  app.post('/capture/:id/end', (context) => {
    const id = context.req.param('id');
    if (inCluster(diagnostics).captures.end(id)) return context.body(null, 204);
    throw new LocalApiError(404, `Cannot end the capture ${id}: it is not running`);
  });
  app.get('/flows', (context) => {
    const request = readQuery(context.req.query(), flowsSchema);
    return context.json(inCluster(diagnostics).flows(request));
  });
  app.post('/trace', limitBody(TRACE_BYTES_MAX), requireJson, async (context) => {
    const request = parseBody(TRACE_ROUTES.Trace.body, await context.req.text());
    return context.json(await inCluster(diagnostics).tracer.trace(request));
  });
  app.get('/endpoints', (context) => {
    const request = readQuery(context.req.query(), endpointsSchema);
    return context.json({ endpoints: inCluster(diagnostics).endpoints(request) });
  });
  app.post('/endpoints/confirm', async (context) => {
    const { service } = readQuery(context.req.query(), confirmSchema);
    return context.json({ missing: await inCluster(diagnostics).confirm(service) });
  });
  app.get('/endpoints/digest', (context) =>
    context.json({ digests: inCluster(diagnostics).digests() }),
  );
  app.get('/names', async (context) => context.json(await inCluster(diagnostics).names()));
  app.get('/names/lookup', async (context) => {
    const request = readQuery(context.req.query(), lookupSchema);
    return context.json({ answers: await inCluster(diagnostics).lookUp(request) });
  });
  app.get('/rules', (context) => {
    const { service } = readQuery(context.req.query(), rulesSchema);
    return context.json({ rules: inCluster(diagnostics).rules(service) });
  });
  app.get('/rules/check', (context) => {
    const query = readQuery(context.req.query(), checkSchema);
    return context.json(inCluster(diagnostics).checkRules(query));
  });
  app.get('/gossip/members', (context) =>
    context.json({ members: inCluster(diagnostics).members() }),
  );
  return app;
}

function inCluster(diagnostics: () => Diagnostics | undefined): Diagnostics {
  const found = diagnostics();
  if (found !== undefined) return found;
  throw outsideCluster();
}

function integer(min: number, max: number): z.ZodType<number, string> {
  return z
    .string()
    .refine((value) => /^\d+$/.test(value) && Number(value) >= min && Number(value) <= max, {
      error: `expected a whole number from ${min} to ${max}`,
    })
    .transform(Number);
}
