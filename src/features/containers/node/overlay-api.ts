import * as z from 'zod';
import { parseJson } from '../../../core/json-values.ts';
import type { FetchHandler } from '../../../io/http/http-server.ts';
import { withoutVersion } from '../../../manager/api/version-routing.ts';
import { TASK_NETWORK_LABEL } from '../../../protocol/options/network-options.ts';
import { isOurDriver } from '../driver/engine-follower.ts';
import { isNamed, type LocalOverlay } from './local-overlays.ts';

const networkSchema = z.looseObject({ Id: z.string(), Driver: z.string() });
type Network = z.infer<typeof networkSchema>;

export interface OverlayApiDeps {
  readonly isWorker: () => boolean;
  /** Rejects if the engine is unreachable. */
  readonly overlays: () => Promise<readonly LocalOverlay[]>;
}

/**
 * Gives an overlay one identity in the `/networks` of `next`. An engine network's ID finds its
 * cluster network, and a worker shows the overlays of its containers as the cluster knows them.
 */
export function withOverlays(next: FetchHandler, deps: OverlayApiDeps): FetchHandler {
  return async (request) => {
    const response = await next(request);
    const url = new URL(request.url);
    const [isNetworks, reference] =
      /^\/networks(?:\/([^/]+)?)?$/.exec(withoutVersion(url.pathname)) ?? [];
    const { method, signal } = request;
    const readOverlays = () => deps.overlays().catch(() => []);
    if (!isNetworks || url.searchParams.get('scope') === 'local') return response;
    if (method !== 'GET' && !(method === 'DELETE' && response.status === 404)) return response;
    const body = parseJson(await response.clone().text());
    if (reference === undefined) {
      const list = deps.isWorker() ? z.array(networkSchema).safeParse(body).data : undefined;
      return list === undefined ? response : Response.json(listed(list, await readOverlays()));
    }
    const ask = async (id: string): Promise<Response> => {
      url.pathname = url.pathname.replace(/[^/]+$/, id);
      return await next(new Request(url, { method, signal }));
    };
    const found = networkSchema.safeParse(body).data;
    if (!deps.isWorker() && !isOurDriver(found?.Driver ?? '')) return response;
    const overlays = await readOverlays();
    const overlay =
      overlays.find(({ engine, isAlias }) => engine.id === found?.Id && !isAlias) ??
      overlays.find(({ cluster }) => isNamed(cluster, reference));
    if (overlay === undefined || (method === 'DELETE' && overlay.isAlias)) return response;
    const answer = await ask(deps.isWorker() ? overlay.engine.id : overlay.cluster.id);
    if (method === 'DELETE') return answer;
    if (!answer.ok) return response;
    if (!deps.isWorker()) return answer;
    return Response.json(presented(networkSchema.parse(await answer.json()), overlay));
  };
}

function listed(networks: readonly Network[], overlays: readonly LocalOverlay[]): Network[] {
  const byId = new Map<string, Network>(); // Two engine networks may stand for one overlay.
  for (const network of networks) {
    const overlay = overlays.find(({ engine, isAlias }) => engine.id === network.Id && !isAlias);
    const shown = overlay === undefined ? network : presented(network, overlay);
    if (!byId.has(shown.Id)) byId.set(shown.Id, shown);
  }
  return [...byId.values()];
}

/** A network that a user created keeps its driver and labels, which Compose compares. */
function presented(network: Network, { engine, cluster }: LocalOverlay): Network {
  const { id: Id, name: Name, attachable: Attachable = false } = cluster;
  const identity = { ...network, Id, Name, Scope: 'swarm', Attachable };
  if (engine.labels[TASK_NETWORK_LABEL] === undefined) return identity;
  return { ...identity, Driver: 'overlay', Labels: {} };
}
