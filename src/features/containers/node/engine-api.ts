import * as z from 'zod';
import { parseJson } from '../../../core/json-values.ts';
import { capitalize } from '../../../core/phrases.ts';
import { type Engine, EngineError, type EngineRequest } from '../../../io/docker/engine.ts';
import type { FetchHandler } from '../../../io/http/http-server.ts';
import { compareVersions, withoutVersion } from '../../../manager/api/version-routing.ts';
import { asksForCompat, COMPAT_HEADER } from '../../../protocol/compat-setting.ts';
import { TASK_NETWORK_LABEL } from '../../../protocol/options/network-options.ts';
import { isOurDriver } from '../driver/engine-follower.ts';
import { maskTaskEvent } from './masked-events.ts';
import { mergeLines } from './merged-lines.ts';

export type EngineConnection = Pick<Engine, 'fetch' | 'hasSent' | 'socketPath'>;

/** Swarm role of this host, as `/_ping` reports it (moby `api/server/router/system`). */
export type SwarmRole = 'inactive' | 'active/worker' | 'active/manager';

/** Timeout of requests such as `/info`, for which weft can fall back to its own response. */
const ENGINE_TIMEOUT_MS = 5_000;
/** Headers of Docker's `/_ping` response that describe the engine. */
const PING_HEADERS = ['builder-version', 'docker-experimental', 'ostype'];

/** Engine's refusal of an old client (moby `daemon/server/middleware/version.go`). */
const TOO_OLD = /is too old\. Minimum supported API version is (\d+\.\d+)/;

const versionSchema = z.object({
  Version: z.string(),
  ApiVersion: z.string(),
  MinAPIVersion: z.string().optional(),
  Components: z.array(z.looseObject({ Name: z.string() })).nullish(),
});
const objectSchema = z.looseObject({ Warnings: z.array(z.string()).nullish() });

/** Drivers that select a cluster network. The local engine handles all others. */
const OUR_DRIVERS = ['overlay', 'weft'];

const DEFAULT_DRIVER = 'bridge';

const networkSchema = z.looseObject({
  Id: z.string().optional(),
  Name: z.string().optional(),
  Scope: z.string().optional(),
  Driver: z.string().optional(),
  Labels: z.record(z.string(), z.string()).nullish(),
});
const listSchema = z.array(networkSchema);

const pruneSchema = z.object({ NetworksDeleted: z.array(z.string()).nullish() });

const createSchema = z.looseObject({
  Driver: z.string().nullish(),
  Scope: z.string().nullish(),
});

/** First path segments that weft serves: the Swarm part of Docker's API, and its own API. */
const FAMILIES: readonly string[] = [
  ...['swarm', 'nodes', 'services', 'tasks', 'secrets', 'configs'],
  ...['weft', 'openapi.json'],
];

/** API methods and paths that need both weft and the local Docker Engine. */
const SHARED: readonly (readonly [methods: string, path: RegExp])[] = [
  ['GET HEAD', /^\/_ping$/],
  ['GET HEAD', /^\/(version|info|events|networks\/?)$/],
  ['POST', /^\/networks\/(create|prune)$/],
  ['GET HEAD DELETE', /^\/networks\/[^/]+$/],
];

type ForwardOptions = Pick<EngineRequest, 'body' | 'timeoutMs' | 'isStream'>;

type Forward = (request: Request, options?: ForwardOptions) => Promise<Response | EngineError>;

/** Waits until an engine network of weft's driver has its cluster network, or has failed to. */
type Settle = (engineNetworkId: string) => Promise<void> | undefined;

/** Merges the responses of `weft` and the engine for {@link SHARED} and `/networks`. */
export function withEngine(
  weft: FetchHandler,
  engine: EngineConnection,
  role: () => SwarmRole,
  settle: Settle,
): FetchHandler {
  const networks = engineNetworks(
    weft,
    (request, options) => forward(engine, request, options),
    settle,
  );
  return async (request) => {
    const hops = request.headers.get('via')?.split(',') ?? [];
    if (engine.hasSent(hops)) return circular(engine);
    const { pathname } = new URL(request.url);
    switch (withoutVersion(pathname)) {
      case '/_ping':
        return await ping(await weft(request), engine, role());
      case '/version':
        return await version(await weft(request), engine, request);
      case '/info':
        return await info(await weft(request), engine, request);
      case '/events':
        return await events(weft, engine, request);
    }
    return (await networks(request)) ?? (await weft(request));
  };
}

/**
 * Returns the engine's response, or the error that prevented one. An engine that refuses the
 * client's API version is asked in its oldest, so that it does not hide the cluster from the client.
 */
async function forward(
  engine: EngineConnection,
  { method, url, signal }: Request,
  options: ForwardOptions = {},
): Promise<Response | EngineError> {
  const { pathname, search } = new URL(url);
  const ask = (path: string) => engine.fetch({ method, target: path + search, signal, ...options });
  try {
    const response = await ask(pathname);
    if (response.status !== 400) return response;
    const oldest = TOO_OLD.exec(
      await response
        .clone()
        .text()
        .catch(() => ''),
    )?.[1];
    if (oldest === undefined) return response;
    discard(response);
    return await ask(`/v${oldest}${withoutVersion(pathname)}`);
  } catch (error) {
    if (error instanceof EngineError) return error;
    throw error;
  }
}

/** Merges both responses. Reports the older API version, which both support. */
async function ping(ours: Response, engine: EngineConnection, role: SwarmRole): Promise<Response> {
  const headers = new Headers(ours.headers);
  headers.set('swarm', role);
  headers.set('cache-control', 'no-cache, no-store, must-revalidate');
  const target = new Request('http://weft/_ping');
  const theirs = await forward(engine, target, { timeoutMs: ENGINE_TIMEOUT_MS });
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

async function version(
  ours: Response,
  engine: EngineConnection,
  { headers }: Request,
): Promise<Response> {
  const theirs = await forward(engine, new Request('http://weft/version'), {
    timeoutMs: ENGINE_TIMEOUT_MS,
  });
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
    // Installers check it for the engine's features.
    Version: asksForCompat(headers.get(COMPAT_HEADER)) ? own.Version : engineVersion,
    ApiVersion: apis[0],
    MinAPIVersion: minimums.sort(compareVersions).at(-1),
    Components: [
      ...(own.Components ?? []),
      // Before 18.09, Docker's `/version` response had no `Components` field.
      ...(Components ?? [{ Name: 'Engine', Version: engineVersion }]),
    ],
  });
}

/** Returns the engine's `/info` response with its `Swarm` field replaced by weft's. */
async function info(ours: Response, engine: EngineConnection, request: Request): Promise<Response> {
  const theirs = await forward(engine, request, { timeoutMs: ENGINE_TIMEOUT_MS });
  if (!ours.ok) return ours;
  if (theirs instanceof EngineError) {
    return theirs.detail.code === 'NO_ENGINE' ? ours : await withWarning(ours, theirs.message);
  }
  const found = objectSchema.safeParse(await theirs.json().catch(() => undefined));
  if (!theirs.ok || !found.success) {
    const message = found.data?.message ?? `it answered with HTTP status ${theirs.status}`;
    return await withWarning(
      ours,
      `the engine at ${engine.socketPath} returned no information: ${message}`,
    );
  }
  const { Swarm } = objectSchema.parse(await ours.json());
  return Response.json({ ...found.data, Swarm });
}

async function withWarning(ours: Response, reason: string): Promise<Response> {
  const object = objectSchema.parse(await ours.json());
  const Warnings = [...(object.Warnings ?? []), `WARNING: ${reason}`];
  return Response.json({ ...object, Warnings });
}

/** Merges both event streams. Returns a single one if the other is unavailable. */
async function events(
  weft: FetchHandler,
  engine: EngineConnection,
  request: Request,
): Promise<Response> {
  const [ours, theirs] = await Promise.all([
    weft(request),
    forward(engine, request, { isStream: true }),
  ]);
  const parts = [ours, ...(theirs instanceof EngineError ? [] : [theirs])];
  // Both parse the same parameters, so a 400 from either applies to both.
  const refusal = parts.find(({ status }) => status === 400);
  const streams = parts.filter((part) => part.ok && part.body !== null);
  if (refusal === undefined && streams.length > 0) {
    for (const part of parts) if (!part.ok) discard(part);
    const bodies = streams.flatMap(({ body }) => (body === null ? [] : [body]));
    const lines = mergeLines(bodies, (line) => maskTaskEvent(engine, line));
    return new Response(lines, { headers: { 'content-type': 'application/json' } });
  }
  const answer = refusal ?? ours;
  for (const part of parts) if (part !== answer) discard(part);
  return answer;
}

function circular({ socketPath }: EngineConnection): Response {
  const message = `${socketPath} leads back to this agent: give --engine-socket the engine's own socket, or none`;
  return Response.json({ message }, { status: 508 });
}

/** Serves `/networks` for cluster and engine. The handler returns undefined for other paths. */
function engineNetworks(
  weft: FetchHandler,
  forward: Forward,
  settle: Settle,
): (request: Request) => Promise<Response | undefined> {
  return async (request) => {
    const path = withoutVersion(new URL(request.url).pathname);
    if (path === '/networks') return await list(weft, forward, request);
    if (path === '/networks/') {
      const { url, method, headers, signal } = request;
      const plain = url.replace('/networks/', '/networks');
      return await list(weft, forward, new Request(plain, { method, headers, signal }));
    }
    if (path === '/networks/create') return await create(weft, forward, request);
    if (path === '/networks/prune') return await prune(weft, forward, request);
    if (/^\/networks\/[^/]+$/.test(path))
      return await inspectOrDelete(weft, forward, settle, request);
    return undefined;
  };
}

/**
 * Lists the networks of the cluster and the engine. Omits the engine's swarm-scoped networks,
 * because weft replaces the engine's own swarm. On a manager, also omits the engine's networks that
 * only represent a cluster network, so that each network appears once.
 */
async function list(weft: FetchHandler, forward: Forward, request: Request): Promise<Response> {
  const [ours, theirs] = await Promise.all([
    weft(request),
    forward(request, { timeoutMs: ENGINE_TIMEOUT_MS }),
  ]);
  // Cluster networks do not need the engine, so list them even if the engine is unreachable.
  if (theirs instanceof EngineError) return ours;
  if (!theirs.ok || ours.status === 400) {
    const [answer, other] = theirs.ok ? [ours, theirs] : [theirs, ours];
    discard(other);
    return answer;
  }
  const local = listSchema.parse(await theirs.json()).filter(({ Scope }) => Scope !== 'swarm');
  if (!ours.ok) return Response.json(local);
  const cluster = listSchema.parse(await ours.json());
  const names = new Set(cluster.map(({ Name }) => Name));
  const others = local.filter(
    (network) =>
      !isMadeForTasks(network) && !(isOurDriver(network.Driver ?? '') && names.has(network.Name)),
  );
  return Response.json([...cluster, ...others]);
}

/** Checks whether the agent created an engine network to attach tasks to a cluster network. */
function isMadeForTasks({ Driver = '', Labels }: z.infer<typeof networkSchema>): boolean {
  return isOurDriver(Driver) && Labels?.[TASK_NETWORK_LABEL] !== undefined;
}

/** Returns the cluster's answer, if a network that the engine has found must not stand in for it. */
async function clusterAnswer(
  weft: FetchHandler,
  settle: Settle,
  request: Request,
  theirs: Response,
): Promise<Response | undefined> {
  const { data } = networkSchema.safeParse(parseJson(await theirs.clone().text()));
  const isByName = new URL(request.url).pathname.endsWith(`/${data?.Name}`);
  if (data === undefined || !isByName || !isOurDriver(data.Driver ?? '')) return undefined;
  // A network for tasks outlives its cluster network while they stop. Its ID still finds it.
  if (isMadeForTasks(data)) return await weft(request);
  // `docker network create` returns before the driver learns the name and tells the cluster.
  await settle(data.Id ?? '');
  const ours = await weft(request);
  if (ours.ok) return ours;
  discard(ours);
  return undefined;
}

/** Prunes the cluster and the engine. A failure of one does not stop the other. */
async function prune(weft: FetchHandler, forward: Forward, request: Request): Promise<Response> {
  const ours = await weft(request);
  if (ours.status === 400) return ours;
  const theirs = await forward(request);
  if (theirs instanceof EngineError) return ours;
  if (!ours.ok || !theirs.ok) {
    const [answer, other] = ours.ok ? [ours, theirs] : [theirs, ours];
    discard(other);
    return answer;
  }
  const reports = await Promise.all([ours.json(), theirs.json()]);
  const deleted = reports.flatMap((report) => pruneSchema.parse(report).NetworksDeleted ?? []);
  return Response.json({ NetworksDeleted: [...new Set(deleted)] });
}

/** A cluster network takes precedence over an engine network with the same name. */
async function inspectOrDelete(
  weft: FetchHandler,
  forward: Forward,
  settle: Settle,
  request: Request,
): Promise<Response> {
  const isLocal = new URL(request.url).searchParams.get('scope') === 'local';
  const ours = isLocal ? undefined : await weft(request);
  if (ours !== undefined && ours.status !== 404 && ours.status !== 503) return ours;
  const theirs = await forward(request);
  if (!(theirs instanceof EngineError)) {
    if (ours !== undefined) discard(ours);
    const isOnlyLocal = ours?.status === 404 && request.method === 'GET' && theirs.ok;
    const answer = isOnlyLocal ? await clusterAnswer(weft, settle, request, theirs) : undefined;
    if (answer !== undefined) discard(theirs);
    return answer ?? theirs;
  }
  if (ours !== undefined && theirs.detail.code === 'NO_ENGINE') return ours;
  return Response.json({ message: capitalize(theirs.message) }, { status: theirs.status });
}

async function create(weft: FetchHandler, forward: Forward, request: Request): Promise<Response> {
  const body = await request.clone().text();
  const parsed = createSchema.safeParse(parseJson(body));
  const { Driver, Scope } = parsed.data ?? {};
  const driver = Driver || (Scope === 'swarm' ? 'overlay' : DEFAULT_DRIVER);
  // Send an invalid `/networks/create` body to weft, which validates the whole body and rejects it.
  if (!parsed.success || Scope === 'swarm' || OUR_DRIVERS.includes(driver))
    return await weft(request);
  const theirs = await forward(request, { body });
  if (!(theirs instanceof EngineError)) return theirs;
  const status = theirs.detail.code === 'NO_ENGINE' ? 404 : theirs.status;
  const message = `plugin ${JSON.stringify(driver)} not found: networks of this driver are the Docker engine's, and ${theirs.message}; use --driver overlay for a network of the cluster`;
  return Response.json({ message }, { status });
}

/** Cancels a response's body, which releases the connection. */
function discard(response: Response): void {
  response.body?.cancel().catch(() => undefined); // A failed body stream needs no cleanup.
}

/** Checks whether only the engine serves a request. `path` has no query string. */
export function isForEngine(method: string, path: string): boolean {
  const plain = withoutVersion(path);
  const [, family = ''] = plain.split('/');
  if (FAMILIES.includes(family)) return false;
  return !SHARED.some(
    ([methods, shared]) => methods.split(' ').includes(method) && shared.test(plain),
  );
}
