import { boundMountsOf } from '../../../manager/objects/task-volumes.ts';
import { usesHostNetwork } from '../../../manager/spec/predefined-networks.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ClusterRecord, ServiceRecord } from '../../../manager/state/records.ts';
import { isIngressPort } from '../../../protocol/docker/service-spec.ts';
import { REBALANCE_LABEL } from '../../../protocol/options/cluster-labels.ts';
import { readPolicies } from '../../../protocol/options/service-policies.ts';

/**
 * Checks whether rebalancing may move a service's tasks. The cluster's setting does not cover a
 * service that may depend on its nodes. Tasks with a local volume never move.
 */
export function isRebalanced(service: ServiceRecord, cluster: ClusterRecord | undefined): boolean {
  const { spec, labelled } = service;
  if (spec.Mode?.Replicated === undefined || labelled !== undefined) return false;
  const isOn =
    readPolicies(spec.Labels).rebalance ??
    (cluster?.labels?.[REBALANCE_LABEL] === 'on' && !mayDependOnNode(service));
  return isOn && boundMountsOf(service).length === 0;
}

function mayDependOnNode({ spec: { TaskTemplate }, ports }: ServiceRecord): boolean {
  const { Mounts = [] } = TaskTemplate.ContainerSpec;
  return (
    Mounts.some(({ Type }) => Type !== 'tmpfs' && Type !== 'image') ||
    !ports.every(isIngressPort) ||
    usesHostNetwork(TaskTemplate) ||
    TaskTemplate.RestartPolicy?.Condition === 'none'
  );
}

export function rebalancingWarnings(_: StateView, service: ServiceRecord): string[] {
  const { Name, Labels } = service.spec;
  const [volume] = boundMountsOf(service);
  if (readPolicies(Labels).rebalance !== true || volume === undefined) return [];
  return [
    `rebalancing moves no task of service ${Name}: the data of volume ${volume.Source} would stay behind`,
  ];
}
