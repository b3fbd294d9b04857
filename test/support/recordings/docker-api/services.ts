import { BUSYBOX_IMAGE } from '../../docker/docker-images.ts';
import { type ApiSession, int64 } from './session.ts';

export const CONTAINER: object = { Image: BUSYBOX_IMAGE, Command: ['serve'] };
const INT64_MAX = int64('9223372036854775807');

/** Returns the spec of a service without tasks, with additional fields at each of three levels. */
function idle(container: object = {}, task: object = {}, service: object = {}): object {
  return {
    TaskTemplate: { ContainerSpec: { ...CONTAINER, ...container }, ...task },
    Mode: { Replicated: { Replicas: 0 } },
    ...service,
  };
}

/** Returns service specs by name. Each spec covers one group of fields. */
function specsOf(SecretID: string, ConfigID: string): Readonly<Record<string, object>> {
  const File = { Name: 'file', UID: '0', GID: '0', Mode: 0o440 };
  return {
    minimal: idle(),
    unknown: idle({ Foo: 1 }, { Bar: 'x' }, { Baz: [1] }),
    zeros: idle(
      { Labels: {}, Args: [], Env: null, User: '', TTY: false, Mounts: [], StopGracePeriod: 0 },
      { Resources: {}, RestartPolicy: {}, Placement: {}, Networks: [], ForceUpdate: 0 },
      { Labels: null, UpdateConfig: {}, EndpointSpec: {} },
    ),
    container: idle({
      Args: ['80'],
      Labels: { empty: '' },
      Hostname: '{{.Service.Name}}-{{.Task.Slot}}',
      Env: ['A=1', 'B'],
      Dir: '/tmp',
      User: '5:6',
      Groups: ['7'],
      Init: true,
      TTY: true,
      ReadOnly: true,
      StopSignal: 'SIGINT',
      Hosts: ['192.0.2.9 old'],
      DNSConfig: { Nameservers: ['192.0.2.53'], Search: ['example'], Options: ['ndots:2'] },
      Sysctls: { 'net.core.somaxconn': '1024' },
      CapabilityAdd: ['CAP_NET_ADMIN'],
      CapabilityDrop: ['ALL'],
    }),
    health: idle({ Healthcheck: { Test: ['CMD-SHELL', 'true'], Interval: 1e9, Retries: 0 } }),
    large: idle(
      { Ulimits: [{ Name: 'memlock', Soft: -1, Hard: INT64_MAX }] },
      {
        ForceUpdate: int64('17979647941376315'),
        Resources: { Limits: { MemoryBytes: INT64_MAX } },
      },
    ),
    mounts: idle({
      Mounts: [
        { Source: '/tmp', Target: '/a' },
        { Type: 'bind', Source: '/tmp', Target: '/b', BindOptions: { Propagation: 'rslave' } },
        { Type: 'volume', Source: 'v', Target: '/c', ReadOnly: true, VolumeOptions: {} },
        { Type: 'tmpfs', Target: '/d', TmpfsOptions: { SizeBytes: 4096 } },
      ],
    }),
    files: idle({
      Secrets: [{ SecretID, SecretName: 'kept', File }],
      Configs: [{ ConfigID, ConfigName: 'kept', File }],
    }),
    policies: idle(
      {},
      {
        Resources: { Limits: { NanoCPUs: 5e8, Pids: 9 }, Reservations: { MemoryBytes: 2 ** 23 } },
        RestartPolicy: { Condition: 'on-failure', Delay: 0, MaxAttempts: 3 },
        Placement: {
          Constraints: ['node.role==manager'],
          Preferences: [{ Spread: { SpreadDescriptor: 'com.example.zone' } }],
          Platforms: [{ Architecture: 'x86_64', OS: 'linux' }],
          MaxReplicas: 2,
        },
        LogDriver: { Name: 'none' },
      },
      {
        Labels: { tier: 'db' },
        UpdateConfig: { Delay: 5e9, MaxFailureRatio: 0.3 },
        RollbackConfig: { Parallelism: 2, FailureAction: 'continue', Order: 'start-first' },
      },
    ),
    ports: idle(
      {},
      {},
      {
        EndpointSpec: {
          Ports: [
            { Protocol: 'tcp', TargetPort: 60001 },
            { Protocol: 'udp', TargetPort: 53, PublishedPort: 8053, Name: 'dns' },
            { TargetPort: 81, PublishedPort: 8081, PublishMode: 'host' },
          ],
        },
      },
    ),
    dnsrr: idle(
      {},
      { Networks: [{ Target: 'plain', Aliases: ['db'] }] },
      { EndpointSpec: { Mode: 'dnsrr' } },
    ),
  };
}

/** Creates, inspects and lists services, and sends specs that the manager must refuse. */
export async function services(api: ApiSession): Promise<void> {
  const secret = await api.prepare('GET /secrets/kept');
  const config = await api.prepare('GET /configs/kept');
  for (const [Name, spec] of Object.entries(specsOf(secret.ID, config.ID))) {
    await api.step(`service: create ${Name}`, 'POST /services/create', { Name, ...spec });
    if (Name === 'ports') await api.until('/services/ports', (one) => Object(one.Endpoint).Ports);
    await api.step(`service: inspect ${Name}`, `GET /services/${Name}`);
  }
  await api.step('service: insert defaults', 'GET /services/minimal?insertDefaults=true');
  await api.step('service: list', 'GET /services?status=true&filters={"name":["mi","he"]}');
  await api.step('service: list global ones', 'GET /services?filters={"mode":["global"]}');
  await api.step('service: unknown filter', 'GET /services?filters={"color":["red"]}');
  const taken = { Protocol: 'udp', TargetPort: 1, PublishedPort: 8053 };
  const refused = {
    'a taken name': { ...idle(), Name: 'minimal' },
    'a bad name': { ...idle(), Name: 'a b' },
    'no image': idle({ Image: '' }),
    'a missing network': idle({}, { Networks: [{ Target: 'missing' }] }),
    'a taken port': idle({}, {}, { EndpointSpec: { Ports: [taken] } }),
    'two modes': idle({}, {}, { Mode: { Global: {}, Replicated: {} } }),
    'a bad constraint': idle({}, { Placement: { Constraints: ['a'] } }),
  };
  for (const [flaw, spec] of Object.entries(refused)) {
    await api.step(`service: refuse ${flaw}`, 'POST /services/create', { Name: 'bad', ...spec });
  }
  await api.step('secret: remove one in use', 'DELETE /secrets/kept');
  await api.step('network: remove one in use', 'DELETE /networks/plain');
  await api.step('ingress: remove while in use', 'DELETE /networks/ingress');
}

/** Updates, rolls back and removes services. */
export async function serviceUpdates(api: ApiSession): Promise<void> {
  const path = '/services/health';
  const changes = idle(
    { Healthcheck: { Test: ['NONE'] } },
    { ForceUpdate: int64('18446744073709551615') },
  );
  await api.update('service: update with an unknown field', path, { ...changes, version: 800 });
  const { Spec } = await api.step('service: inspect the update', `GET ${path}`);
  await api.step('service: stale update', `POST ${path}/update?version=1`, Spec);
  await api.update('service: rename', path, { Name: 'other' });
  await api.update('service: change the mode', path, { Mode: { Global: {} } });
  await api.update('service: roll back nothing', '/services/minimal', {}, '&rollback=previous');
  await api.update('service: roll back', path, {}, '&rollback=previous');
  const rolledBack = await api.prepare(`GET ${path}`);
  api.note('service: specs after the rollback', {
    Spec: rolledBack.Spec,
    PreviousSpec: rolledBack.PreviousSpec,
  });
  await api.step('service: remove', `DELETE ${path}`);
  await api.step('service: remove twice', `DELETE ${path}`);
}
