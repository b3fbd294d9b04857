import { z } from 'zod';
import { type Engine, EngineError, type EngineRequest } from '../../io/engine.ts';
import type { FetchHandler } from '../../io/http-server.ts';
import { withoutVersion } from '../../manager/api/version-routing.ts';
import { mergeLines } from './merged-lines.ts';

/** What of {@link Engine} is used to ask it. */
export type AskEngine = Pick<Engine, 'fetch' | 'hasSent' | 'socketPath'>;

/** This host's part in a cluster, as `/_ping` says it (moby `api/server/router/system`). */
export type SwarmRole = 'inactive' | 'active/worker' | 'active/manager';

/** What is asked of the engine for an answer that weft could give alone: how long that waits for it. */
const PATIENCE_MS = 5_000;
/** Of the answer to a ping, what is about the engine: whether it builds, and for which system. */
const PING_HEADERS = ['builder-version', 'docker-experimental', 'ostype'];

const versionSchema = z.object({
  Version: z.string(),
  ApiVersion: z.string(),
  MinAPIVersion: z.string().optional(),
  Components: z.array(z.looseObject({ Name: z.string() })).nullish(),
});
const objectSchema = z.looseObject({ Warnings: z.array(z.string()).nullish() });

/**
 * Puts the engine beside weft where both have something to say: `/_ping`, `/version`, `/info`,
 * `/events` and `/networks`. Everything else is weft's own.
 *
 * @param weft - The agent's API. What it answers on a host that is no manager stands where there is no
 *   engine to answer in its place.
 */
export function withEngine(
  weft: FetchHandler,
  engine: AskEngine,
  role: () => SwarmRole,
): FetchHandler {
  const networks = engineNetworks(weft, (request, options) => ask(engine, request, options));
  return async (request) => {
    const hops = request.headers.get('via')?.split(',') ?? [];
    if (engine.hasSent(hops)) return circular(engine);
    const { pathname } = new URL(request.url);
    switch (withoutVersion(pathname)) {
      case '/_ping':
        return await ping(await weft(request), engine, role());
      case '/version':
        return await version(await weft(request), engine);
      case '/info':
        return await info(await weft(request), engine, request);
      case '/events':
        return await events(weft, engine, request);
    }
    return (await networks(request)) ?? (await weft(request));
  };
}

/** How the engine is asked on behalf of a client. */
export type AskOptions = Pick<EngineRequest, 'body' | 'timeoutMs'>;

/**
 * Hands a client's request on.
 *
 * @returns the engine's answer, or why there is none
 */
async function ask(
  engine: AskEngine,
  { method, url, signal }: Request,
  options: AskOptions = {},
): Promise<Response | EngineError> {
  const { pathname, search } = new URL(url);
  try {
    return await engine.fetch({ method, target: pathname + search, signal, ...options });
  } catch (error) {
    if (error instanceof EngineError) return error;
    throw error;
  }
}

/** A client that asks by the older of the two versions is understood by both. */
async function ping(ours: Response, engine: AskEngine, role: SwarmRole): Promise<Response> {
  const headers = new Headers(ours.headers);
  headers.set('swarm', role);
  headers.set('cache-control', 'no-cache, no-store, must-revalidate');
  const target = new Request('http://weft/_ping');
  const theirs = await ask(engine, target, { timeoutMs: PATIENCE_MS });
  if (!(theirs instanceof EngineError) && theirs.ok) {
    discard(theirs);
    for (const name of PING_HEADERS) {
      const value = theirs.headers.get(name);
      if (value !== null) headers.set(name, value);
    }
    const api = [headers.get('api-version'), theirs.headers.get('api-version')];
    const [oldest] = api.filter((value) => value !== null).sort(compareVersions);
    if (oldest !== undefined) headers.set('api-version', oldest);
  }
  if (!headers.has('ostype')) headers.set('ostype', 'linux');
  return new Response(ours.body, { status: ours.status, headers });
}

async function version(ours: Response, engine: AskEngine): Promise<Response> {
  const theirs = await ask(engine, new Request('http://weft/version'), { timeoutMs: PATIENCE_MS });
  if (!ours.ok || theirs instanceof EngineError) return ours;
  const found = versionSchema.safeParse(await theirs.json().catch(() => undefined));
  if (!found.success) return ours;
  const { Components, Version: engineVersion, ...engineApi } = found.data;
  const own = versionSchema.loose().parse(await ours.json());
  const apis = [own.ApiVersion, engineApi.ApiVersion].sort(compareVersions);
  const minimums = [own.MinAPIVersion, engineApi.MinAPIVersion].filter(
    (text) => text !== undefined,
  );
  return Response.json({
    ...own,
    ApiVersion: apis[0],
    MinAPIVersion: minimums.sort(compareVersions).at(-1),
    Components: [
      ...(own.Components ?? []),
      // Docker itself had no components before 18.09.
      ...(Components ?? [{ Name: 'Engine', Version: engineVersion }]),
    ],
  });
}

/** The engine's, with weft's swarm in place of its own. */
async function info(ours: Response, engine: AskEngine, request: Request): Promise<Response> {
  const theirs = await ask(engine, request, { timeoutMs: PATIENCE_MS });
  if (!ours.ok) return ours;
  if (theirs instanceof EngineError) {
    return theirs.detail.code === 'NO_ENGINE' ? ours : await warned(ours, theirs.message);
  }
  const found = objectSchema.safeParse(await theirs.json().catch(() => undefined));
  if (!theirs.ok || !found.success) {
    const message = found.data?.message ?? `it answered with HTTP status ${theirs.status}`;
    return await warned(ours, `the engine at ${engine.socketPath} tells nothing: ${message}`);
  }
  const { Swarm } = objectSchema.parse(await ours.json());
  return Response.json({ ...found.data, Swarm });
}

async function warned(ours: Response, reason: string): Promise<Response> {
  const object = objectSchema.parse(await ours.json());
  const Warnings = [...(object.Warnings ?? []), `WARNING: ${reason}`];
  return Response.json({ ...object, Warnings });
}

/** Both streams as one; that of one of them where the other has none. */
async function events(weft: FetchHandler, engine: AskEngine, request: Request): Promise<Response> {
  const [ours, theirs] = await Promise.all([weft(request), ask(engine, request)]);
  const parts = [ours, ...(theirs instanceof EngineError ? [] : [theirs])];
  // Both read the same parameters: what one finds wrong with them is wrong.
  const refusal = parts.find(({ status }) => status === 400);
  const streams = parts.filter((part) => part.ok && part.body !== null);
  if (refusal === undefined && streams.length > 0) {
    for (const part of parts) if (!part.ok) discard(part);
    const bodies = streams.flatMap(({ body }) => (body === null ? [] : [body]));
    return new Response(mergeLines(bodies), { headers: { 'content-type': 'application/json' } });
  }
  const answer = refusal ?? ours;
  for (const part of parts) if (part !== answer) discard(part);
  return answer;
}

function circular({ socketPath }: AskEngine): Response {
  const message = `${socketPath} leads back to this agent: give --engine-socket the engine's own socket, or none`;
  return Response.json({ message }, { status: 508 });
}

/** Orders versions of the API, such as 1.9 and 1.41. */
function compareVersions(a: string, b: string): number {
  const [[majorA = 0, minorA = 0], [majorB = 0, minorB = 0]] = [a, b].map((text) =>
    text.split('.').map(Number),
  ) as [number[], number[]];
  return majorA - majorB || minorA - minorB;
}

/** Asks the engine on behalf of a client. */
type Ask = (request: Request, options?: AskOptions) => Promise<Response | EngineError>;

/** What a network of the cluster may ask for; all other drivers are the engine's. */
const OUR_DRIVERS = ['overlay', 'weft'];
const DEFAULT_DRIVER = 'bridge';

const listSchema = z.array(z.looseObject({ Scope: z.string().optional() }));
const pruneSchema = z.object({ NetworksDeleted: z.array(z.string()).nullish() });
const createSchema = z.looseObject({
  Driver: z.string().nullish(),
  Scope: z.string().nullish(),
});

/**
 * `/networks` of the cluster and of the engine as one.
 *
 * @returns a handler that answers nothing where the request is not about networks
 */
export function engineNetworks(
  weft: FetchHandler,
  ask: Ask,
): (request: Request) => Promise<Response | undefined> {
  return async (request) => {
    const path = withoutVersion(new URL(request.url).pathname);
    if (path === '/networks') return await list(weft, ask, request);
    if (path === '/networks/create') return await create(weft, ask, request);
    if (path === '/networks/prune') return await prune(weft, ask, request);
    if (/^\/networks\/[^/]+$/.test(path)) return await one(weft, ask, request);
    return undefined;
  };
}

/** The engine's networks of scope swarm are those of a swarm of its own, which weft takes the place of. */
async function list(weft: FetchHandler, ask: Ask, request: Request): Promise<Response> {
  const [ours, theirs] = await Promise.all([
    weft(request),
    ask(request, { timeoutMs: PATIENCE_MS }),
  ]);
  // Without the engine there are still the cluster's, which do not need it.
  if (theirs instanceof EngineError) return ours;
  if (!theirs.ok || ours.status === 400) {
    const [answer, other] = theirs.ok ? [ours, theirs] : [theirs, ours];
    discard(other);
    return answer;
  }
  const local = listSchema.parse(await theirs.json()).filter(({ Scope }) => Scope !== 'swarm');
  const cluster = ours.ok ? listSchema.parse(await ours.json()) : [];
  return Response.json([...cluster, ...local]);
}

/** Unused ones of both: what one side cannot do keeps nothing of the other. */
async function prune(weft: FetchHandler, ask: Ask, request: Request): Promise<Response> {
  const ours = await weft(request);
  if (ours.status === 400) return ours;
  const theirs = await ask(request);
  if (theirs instanceof EngineError) return ours;
  if (!ours.ok || !theirs.ok) {
    const [answer, other] = ours.ok ? [ours, theirs] : [theirs, ours];
    discard(other);
    return answer;
  }
  const reports = await Promise.all([ours.json(), theirs.json()]);
  const deleted = reports.flatMap((report) => pruneSchema.parse(report).NetworksDeleted ?? []);
  return Response.json({ NetworksDeleted: deleted });
}

/** A network of the cluster goes before one of the engine that has the same name. */
async function one(weft: FetchHandler, ask: Ask, request: Request): Promise<Response> {
  const isLocal = new URL(request.url).searchParams.get('scope') === 'local';
  const ours = isLocal ? undefined : await weft(request);
  if (ours !== undefined && ours.status !== 404 && ours.status !== 503) return ours;
  const theirs = await ask(request);
  if (!(theirs instanceof EngineError)) {
    if (ours !== undefined) discard(ours);
    return theirs;
  }
  if (ours !== undefined && theirs.detail.code === 'NO_ENGINE') return ours;
  return Response.json({ message: capitalise(theirs.message) }, { status: theirs.status });
}

async function create(weft: FetchHandler, ask: Ask, request: Request): Promise<Response> {
  const body = await request.clone().text();
  const parsed = createSchema.safeParse(readJson(body));
  const { Driver, Scope } = parsed.data ?? {};
  const driver = Driver || (Scope === 'swarm' ? 'overlay' : DEFAULT_DRIVER);
  // A body that cannot be read is refused by whoever reads it whole.
  if (!parsed.success || Scope === 'swarm' || OUR_DRIVERS.includes(driver))
    return await weft(request);
  const theirs = await ask(request, { body });
  if (!(theirs instanceof EngineError)) return theirs;
  const status = theirs.detail.code === 'NO_ENGINE' ? 404 : theirs.status;
  const message = `plugin ${JSON.stringify(driver)} not found: networks of this driver are the Docker engine's, and ${theirs.message}; use --driver overlay for a network of the cluster`;
  return Response.json({ message }, { status });
}

function readJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function capitalise(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Leaves an answer's body unread, which lets go of its connection. */
export function discard(response: Response): void {
  response.body?.cancel().catch(() => undefined); // one that is broken is left, too
}

/** First parts of paths that are weft's: the swarm family of the Docker Engine API, and its own. */
const FAMILIES: readonly string[] = [
  ...['swarm', 'nodes', 'services', 'tasks', 'secrets', 'configs'],
  ...['weft', 'openapi.json'],
];
/** Paths that weft answers together with the engine, and their methods. */
const SHARED: readonly (readonly [methods: string, path: RegExp])[] = [
  ['GET HEAD', /^\/_ping$/],
  ['GET HEAD', /^\/(version|info|events|networks)$/],
  ['POST', /^\/networks\/(create|prune)$/],
  ['GET HEAD DELETE', /^\/networks\/[^/]+$/],
];

/**
 * Whether a request is for the Docker engine alone: all that is neither weft's nor answered by both.
 *
 * @param path - Without query.
 */
export function isForEngine(method: string, path: string): boolean {
  const plain = withoutVersion(path);
  const [, family = ''] = plain.split('/');
  if (FAMILIES.includes(family)) return false;
  return !SHARED.some(
    ([methods, shared]) => methods.split(' ').includes(method) && shared.test(plain),
  );
}
