// The API omits and fills in fields as the Docker Engine does, and the first release did not. The
// functions of this file remove exactly these differences, so that all other fields must be equal.
import type { Answer } from '../support/manager/manager-lab.ts';

type Body = Answer['body'];

/** Fields of a task's network that the first release did not list. */
const ADDED_NETWORK_FIELDS = [
  'DriverConfiguration',
  'IPv6Enabled',
  'Attachable',
  'IPAMOptions',
  'Scope',
];

/** Removes from the recorded objects, by API path, the values that the current API omits. */
export function dropOmittedValues({ swarm, nodes, networks, services, tasks }: Body): void {
  const ingress = networks.find(({ Ingress }: Body) => Ingress);
  // The API hides the generated IPv6 pool and the IPv6 side of the ingress network.
  swarm.DefaultAddrPool.pop();
  ingress.EnableIPv6 = false;
  ingress.IPAM.Config.pop();
  for (const { Description } of nodes) dropIfZero(Description.Engine, 'Labels');
  for (const { Spec, PreviousSpec, Endpoint, JobStatus } of services) {
    for (const spec of [Spec, PreviousSpec]) {
      dropIfZero(spec?.EndpointSpec, 'Ports');
      dropIfZero(spec?.UpdateConfig, 'Delay');
      dropIfZero(spec?.RollbackConfig, 'Delay');
    }
    dropIfZero(Endpoint, 'Ports');
    dropIfZero(Endpoint.Spec, 'Ports');
    dropIfZero(JobStatus?.JobIteration, 'Index');
    if (Endpoint.VirtualIPs === undefined) continue;
    Endpoint.VirtualIPs = Endpoint.VirtualIPs.filter(
      ({ NetworkID, Addr }: Body) => NetworkID !== ingress.Id || !Addr.includes(':'),
    );
  }
  for (const { JobIteration, NetworksAttachments } of tasks) {
    dropIfZero(JobIteration, 'Index');
    for (const { Network, Addresses } of NetworksAttachments) {
      dropIfZero(Network.Spec, 'Ingress');
      if (Network.ID !== ingress.Id) continue;
      Addresses.pop();
      Network.IPAMOptions.Configs.pop();
    }
  }
}

/** Removes from the current objects, by API path, the values that the first release omitted. */
export function dropAddedValues({ services, tasks }: Body): void {
  for (const { Spec, PreviousSpec } of services) {
    for (const { TaskTemplate } of PreviousSpec === undefined ? [Spec] : [Spec, PreviousSpec]) {
      delete TaskTemplate.Runtime;
      delete TaskTemplate.ContainerSpec.Isolation;
    }
  }
  for (const task of tasks) {
    delete task.Volumes;
    delete task.Spec.ContainerSpec.Isolation;
    // A task lists the ingress network without an address if the routing mesh reaches the task.
    task.NetworksAttachments = task.NetworksAttachments.filter(
      ({ Addresses }: Body) => Addresses.length > 0,
    );
    for (const { Network } of task.NetworksAttachments) {
      for (const name of ADDED_NETWORK_FIELDS) delete Network.Spec[name];
    }
  }
}

/**
 * Removes the fields of floating addresses that no manager stores: the holder, which the nodes
 * elect, and the restrictions, which repeat the services' labels and which no release has listed.
 * Also removes the networks of the host's engine.
 */
export function dropUnstored(objects: Body): void {
  objects.networks = objects.networks.filter(({ Scope }: Body) => Scope !== 'local');
  for (const address of objects['weft/addresses']) {
    delete address.Node;
    delete address.Message;
    delete address.Restrictions;
  }
}

/** Adds the restart that a manager's agent has announced at its stop, after the recording. */
export function addRestart(recorded: Body, current: Body, nodeId: string): void {
  const own = ({ nodes }: Body) => nodes.find(({ ID }: Body) => ID === nodeId);
  const { Version, UpdatedAt, Status } = own(current);
  if (Status.Absence === undefined) return;
  Object.assign(own(recorded), { Version, UpdatedAt });
  Object.assign(own(recorded).Status, { Absence: 'restarting', Message: 'agent is restarting' });
}

function dropIfZero(object: Body, name: string): void {
  if (['0', 'false', '[]', '{}'].includes(JSON.stringify(object?.[name]))) delete object[name];
}
