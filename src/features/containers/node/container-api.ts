// Container calls of the Docker API, translated between the cluster's view and the engine's. The
// engine knows each overlay as a local network with an ID of its own. The engine validates the
// requests, so whatever has an unexpected form passes unchanged.

import { errorText } from '../../../core/coded-error.ts';
import { parseExactJson } from '../../../core/int64.ts';
import { parseJson } from '../../../core/json-values.ts';
import { refusalOf } from '../../../io/docker/docker-proxy.ts';
import { type Engine, EngineError } from '../../../io/docker/engine.ts';
import type { FetchHandler } from '../../../io/http/http-server.ts';
import { withoutVersion } from '../../../manager/api/version-routing.ts';
import { TASK_LABEL } from '../../../runtime/docker/swarm-tasks.ts';
import { isNamed, type LocalOverlay, type LocalOverlays, statusOf } from './local-overlays.ts';
import type { ToolSocket } from './tool-socket.ts';

type Fields = Record<string, unknown>;

/** Parts of a running node that the translation needs. */
export interface Translator {
  readonly overlays: Pick<LocalOverlays, 'list' | 'attach' | 'joined'>;
  readonly toolSocket: Pick<ToolSocket, 'sourceFor'>;
}

const READ = /^GET \/containers(?:\/[^/]+)?\/json$/;
const CREATE = 'POST /containers/create';
const CONNECT = /^POST \/networks\/([^/]+)\/(connect|disconnect)$/;

/** Checks whether {@link withContainers} serves a request that is otherwise the engine's. */
export function isTranslated(method: string, path: string): boolean {
  const call = `${method} ${withoutVersion(path)}`;
  return call === CREATE || READ.test(call) || CONNECT.test(call);
}

/**
 * Serves the calls of {@link isTranslated}, and passes the others to `next`.
 *
 * @param translator - Resolves with undefined on a host outside a cluster.
 */
export function withContainers(
  next: FetchHandler,
  engine: Pick<Engine, 'fetch' | 'hasSent'>,
  translator: () => Promise<Translator | undefined>,
): FetchHandler {
  return async (request) => {
    const { method, headers, signal } = request;
    const url = new URL(request.url);
    const { pathname } = url;
    const isLoop = engine.hasSent(headers.get('via')?.split(',') ?? []);
    if (isLoop || !isTranslated(method, pathname)) return await next(request);
    try {
      const node = await translator();
      if (method === 'GET') {
        const overlays = (await node?.overlays.list()) ?? [];
        translateFilter(url, overlays);
        const target = url.pathname + url.search;
        return await present(await engine.fetch({ method, target, signal }), overlays);
      }
      const text = await request.text();
      const body = node === undefined ? text : await translateRequest(url, text, node);
      return await engine.fetch({ method, target: url.pathname + url.search, body, signal });
    } catch (error) {
      const { status, message } =
        error instanceof EngineError
          ? refusalOf(method, pathname, error)
          : {
              status: statusOf(error),
              message: errorText(error),
            };
      return Response.json({ message }, { status });
    }
  };
}

/** Returns the body for the engine. Changes the network in `url`. */
async function translateRequest(url: URL, text: string, node: Translator): Promise<string> {
  if (!isFields(parseJson(text))) return text;
  const body = fieldsOf(parseExactJson(text));
  const [, reference, action] = CONNECT.exec(`POST ${withoutVersion(url.pathname)}`) ?? [];
  if (reference === undefined) {
    await translateNetworks(body, node);
    translateMounts(body, node);
    return JSON.stringify(body);
  }
  const name =
    action === 'connect'
      ? await node.overlays.attach(reference)
      : await node.overlays.joined(reference, String(body.Container));
  if (name === undefined) return text;
  url.pathname = url.pathname.replace(/[^/]+(?=\/\w+$)/, name);
  // A client may repeat the ID from an inspection, which the engine would prefer to the name.
  delete fieldsOf(body.EndpointConfig).NetworkID;
  return JSON.stringify(body);
}

async function translateNetworks(body: Fields, { overlays }: Translator): Promise<void> {
  const host = fieldsOf(body.HostConfig);
  if (typeof host.NetworkMode === 'string') {
    host.NetworkMode = (await overlays.attach(host.NetworkMode)) ?? host.NetworkMode;
  }
  const endpoints = fieldsOf(fieldsOf(body.NetworkingConfig).EndpointsConfig);
  for (const [reference, endpoint] of Object.entries(endpoints)) {
    const name = await overlays.attach(reference);
    if (name === undefined) continue;
    delete fieldsOf(endpoint).NetworkID;
    delete endpoints[reference];
    endpoints[name] = endpoint;
  }
}

function translateMounts(body: Fields, { toolSocket }: Translator): void {
  const host = fieldsOf(body.HostConfig);
  const sourceFor = (source: string) => toolSocket.sourceFor(source, fieldsOf(body.Labels));
  if (Array.isArray(host.Binds)) {
    host.Binds = host.Binds.map((bind) =>
      typeof bind === 'string' ? bind.replace(/^[^:]+(?=:)/, sourceFor) : bind,
    );
  }
  for (const mount of Array.isArray(host.Mounts) ? host.Mounts.map(fieldsOf) : []) {
    if (mount.Type === 'bind' && typeof mount.Source === 'string') {
      mount.Source = sourceFor(mount.Source);
    }
  }
}

/** Adds the engine's IDs to a filter by cluster networks. Docker takes a list or a map of values. */
function translateFilter(url: URL, overlays: readonly LocalOverlay[]): void {
  const filters = fieldsOf(parseJson(url.searchParams.get('filters') ?? ''));
  const { network } = filters;
  for (const value of Array.isArray(network) ? [...network] : Object.keys(fieldsOf(network))) {
    for (const { engine } of overlays.filter(({ cluster }) => isNamed(cluster, String(value)))) {
      if (Array.isArray(network)) network.push(engine.id);
      else fieldsOf(network)[engine.id] = true;
      url.searchParams.set('filters', JSON.stringify(filters));
    }
  }
}

/** Gives the networks of a container, or of a list of containers, the cluster's names and IDs. */
async function present(response: Response, overlays: readonly LocalOverlay[]): Promise<Response> {
  if (!response.ok || overlays.length === 0) return response;
  const body = parseExactJson(await response.text());
  for (const container of [body].flat().map(fieldsOf)) {
    const isTask = TASK_LABEL in fieldsOf(container.Labels ?? fieldsOf(container.Config).Labels);
    const networks = fieldsOf(fieldsOf(container.NetworkSettings).Networks);
    const host = fieldsOf(container.HostConfig);
    for (const { engine, cluster, isAlias } of overlays) {
      if (!Object.hasOwn(networks, engine.name) || (isAlias && !isTask)) continue;
      const endpoint = fieldsOf(networks[engine.name]);
      if (endpoint.NetworkID === engine.id) endpoint.NetworkID = cluster.id;
      if (Object.hasOwn(networks, cluster.name)) continue;
      delete networks[engine.name];
      networks[cluster.name] = endpoint;
      if (host.NetworkMode === engine.name) host.NetworkMode = cluster.name;
    }
  }
  const headers = new Headers(response.headers);
  headers.delete('content-length');
  return new Response(`${JSON.stringify(body)}\n`, { headers });
}

function isFields(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Returns `value` itself if it is a JSON object, and otherwise an empty one. */
function fieldsOf(value: unknown): Fields {
  return isFields(value) ? value : {};
}
