// Calls of Dokploy/dokploy (packages/server/src: setup/setup.ts, setup/traefik-setup.ts,
// utils/builders/index.ts), and of its installer.
import type { ApiObject, ApiSession } from '../docker-api/session.ts';
import {
  COMMAND,
  type Container,
  enter,
  IMAGE,
  identityOf,
  MOUNTED,
  networksOf,
  runningTasks,
  type Site,
} from './front-end.ts';

const NETWORK = 'dokploy-network';

export async function dokploy(api: ApiSession, site: Site): Promise<void> {
  await api.step('dokploy: no network', `GET /networks/${NETWORK}`);
  await api.step('dokploy: create the network', 'POST /networks/create', {
    Attachable: true,
    Name: NETWORK,
    Driver: 'overlay',
  });
  await api.step('dokploy: no proxy', 'DELETE /containers/dokploy-traefik?force=true');
  await api.prepare('POST /containers/create?name=dokploy-traefik', {
    Image: IMAGE,
    Cmd: COMMAND,
    NetworkingConfig: { EndpointsConfig: { [NETWORK]: {} } },
    ExposedPorts: { '80/tcp': {} },
    HostConfig: {
      RestartPolicy: { Name: 'always' },
      Binds: [`${site.engineSocket}:${MOUNTED}:ro`],
      // Dokploy also binds ports, for which the lab's current engine lacks docker-proxy.
    },
  });
  await api.step('dokploy: start the proxy', 'POST /containers/dokploy-traefik/start');
  const proxy = await api.prepare<Container>('GET /containers/dokploy-traefik/json');
  api.note("dokploy: the proxy's networks", networksOf(proxy));

  const settings = {
    Name: 'shop',
    Labels: { caddy: 'shop.example.com' },
    TaskTemplate: {
      ContainerSpec: {
        Image: IMAGE,
        Env: ['A=1'],
        Mounts: [],
        Command: ['/bin/sh'],
        Args: ['-c', 'exec serve'],
      },
      Networks: [{ Target: NETWORK }],
      Placement: { Constraints: ['node.role==manager'] },
      Resources: { Limits: {}, Reservations: {} },
    },
    Mode: { Replicated: { Replicas: 1 } },
    EndpointSpec: { Ports: [] },
    UpdateConfig: { Parallelism: 1, Order: 'start-first' },
  };
  await api.step('dokploy: no application', 'GET /services/shop');
  await api.step('dokploy: deploy', 'POST /services/create', settings);
  await runningTasks(api, 'shop');
  const { Spec } = await api.prepare('GET /services/shop');
  const ForceUpdate = Object(Spec.TaskTemplate).ForceUpdate + 1;
  const TaskTemplate = { ...settings.TaskTemplate, ForceUpdate };
  await api.update('dokploy: deploy again', '/services/shop', { ...settings, TaskTemplate });
  await runningTasks(api, 'shop', 1, (spec) => spec.ForceUpdate === ForceUpdate);
  await api.until<Container[]>(
    '/containers/json?filters={"name":["shop"]}',
    (all) => all.length === 1,
  );
  api.note('dokploy: the application', (await api.prepare('GET /services/shop')).Spec);

  // The proxy is no task, and reads the cluster through its own mount.
  const { socket } = api;
  await enter(api, site, 'dokploy-traefik');
  const services = await api.prepare<ApiObject[]>('GET /services');
  api.note(
    'dokploy: the proxy lists services',
    services.map(({ Spec }) => ({ Name: Spec.Name })),
  );
  const networks = await api.prepare<ApiObject[]>('GET /networks?filters={"scope":["swarm"]}');
  api.note('dokploy: the proxy lists networks', networks.map(identityOf));
  api.socket = socket;
}
