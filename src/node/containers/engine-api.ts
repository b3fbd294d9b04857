import { z } from 'zod';
import { type Engine, EngineError, type EngineRequest } from '../../io/engine.ts';
import type { FetchHandler } from '../../io/http-server.ts';
import { withoutVersion } from '../../manager/api/version-routing.ts';
import { discard } from './discard.ts';
import { engineNetworks } from './engine-networks.ts';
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
