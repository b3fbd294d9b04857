// Container calls of the Docker API, translated between the cluster's view and the engine's. The
// engine knows each overlay as a local network with an ID of its own, and a task as a plain container.
// The engine validates the requests, so whatever has an unexpected form passes unchanged.

import { errorText } from '../../../core/coded-error.ts';
import { parseExactJson } from '../../../core/int64.ts';
import { parseJson } from '../../../core/json-values.ts';
import { refusalOf } from '../../../io/docker/docker-proxy.ts';
import { type Engine, EngineError } from '../../../io/docker/engine.ts';
import type { FetchHandler } from '../../../io/http/http-server.ts';
import { withoutVersion } from '../../../manager/api/version-routing.ts';
import type { TaskStatusReport } from '../../../protocol/session-protocol.ts';
import { TASK_LABEL } from '../../../runtime/docker/swarm-tasks.ts';
import { type Fields, fieldsOf, isFields } from './engine-fields.ts';
import { isNamed, type LocalOverlay, type LocalOverlays, statusOf } from './local-overlays.ts';
import { showHostPorts, takeTaskFilter } from './task-containers.ts';
import type { ToolSocket } from './tool-socket.ts';

/** Parts of a running node that the translation needs. */
export interface Translator {
  readonly overlays: Pick<LocalOverlays, 'list' | 'attach' | 'joined'>;
  readonly toolSocket: Pick<ToolSocket, 'sourceFor'>;
  readonly statuses: () => readonly TaskStatusReport[];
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
        const select = takeTaskFilter(url);
        const response = await engine.fetch({ method, target: url.pathname + url.search, signal });
        if (!response.ok) return response;
        const found = parseExactJson(await response.text());
        const body = Array.isArray(found) ? select(found.map(fieldsOf)) : fieldsOf(found);
        const statuses = new Map(node?.statuses().map((status) => [status.taskId, status]));
        for (const container of [body].flat()) present(container, overlays, statuses);
        const kept = [...response.headers].filter(([name]) => name !== 'content-length');
        return new Response(`${JSON.stringify(body)}\n`, { headers: kept });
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

/** Gives a container's networks the cluster's names and IDs, and a task's container its ports. */
function present(
  container: Fields,
  overlays: readonly LocalOverlay[],
  statuses: ReadonlyMap<unknown, TaskStatusReport>,
): void {
  const taskId = fieldsOf(container.Labels ?? fieldsOf(container.Config).Labels)[TASK_LABEL];
  const networks = fieldsOf(fieldsOf(container.NetworkSettings).Networks);
  const host = fieldsOf(container.HostConfig);
  for (const { engine, cluster, isAlias } of overlays) {
    if (!Object.hasOwn(networks, engine.name) || (isAlias && taskId === undefined)) continue;
    const endpoint = fieldsOf(networks[engine.name]);
    if (endpoint.NetworkID === engine.id) endpoint.NetworkID = cluster.id;
    if (Object.hasOwn(networks, cluster.name)) continue;
    delete networks[engine.name];
    networks[cluster.name] = endpoint;
    if (host.NetworkMode === engine.name) host.NetworkMode = cluster.name;
  }
  const status = statuses.get(taskId);
  if (status !== undefined) showHostPorts(container, status);
}
