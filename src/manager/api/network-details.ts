import type { DockerObject } from '../http/docker-json.ts';
import { poolUsage } from '../objects/addresses.ts';
import type { StateView } from '../state/cluster-state.ts';
import { taskName } from '../state/lookup.ts';
import type { NetworkAddress, NetworkRecord, ServiceRecord, TaskRecord } from '../state/records.ts';

/** What has addresses on a network: a task, or a container that weft did not start. */
export interface NetworkMember {
  readonly id: string;
  readonly name: string;
  readonly nodeId: string;
  readonly addresses: NetworkAddress;
}

/** All that has addresses on `network`, of all nodes. */
export function* endsOn(view: StateView, network: NetworkRecord): Iterable<NetworkMember> {
  for (const task of view.all('tasks')) {
    const addresses = task.attachments.find(({ networkId }) => networkId === network.id);
    const { id, nodeId, holdsAddresses } = task;
    if (!holdsAddresses || nodeId === undefined || addresses === undefined) continue;
    yield { id, name: taskName(task), nodeId, addresses };
  }
  for (const lease of view.all('leases')) {
    const { id, nodeId, networkId, container } = lease;
    if (networkId !== network.id || container === undefined) continue;
    yield { id, name: container, nodeId, addresses: lease };
  }
}

/** Docker's `Services` of a network that is inspected verbosely: by name, with their tasks. */
export function networkServices(view: StateView, network: NetworkRecord): DockerObject {
  const services: Record<string, DockerObject> = {};
  for (const service of view.all('services')) {
    const isOn = service.networkIds.includes(network.id);
    const vip = service.vips.find(({ networkId }) => networkId === network.id);
    if (!isOn && vip === undefined) continue;
    services[service.spec.Name ?? service.id] = {
      VIP: vip?.address ?? '',
      Ports: service.ports.map(
        ({ PublishedPort, TargetPort, Protocol }) =>
          `Target: ${TargetPort}, Publish: ${PublishedPort}, Protocol: ${Protocol}`,
      ),
      LocalLBIndex: 0,
      Tasks: [...tasksOn(view, network, service)],
    };
  }
  return services;
}

function* tasksOn(
  view: StateView,
  network: NetworkRecord,
  service: ServiceRecord,
): Iterable<DockerObject> {
  for (const task of view.tasksOfService(service.id)) {
    const address = addressOn(network, task);
    const host = view.find('nodes', task.nodeId ?? '')?.advertiseAddress;
    if (address === undefined || host === undefined) continue;
    yield {
      Name: taskName(task),
      EndpointID: task.id,
      EndpointIP: address,
      Info: { 'Host IP': host },
    };
  }
}

function addressOn(network: NetworkRecord, task: TaskRecord): string | undefined {
  if (!task.holdsAddresses) return undefined;
  return task.attachments.find(({ networkId }) => networkId === network.id)?.address;
}

/** Docker's `NetworkStatus`: how many addresses there are left. */
export function networkStatus(view: StateView, network: NetworkRecord): DockerObject {
  const usage = poolUsage(view, network.id);
  if (usage === undefined) return { IPAM: { Subnets: {} } };
  const IPsInUse = usage.used;
  const status = { IPsInUse, DynamicIPsAvailable: Math.max(0, usage.capacity - usage.used) };
  // An endpoint has the same number in both.
  const subnets = [network.subnet, ...(network.subnet6 === undefined ? [] : [network.subnet6])];
  return { IPAM: { Subnets: Object.fromEntries(subnets.map((subnet) => [subnet, status])) } };
}
