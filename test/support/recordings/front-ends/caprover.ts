// Calls of caprover/caprover (src/docker/DockerApi.ts, src/utils/CaptainInstaller.ts).
import type { ApiObject, ApiSession } from '../docker-api/session.ts';
import {
  COMMAND,
  type Container,
  containerIdOf,
  IMAGE,
  networksOf,
  pick,
  runningTasks,
} from './front-end.ts';

const NETWORK = 'captain-overlay-network';
const NGINX = 'captain-nginx';
const LOG_OPTIONS = { 'max-size': '512m' };

export async function caprover(api: ApiSession): Promise<void> {
  const nodes = await api.prepare<ApiObject[]>('GET /nodes');
  const leader = nodes.find(({ ManagerStatus }) => Object(ManagerStatus).Leader)?.ID;
  api.note('caprover: leader', leader);
  api.note('caprover: join tokens', (await api.prepare('GET /swarm')).JoinTokens);
  await api.step('caprover: no network', `GET /networks/${NETWORK}`);
  const { Id: networkId } = await api.step(
    'caprover: create the network',
    'POST /networks/create',
    {
      Name: NETWORK,
      CheckDuplicate: true,
      Driver: 'overlay',
      Attachable: true,
    },
  );
  const TaskTemplate = {
    ContainerSpec: { Image: IMAGE, Command: COMMAND, Env: [] },
    Resources: { Reservation: { MemoryBytes: 30 * 2 ** 20 } },
    Placement: { Constraints: [`node.id == ${leader}`] },
    LogDriver: { Name: 'json-file', Options: LOG_OPTIONS },
  };
  const Ports = ['tcp', 'udp'].map((Protocol) => ({ Protocol, TargetPort: 80, PublishedPort: 81 }));
  const { ID } = await api.step('caprover: create a service', 'POST /services/create', {
    name: NGINX,
    TaskTemplate,
    EndpointSpec: { Ports },
  });
  api.name(ID, NGINX);
  await runningTasks(api, NGINX);
  const secret = await api.step('caprover: create the salt', 'POST /secrets/create', {
    Name: 'captain-salt',
    Labels: {},
    Data: btoa('salt'),
  });
  await api.step('caprover: list secrets', 'GET /secrets?name=captain-salt');
  const File = { Name: 'captain-salt', UID: '0', GID: '0', Mode: 292 };
  const Secrets = [{ File, SecretID: secret.ID, SecretName: 'captain-salt' }];
  await api.update('caprover: add the network and the salt', `/services/${NGINX}`, {
    TaskTemplate: {
      ...TaskTemplate,
      ContainerSpec: { ...TaskTemplate.ContainerSpec, Secrets },
      Networks: [{ Target: networkId }],
    },
  });
  const [task] = await runningTasks(api, NGINX, 1, (spec) => spec.Networks);
  api.note('caprover: the service', (await api.prepare(`GET /services/${NGINX}`)).Spec);
  api.note('caprover: its node', task?.NodeID);

  const exec = await api.prepare(`POST /containers/${containerIdOf(task)}/exec`, {
    Tty: true,
    Cmd: ['grep', '-q', 'salt', '/run/secrets/captain-salt'],
  });
  await api.step('caprover: execute', `POST /exec/${exec.Id}/start`, { Detach: true, Tty: true });
  const ended = await api.until(`/exec/${exec.Id}/json`, ({ ExitCode }) => ExitCode !== null);
  api.note('caprover: exit code', pick(ended, 'ExitCode'));
  await api.step('caprover: signal', `POST /containers/${containerIdOf(task)}/kill?signal=HUP`);
  await stickyContainer(api);
}

async function stickyContainer(api: ApiSession): Promise<void> {
  const path = '/containers/captain-netdata';
  await api.prepare('POST /containers/create?name=captain-netdata', {
    Image: IMAGE,
    Cmd: COMMAND,
    HostConfig: {
      Binds: [],
      NetworkMode: NETWORK,
      LogConfig: { Type: 'json-file', Config: LOG_OPTIONS },
      RestartPolicy: { Name: 'always' },
    },
  });
  await api.step('caprover: start a container', `POST ${path}/start`);
  api.note(
    "caprover: the container's networks",
    networksOf(await api.prepare<Container>(`GET ${path}/json`)),
  );
  await api.step('caprover: stop it', `POST ${path}/stop?t=2`);
  await api.step('caprover: remove it', `DELETE ${path}?force=true`);
  await api.step('caprover: disconnect it', `POST /networks/${NETWORK}/disconnect`, {
    Force: true,
    Container: 'captain-netdata',
  });
}
