// Validation of the labels that hold a service's policies.

import {
  isContainerWeight,
  POLICY_FIELDS,
  type PolicyField,
  policyLabel,
  policyProblem,
  readPolicies,
} from '../../core/options/service-policies.ts';
import { isJob, type ServiceSpec } from '../../core/service-spec.ts';
import { invalid, type ManagerError } from '../../protocol/http/manager-error.ts';
import { usesHostNetwork } from '../spec/predefined-networks.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';
import { requireFeature, requireManagerFeature } from './node-features.ts';

/** Policies that act on the connections to a service's VIP. */
const VIP_POLICIES: readonly PolicyField[] = [
  'balance',
  'prefer',
  'weights',
  'slowStartMs',
  'holdMs',
  'replicas',
  'canaryShare',
];
/** Policies that start and stop tasks. */
const TASK_POLICIES: readonly PolicyField[] = ['replicas', 'canaryShare', 'rebalance'];

/**
 * Validates the policies of a new or changed service. An invalid label that an older version stored
 * may stay, and has no effect.
 *
 * @param before - Service before the change.
 * @throws {ManagerError} INVALID if a policy does not fit, PRECONDITION if a node is too old
 */
export function checkPolicies(
  view: StateView,
  { spec, labelled }: Pick<ServiceRecord, 'spec' | 'labelled'>,
  before?: ServiceSpec,
): void {
  const changed = POLICY_FIELDS.filter((field) => {
    const text = spec.Labels?.[policyLabel(field)];
    if (text === undefined || text === before?.Labels?.[policyLabel(field)]) return false;
    if (isContainerWeight(policyLabel(field), text)) return false;
    const problem = policyProblem(field, text);
    if (problem === undefined) return true;
    throw invalidPolicy(field, `${JSON.stringify(text)}, ${problem}`);
  });
  const policies = readPolicies(spec.Labels);
  for (const field of POLICY_FIELDS) {
    if (policies[field] === undefined || policies[field] === false) continue;
    const reason = misfitOf(field, spec, labelled !== undefined);
    if (reason !== undefined) throw invalidPolicy(field, reason);
  }
  if (policies.replicas !== undefined && policies.targetConnections === undefined) {
    throw invalidPolicy(
      'replicas',
      `the range has no target, expected --target-connections or the label ${policyLabel('targetConnections')}`,
    );
  }
  if (policies.replicas?.min === 0 && policies.holdMs === 0) {
    throw invalidPolicy('holdMs', 'the service scales to zero, expected time for a task to start');
  }
  for (const field of changed) {
    if (policies[field] === undefined) continue;
    const action = `use the label ${policyLabel(field)}`;
    // An older worker already behaves as if every switch were off.
    if (policies[field] === false) requireManagerFeature(view, 'balancing', action);
    else requireFeature(view.all('nodes'), 'balancing', action);
  }
}

/** Returns the reason why a policy could have no effect on a service, if there is one. */
function misfitOf(
  field: PolicyField,
  spec: ServiceSpec,
  isDiscovered: boolean,
): string | undefined {
  if (VIP_POLICIES.includes(field)) {
    if (spec.EndpointSpec?.Mode === 'dnsrr') {
      return 'the endpoint mode dnsrr has no load balancer, expected the mode vip';
    }
    if (usesHostNetwork(spec.TaskTemplate)) {
      return 'the network host has no load balancer, expected an overlay network';
    }
  }
  if (!TASK_POLICIES.includes(field)) return undefined;
  if (isDiscovered) return 'a discovered service has no tasks, expected a service with an image';
  if (isJob(spec) || spec.Mode?.Global !== undefined) {
    return 'the service is global or a job, expected the mode replicated';
  }
  return undefined;
}

function invalidPolicy(policy: PolicyField, reason: string): ManagerError {
  const field = `Labels[${JSON.stringify(policyLabel(policy))}]`;
  return invalid(`Invalid ${field}: ${reason}`, field);
}
