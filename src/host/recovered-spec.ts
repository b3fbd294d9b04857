import { isDeepStrictEqual } from 'node:util';
import type { FetchHandler } from '../io/http/http-server.ts';
import { type ClusterSpecRequest, mergeSpecs } from '../manager/spec/cluster-spec.ts';
import { LocalApiError } from '../node/common/local-api-error.ts';
import type { Swarm } from '../protocol/docker/docker-api.ts';

/**
 * Applies an init request's `Spec` through the `api` of the cluster that it recovered. Omitted
 * settings stay. Throws a `LocalApiError` if the manager refuses.
 */
export async function applySpec(api: FetchHandler, request: ClusterSpecRequest): Promise<void> {
  if (Object.keys(request).length === 0) return;
  const call = async (path: string, init?: RequestInit): Promise<Response> => {
    const response = await api(new Request(`http://weft${path}`, init));
    if (response.ok) return response;
    const { message } = (await response.json()) as { readonly message: string };
    const text = `The cluster is recovered, but keeps its old settings: ${message}`;
    throw new LocalApiError(response.status === 400 ? 400 : 503, text);
  };
  const { Spec, Version } = (await (await call('/swarm')).json()) as Swarm;
  const merged = mergeSpecs(Spec, request);
  if (isDeepStrictEqual(merged, Spec)) return;
  await call(`/swarm/update?version=${Version.Index}`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(merged),
  });
}
