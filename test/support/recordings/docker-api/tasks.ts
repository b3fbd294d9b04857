import { createNetwork, VNI } from './networks.ts';
import { CONTAINER } from './services.ts';
import type { ApiObject, ApiSession } from './session.ts';

/** Inspects pending, running and completed tasks. */
export async function tasks(api: ApiSession): Promise<void> {
  await pendingTasks(api);
  await publishedTask(api);
  await api.step('job: create', 'POST /services/create', {
    Name: 'job',
    TaskTemplate: { ContainerSpec: { ...CONTAINER, Command: ['true'] } },
    Mode: { ReplicatedJob: {} },
  });
  await api.until<ApiObject[]>(tasksOf('job'), ([task]) => task?.Status.State === 'complete');
  await api.step('job: list', 'GET /services?status=true&filters={"name":["job"]}');
  await api.step('task: list completed ones', `GET ${tasksOf('job')}`);
  await api.step('task: list for a missing service', `GET ${tasksOf('missing')}`);
  await api.step('task: inspect a missing one', 'GET /tasks/missing');
}

async function pendingTasks(api: ApiSession): Promise<void> {
  const TaskTemplate = { ContainerSpec: CONTAINER, Placement: { Constraints: ['node.id==none'] } };
  await api.step('service: create pending', 'POST /services/create', {
    Name: 'pending',
    TaskTemplate,
    Mode: { Replicated: { Replicas: 2 } },
    UpdateConfig: { Delay: 3_600e9 },
  });
  await api.until<ApiObject[]>(
    tasksOf('pending'),
    (all) => all.filter(({ Status }) => Status.Err).length === 2,
  );
  await api.step('task: list pending ones', `GET ${tasksOf('pending')}`);
  await api.update('service: update without Parallelism', '/services/pending', {
    TaskTemplate: { ...TaskTemplate, ForceUpdate: 1 },
  });
  // An update of one task at a time would wait an hour before the second task.
  await api.until<ApiObject[]>(
    tasksOf('pending'),
    (all) => all.filter(({ Spec }) => Spec.ForceUpdate === 1).length === 2,
  );
}

async function publishedTask(api: ApiSession): Promise<void> {
  await createNetwork(api, 'mon', {
    Attachable: true,
    Labels: { tier: 'mon' },
    Options: { [VNI]: '5001' },
    IPAM: { Config: [{ Subnet: '10.92.0.0/24' }] },
  });
  await api.step('service: create published', 'POST /services/create', {
    Name: 'published',
    TaskTemplate: { ContainerSpec: CONTAINER, Networks: [{ Target: 'mon' }] },
    EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
  });
  const path = tasksOf('published');
  const [task] = await api.until<ApiObject[]>(path, ([one]) => one?.Status.State === 'running');
  const running = await api.step('task: inspect a running one', `GET /tasks/${task?.ID}`);
  const { Endpoint } = await api.step('service: inspect published', 'GET /services/published');
  api.note('task: first network', Object(running.NetworksAttachments)[0].Network.ID);
  api.note('service: network of the first VIP', Object(Endpoint).VirtualIPs[0].NetworkID);
  await api.step('network: list one with a container', 'GET /networks?filters={"name":["mon"]}');
  const all = await api.prepare<ApiObject[]>('GET /networks');
  api.note(
    'network: list all',
    all
      .filter(({ Name }) => Name !== 'docker_gwbridge')
      .map(({ Name, Scope }) => ({ Name, Scope })),
  );
  await api.prepare('DELETE /services/published');
}

function tasksOf(service: string): string {
  return `/tasks?filters={"service":["${service}"]}`;
}
