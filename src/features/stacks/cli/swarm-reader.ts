import { refused } from '../../../cli/common/cli-error.ts';
import { HttpClient, HttpError } from '../../../io/http/http-client.ts';
import { type SwarmState, swarmStateSchema } from '../import/swarm-objects.ts';

/** HTTP status with which an engine refuses Swarm requests if it is no working manager. */
const UNAVAILABLE = 503;

/**
 * Reads a Docker Swarm through a manager's socket. Paths without an API version get the engine's
 * newest fields. Throws a `CliError` if the engine is unreachable or no manager.
 */
export async function readSwarm(path: string): Promise<SwarmState> {
  const engine = new HttpClient({ kind: 'unix', path }, { peerName: 'the Docker Engine' });
  const get = (target: string, filters: object = {}) =>
    engine.json('GET', target, { query: { filters: JSON.stringify(filters) } });
  const parse = (lists: object): SwarmState => {
    const parsed = swarmStateSchema.safeParse(lists);
    if (parsed.success) return parsed.data;
    const kind = String(parsed.error.issues[0]?.path[0]);
    throw refused(`Cannot read the Swarm at ${path}: expected a Docker Engine's list of ${kind}`);
  };
  try {
    const listed = parse({
      services: await get('/services'),
      networks: await get('/networks', { scope: { swarm: true } }),
      secrets: await get('/secrets'),
      configs: await get('/configs'),
      nodes: await get('/nodes'),
      tasks: await get('/tasks', { 'desired-state': { running: true } }),
    });
    const hidden = await Promise.all(
      unlistedNetworks(listed).map((id) => get(`/networks/${encodeURIComponent(id)}`)),
    );
    return parse({ ...listed, networks: [...listed.networks, ...hidden] });
  } catch (error) {
    if (!(error instanceof HttpError)) throw error;
    const isNoManager = error.detail.code === 'STATUS' && error.detail.status === UNAVAILABLE;
    const message = isNoManager
      ? `Cannot read the Swarm at ${path}: expected the engine of a Swarm manager`
      : error.message;
    throw refused(message, { cause: error });
  }
}

/** Returns the IDs of the networks that services use but the engine omits: `host` and `bridge`. */
function unlistedNetworks({ services, networks }: SwarmState): string[] {
  const used = services.flatMap(({ Spec }) => Spec.TaskTemplate.Networks ?? Spec.Networks ?? []);
  const ids = new Set(used.map(({ Target }) => Target));
  for (const { Id } of networks) ids.delete(Id);
  return [...ids];
}
