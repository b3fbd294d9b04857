import { z } from 'zod';
import { EngineError } from '../../io/engine.ts';
import type { FetchHandler } from '../../io/http-server.ts';
import { withoutVersion } from '../../manager/api/version-routing.ts';
import { discard } from './discard.ts';
import type { AskOptions } from './engine-api.ts';

/** Asks the engine on behalf of a client. */
type Ask = (request: Request, options?: AskOptions) => Promise<Response | EngineError>;

/** How long a list of networks waits for the engine's. */
const PATIENCE_MS = 5_000;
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
