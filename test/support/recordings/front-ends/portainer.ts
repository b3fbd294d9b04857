// Calls of portainer/agent (docker/docker.go, docker/snapshot.go) and of portainer/portainer
// (api/docker/snapshot.go, api/docker/container.go).
import type { ApiObject, ApiSession } from '../docker-api/session.ts';
import {
  COMMAND,
  type Container,
  containerIdOf,
  enter,
  IMAGE,
  identityOf,
  MOUNTED,
  networksOf,
  pick,
  runningTasks,
  SERVICE_NAME,
  type Site,
} from './front-end.ts';

/** Deploys the agent on both hosts, and returns its containers by host name. */
export async function deployAgents(
  api: ApiSession,
  { engineSocket }: Site,
  other: Site,
): Promise<ReadonlyMap<string, string>> {
  await api.step('agent: create its network', 'POST /networks/create', {
    Name: 'agents',
    Driver: 'overlay',
  });
  const containers = new Map<string, string>();
  // The lab's engines have different paths, so one global service cannot mount both sockets.
  for (const [index, Source] of [engineSocket, other.engineSocket].entries()) {
    const Name = `agent${index + 1}`;
    await api.step(`agent: create ${Name}`, 'POST /services/create', {
      Name,
      Labels: { 'com.docker.stack.namespace': 'portainer' },
      Mode: { Global: {} },
      TaskTemplate: {
        ContainerSpec: {
          Image: IMAGE,
          Command: COMMAND,
          Mounts: [{ Type: 'bind', Source, Target: MOUNTED }],
        },
        Networks: [{ Target: 'agents' }],
        Placement: { Constraints: [`node.hostname == host${index + 1}`] },
      },
    });
    containers.set(`host${index + 1}`, containerIdOf((await runningTasks(api, Name))[0]));
  }
  return containers;
}

/** Finds the role of an agent's node and the address to advertise, and takes a snapshot. */
export async function portainerAgent(api: ApiSession, site: Site, own: string): Promise<void> {
  const step = `agent on ${site.name}`;
  await enter(api, site, own);
  const info = await api.prepare('GET /info');
  const { NodeID, ControlAvailable, LocalNodeState, NodeAddr, Nodes } = Object(info.Swarm);
  api.note(`${step}: info`, {
    ...pick(info, 'Name', 'ServerVersion', 'OSType'),
    Swarm: {
      NodeID,
      ControlAvailable,
      LocalNodeState,
      Nodes,
      hasAddress: NodeAddr === site.address,
    },
  });
  if (ControlAvailable) {
    const { ManagerStatus } = await api.prepare(`GET /nodes/${NodeID}`);
    api.note(`${step}: leader`, pick(Object(ManagerStatus), 'Leader', 'Reachability'));
  } else await api.step(`${step}: no services`, 'GET /services');
  const container = await api.prepare<Container>(`GET /containers/${own.slice(0, 12)}/json`);
  api.note(`${step}: service`, container.Config.Labels[SERVICE_NAME]);
  api.note(`${step}: networks`, networksOf(container));
  for (const [name, { NetworkID, IPAddress }] of Object.entries(
    container.NetworkSettings.Networks,
  )) {
    const network = await api.prepare(`GET /networks/${NetworkID}`);
    api.note(`${step}: network ${name}`, { ...identityOf(network), hasAddress: IPAddress !== '' });
  }
  const listed = await api.prepare<Container[]>('GET /containers/json?all=1');
  api.note(
    `${step}: containers`,
    listed.map((one) => ({
      Name: one.Labels[SERVICE_NAME],
      State: one.State,
      networks: networksOf(one),
    })),
  );
  const networks = await api.prepare<ApiObject[]>('GET /networks');
  api.note(
    `${step}: list networks`,
    Object.fromEntries(
      networks
        .filter(({ Name }) => Name !== 'docker_gwbridge')
        .map((one) => [one.Name, identityOf(one)]),
    ),
  );
  const images = await api.prepare<ApiObject[]>('GET /images/json');
  api.note(
    `${step}: images`,
    images.flatMap(({ RepoTags }) => RepoTags),
  );
  api.note(`${step}: volumes`, (await api.prepare('GET /volumes')).Volumes);
  api.note(
    `${step}: version`,
    pick(await api.prepare('GET /version'), 'Version', 'ApiVersion', 'Os'),
  );
}

/** Takes the snapshot of a Swarm. */
export async function portainerSnapshot(api: ApiSession): Promise<void> {
  const services = await api.prepare<ApiObject[]>('GET /services');
  api.note(
    'portainer: stacks',
    services.map(({ Spec }) => pick(Spec, 'Name', 'Labels', 'Mode')),
  );
  const nodes = await api.prepare<ApiObject[]>('GET /nodes');
  api.note(
    'portainer: nodes',
    nodes.map(({ Description, Spec, Status }) => {
      const { Hostname, Resources, Engine } = Object(Description);
      const hasResources = Resources.NanoCPUs > 0 && Resources.MemoryBytes > 0;
      return {
        Name: Hostname,
        Role: Spec.Role,
        State: Status.State,
        hasResources,
        version: Engine.EngineVersion,
      };
    }),
  );
}

/** Recreates a container from its inspection, which names the networks by their IDs. */
export async function recreate(api: ApiSession, site: Site): Promise<void> {
  const step = `portainer on ${site.name}`;
  const { Id } = await api.prepare('POST /containers/create?name=app', {
    Image: IMAGE,
    Cmd: COMMAND,
    HostConfig: { NetworkMode: 'dokploy-network' },
  });
  await api.step(`${step}: start`, `POST /containers/${Id}/start`);
  await api.step(`${step}: join`, 'POST /networks/captain-overlay-network/connect', {
    Container: Id,
  });
  const old = await api.prepare<Container>(`GET /containers/${Id}/json?size=1`);
  api.note(`${step}: networks`, networksOf(old));
  await api.step(`${step}: stop`, `POST /containers/${Id}/stop`);
  await api.step(`${step}: rename`, `POST /containers/${Id}/rename?name=app-old`);
  const { 'dokploy-network': first, 'captain-overlay-network': second } =
    old.NetworkSettings.Networks;
  for (const [name, { NetworkID }] of Object.entries(old.NetworkSettings.Networks)) {
    await api.step(`${step}: disconnect ${name}`, `POST /networks/${NetworkID}/disconnect`, {
      Container: Id,
      Force: true,
    });
  }
  await api.prepare('POST /containers/create?name=app', {
    ...old.Config,
    HostConfig: old.HostConfig,
    NetworkingConfig: { EndpointsConfig: { 'dokploy-network': { ...first, MacAddress: '' } } },
  });
  await api.step(`${step}: connect`, `POST /networks/${second?.NetworkID}/connect`, {
    Container: 'app',
    EndpointConfig: second,
  });
  await api.step(`${step}: start again`, 'POST /containers/app/start');
  await api.step(`${step}: remove the old one`, `DELETE /containers/${Id}`);
  const created = await api.prepare<Container>('GET /containers/app/json');
  api.note(`${step}: new networks`, {
    mode: created.HostConfig.NetworkMode,
    ...networksOf(created),
  });
  const members = await api.prepare<Container[]>(
    `GET /containers/json?filters={"network":["${second?.NetworkID}"],"name":["app"]}`,
  );
  api.note(
    `${step}: members of a network`,
    members.flatMap(({ Names }) => Names),
  );
  await api.step(`${step}: join a closed network`, 'POST /networks/agents/connect', {
    Container: 'app',
  });
  await api.step(`${step}: join a missing network`, 'POST /networks/missing/connect', {
    Container: 'app',
  });
  await api.step(`${step}: remove`, 'DELETE /containers/app?force=1');
}
