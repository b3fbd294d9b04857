// Tells the leader which etcd a host has, so that it refuses an unfit manager before any change.
import { lazyObject } from '../core/schemas.ts';
import { type NodeQueries, QueryError } from '../node/queries/node-queries.ts';
import { etcdVersionsSchema } from '../protocol/messages/session-schemas.ts';
import type { Routes } from '../protocol/route.ts';
import { installedPrograms } from '../store/etcd/etcd-program.ts';
import { formatVersion } from '../store/etcd/member-version.ts';

/** Time for which a silent node delays its promotion. */
const QUERY_TIMEOUT_MS = 5_000;

const ETCD_QUERIES = {
  versions: {
    request: 'GET /etcd/versions',
    output: lazyObject(() => ({ versions: etcdVersionsSchema })),
  },
} as const satisfies Routes;

/** Lists the versions of this host's etcd programs. */
export async function ownEtcdVersions(): Promise<string[]> {
  return (await installedPrograms()).map(({ version }) => (version ? formatVersion(version) : ''));
}

export function serveEtcdVersions(queries: NodeQueries): void {
  queries.serve(ETCD_QUERIES, { versions: async () => ({ versions: await ownEtcdVersions() }) });
}

/** Returns undefined if the node is down, is silent or runs an older weft. */
export async function askEtcdVersions(
  queries: NodeQueries,
  nodeId: string,
): Promise<readonly string[] | undefined> {
  if (queries.nodes().some(({ id, state }) => id === nodeId && state === 'dead')) return undefined;
  try {
    const limits = { timeoutMs: QUERY_TIMEOUT_MS };
    return (await queries.json(nodeId, ETCD_QUERIES.versions, limits)).versions;
  } catch (error) {
    if (error instanceof QueryError) return undefined;
    throw error;
  }
}
