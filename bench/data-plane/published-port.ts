import type { Cluster } from '../../test/support/lab/cluster.ts';
import type { LabHost } from '../../test/support/lab/lab.ts';
import { vipOf } from '../../test/support/lab/services.ts';
import { onFastPath, watchTask } from '../fast-path-check.ts';
import type { Ground, Path, Side } from '../ground.ts';
import { HTTP_PROGRAMS, SERVER_PORT, startHttpServer, untilServed } from '../http.ts';
import {
  createPair,
  FAST_PATH_OFF,
  type Pair,
  pathOf,
  placeTask,
  publishingAgents,
  publishingTasks,
} from '../weft.ts';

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

/** Returns the path from a task through a VIP to nginx on another node, on the fast path. */
export const vipOfPublishing = async (ground: Ground): Promise<Path> =>
  vipPath(await ground.once(publishingTasks));

/** Fast path from a task to a VIP. */
export const weftVip: Side = {
  name: 'weft',
  programs: HTTP_PROGRAMS,
  build: (ground) => ground.once(vipOfPublishing),
};

/** Userspace path from a task to a VIP. */
export const weftVipUserspace: Side = {
  ...weftVip,
  build: async (ground) =>
    vipPath(await createPair(await ground.once(publishingAgents), 'userspace', FAST_PATH_OFF)),
};

/** Starts nginx in the receiving task, and returns the path to the VIP of its service. */
export async function vipPath(pair: Pair): Promise<Path> {
  const { cluster, network, to } = pair;
  await startHttpServer(cluster.lab, to.netns);
  const { vip } = await vipOf(cluster, `${network}-b`, network);
  const path = { ...pathOf(pair), address: vip, agents: cluster.agents };
  await untilServed(cluster.lab, path);
  return path;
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
    agents: cluster.agents,
    check: (traffic) => onFastPath(watchTask(cluster, netns), traffic),
  };
  await untilServed(lab, path);
  return path;
}
