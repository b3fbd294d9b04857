import { type DockerObject, timestamp } from '../http/docker-json.ts';
import type { PortAssignment } from '../protocol/session-protocol.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { taskName } from '../state/lookup.ts';
import type { TaskRecord } from '../state/records.ts';
import { driverOptions, objectHeader, withPrefixes } from './docker-objects.ts';

/** Docker's `Task`. */
export function taskObject(state: ClusterState, task: TaskRecord): DockerObject {
  const { genericResources: resources, jobIteration } = task;
  return {
    ...objectHeader(state, 'tasks', task),
    Name: taskName(task),
    Labels: task.serviceLabels,
    Spec: task.spec,
    ServiceID: task.serviceId,
    ...(task.slot === 0 ? {} : { Slot: task.slot }),
    ...(task.nodeId === undefined ? {} : { NodeID: task.nodeId }),
    Status: taskStatus(task),
    DesiredState: task.desiredState,
    NetworksAttachments: task.attachments.map((attachment) => ({
      Network: attachedNetwork(state, attachment.networkId),
      Addresses: withPrefixes(state.find('networks', attachment.networkId), attachment),
    })),
    // The documented name, and the one that engines send and clients read.
    ...(resources === undefined
      ? {}
      : { AssignedGenericResources: resources, GenericResources: resources }),
    ...(jobIteration === undefined ? {} : { JobIteration: { Index: jobIteration } }),
  };
}

function taskStatus(task: TaskRecord): DockerObject {
  const { state, message, err, timestampMs, pid, exitCode, containerId, ports = [] } = task.status;
  return {
    Timestamp: timestamp(timestampMs),
    State: state,
    Message: message,
    ...(err === undefined ? {} : { Err: err }),
    ContainerStatus: {
      ContainerID: containerId ?? task.id,
      PID: pid ?? 0,
      ExitCode: exitCode ?? 0,
    },
    PortStatus: ports.length === 0 ? {} : { Ports: ports.map(hostPortConfig) },
  };
}

function hostPortConfig({ protocol, targetPort, publishedPort }: PortAssignment): DockerObject {
  return {
    Protocol: protocol,
    TargetPort: targetPort,
    PublishedPort: publishedPort,
    PublishMode: 'host',
  };
}

function attachedNetwork(state: ClusterState, networkId: string): DockerObject {
  const network = state.find('networks', networkId);
  if (network === undefined) return { ID: networkId };
  const { subnet, gateway, subnet6, gateway6 } = network;
  const Configs = [{ Subnet: subnet, Gateway: gateway }];
  if (subnet6 !== undefined && gateway6 !== undefined) {
    Configs.push({ Subnet: subnet6, Gateway: gateway6 });
  }
  return {
    ...objectHeader(state, 'networks', network),
    Spec: { Name: network.name, Labels: network.spec.Labels ?? {}, Ingress: network.ingress },
    DriverState: { Name: 'overlay', Options: driverOptions(network) },
    IPAMOptions: { Driver: { Name: 'default' }, Configs },
  };
}
