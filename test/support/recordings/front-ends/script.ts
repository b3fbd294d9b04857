// Calls of the front ends of Swarm, in the order and with the bodies of their sources. The front
// ends themselves do not run. A step keeps the whole response, or the fields that they read.
import type { DockerEngine } from '../../docker/docker-engine.ts';
import { type Answer, type ApiObject, ApiSession } from '../docker-api/session.ts';
import { caddy } from './caddy.ts';
import { caprover } from './caprover.ts';
import { dokploy } from './dokploy.ts';
import { enter, MOUNTED, type Site } from './front-end.ts';
import { deployAgents, portainerAgent, portainerSnapshot, recreate } from './portainer.ts';

/** Folder of the recordings. */
export const FRONT_ENDS: URL = new URL('.', import.meta.url);

/** Describes the host of `engine`, whose administrator uses `socket`. */
export function siteOf(engine: DockerEngine, socket: string): Site {
  const { name, address } = engine.host;
  const mountedBy = (pid: number) =>
    `/proc/${engine.namespacesPid}/root/proc/${pid}/root${MOUNTED}`;
  return { name, address, socket, engineSocket: engine.socket, mountedBy };
}

/** Forms a cluster of two hosts, and returns the masked responses to all calls. */
export async function runFrontEnds(
  manager: Site,
  worker: Site,
  apiVersion: string,
): Promise<readonly Answer[]> {
  const api = new ApiSession(manager.engineSocket, apiVersion);
  const { Version } = await api.prepare<{ readonly Version: string }>('GET /version');
  api.name(Version, 'engine version');
  api.socket = manager.socket;
  await formCluster(api, manager, worker);
  const agents = await deployAgents(api, manager, worker);
  const agentOn = ({ name }: Site): string => agents.get(name) ?? '';
  // From here on, each request passes through the socket that a container mounts.
  for (const site of [worker, manager]) await portainerAgent(api, site, agentOn(site));
  await portainerSnapshot(api);
  await dokploy(api, manager);
  await caprover(api);
  await caddy(api, 'dokploy-traefik');
  for (const site of [manager, worker]) {
    await enter(api, site, agentOn(site));
    await recreate(api, site);
  }
  return api.answers;
}

async function formCluster(api: ApiSession, manager: Site, worker: Site): Promise<void> {
  const at = ({ address }: Site) => ({
    ListenAddr: '0.0.0.0:2377',
    AdvertiseAddr: `${address}:2377`,
  });
  await api.prepare('POST /swarm/init', { ...at(manager), ForceNewCluster: false });
  const JoinToken = Object((await api.prepare('GET /swarm')).JoinTokens).Worker;
  api.socket = worker.socket;
  await api.prepare('POST /swarm/join', {
    ...at(worker),
    RemoteAddrs: [at(manager).AdvertiseAddr],
    JoinToken,
  });
  api.socket = manager.socket;
  const isReady = ({ Status }: ApiObject) => Status.State === 'ready';
  const nodes = await api.until<ApiObject[]>('/nodes', (all) => all.filter(isReady).length === 2);
  for (const { ID, Description } of nodes) api.name(ID, Object(Description).Hostname);
}
