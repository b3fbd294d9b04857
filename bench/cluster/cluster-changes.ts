import type { HttpClient } from '../../src/io/http/http-client.ts';

/** Overlay network of the services. */
export const NETWORK = 'bench';
/**
 * Host that runs the tasks of the changing service. The other workers run no task of that service.
 */
export const TASK_HOST = 'host2';
const SERVICE = 'changing';
const PORT = 8080;
/** Command of each task. A task receives flows only after it listens on its published port. */
const LISTENER = ['iperf3', '--server', '--port', `${PORT}`];

/** A change of a service, and the number of tasks that run after the change. */
export interface ServiceChange {
  readonly name: string;
  readonly tasks: number;
  readonly make: (api: HttpClient) => Promise<unknown>;
}

/** Service changes that the benchmark repeats in this order. Each change starts or stops a task. */
export const SERVICE_CHANGES: readonly ServiceChange[] = [
  { name: 'create', tasks: 1, make: (api) => create(api, spec(1, 'first')) },
  { name: 'update', tasks: 1, make: (api) => update(api, spec(1, 'second')) },
  { name: 'scale', tasks: 2, make: (api) => update(api, spec(2, 'second')) },
  { name: 'remove', tasks: 0, make: remove },
  { name: 'create-port', tasks: 1, make: (api) => create(api, published(spec(1, 'first'))) },
  { name: 'remove-port', tasks: 0, make: remove },
];

/** Creates a service that never changes, with one task on each node, on the network of the changing service. */
export async function createSteadyService(api: HttpClient): Promise<void> {
  await create(api, {
    Name: 'steady',
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: {
      ContainerSpec: { Image: 'none', Command: ['sleep', 'infinity'] },
      Networks: [{ Target: NETWORK }],
    },
    Mode: { Global: {} },
  });
}

/** Creates services without tasks. Each ten of them share a network, and one of those publishes a port. */
export async function createCrowd(api: HttpClient, services: number): Promise<void> {
  for (let first = 0; first < services; first += 10) {
    const network = `crowd-${first}`;
    await api.json('POST', '/networks/create', { body: { Name: network, Driver: 'overlay' } });
    const group = Array.from({ length: 10 }, (_, index) => ({
      Name: `crowd-${first + index}`,
      Labels: { 'weft.runtime': 'process' },
      TaskTemplate: {
        ContainerSpec: { Image: 'none', Command: LISTENER },
        Networks: [{ Target: network }],
      },
      Mode: { Replicated: { Replicas: 0 } },
    }));
    const port = PORT + 1 + first;
    await Promise.all(group.map((one, index) => create(api, index ? one : published(one, port))));
  }
}

/** Counts the running tasks in the cluster. */
export async function runningTasks(api: HttpClient): Promise<number> {
  const tasks = (await api.json('GET', '/tasks')) as readonly { Status: { State: string } }[];
  return tasks.filter(({ Status }) => Status.State === 'running').length;
}

function spec(replicas: number, release: string): object {
  return {
    Name: SERVICE,
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: {
      ContainerSpec: { Image: 'none', Command: LISTENER, Env: [`RELEASE=${release}`] },
      Networks: [{ Target: NETWORK }],
      Placement: { Constraints: [`node.hostname==${TASK_HOST}`] },
    },
    Mode: { Replicated: { Replicas: replicas } },
  };
}

function published(service: object, publishedPort = PORT): object {
  const port = { Protocol: 'tcp', PublishedPort: publishedPort, TargetPort: PORT };
  return { ...service, EndpointSpec: { Ports: [port] } };
}

async function create(api: HttpClient, body: object): Promise<void> {
  await api.json('POST', '/services/create', { body });
}

async function update(api: HttpClient, body: object): Promise<void> {
  const path = `/services/${SERVICE}`;
  const { Version } = (await api.json('GET', path)) as { Version: { Index: number } };
  await api.json('POST', `${path}/update`, { query: { version: Version.Index }, body });
}

async function remove(api: HttpClient): Promise<void> {
  await api.json('DELETE', `/services/${SERVICE}`);
}
