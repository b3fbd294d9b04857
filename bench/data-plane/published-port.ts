import type { Cluster } from '../../test/support/lab/cluster.ts';
import type { LabHost } from '../../test/support/lab/lab.ts';
import { onFastPath, watchTask } from '../fast-path-check.ts';
import type { Ground, Path, Side } from '../ground.ts';
import { HTTP_PROGRAMS, SERVER_PORT, startHttpServer, untilServed } from '../http.ts';
import { placeTask, publishingAgents } from '../weft.ts';

/** Host of the server: the host that the client calls, or another host. */
export type Placement = 'local' | 'remote';

const PUBLISHED_PORTS = { local: 8080, remote: 8081 };

/** Adds the host of the HTTP client, which belongs to no cluster. */
export const outsideClient = async (ground: Ground): Promise<LabHost> => ground.addHost('client');

/** Returns the path from an outside client through an ingress port to nginx in a task. */
export function weftPublished(
  placement: Placement,
  name = 'weft',
  start: (ground: Ground) => Promise<Cluster> = publishingAgents,
): Side {
  return {
    name,
    programs: HTTP_PROGRAMS,
    build: async (ground) => build(ground, placement, await ground.once(start)),
  };
}

async function build(ground: Ground, placement: Placement, cluster: Cluster): Promise<Path> {
  const { lab } = ground;
  const port = PUBLISHED_PORTS[placement];
  const agent = cluster.agents[placement === 'local' ? 0 : 1]!;
  const flags = ['--publish', `${port}:${SERVER_PORT}`];
  const { netns } = await placeTask(cluster, `published-${placement}`, agent, flags);
  await startHttpServer(lab, netns);
  const path: Path = {
    from: await ground.once(outsideClient),
    to: netns,
    address: cluster.manager.host.address,
    port,
    check: (traffic) => onFastPath(watchTask(cluster, netns), traffic),
  };
  await untilServed(lab, path);
  return path;
}
