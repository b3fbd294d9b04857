import { requireFeature, requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { usesHostNetwork } from '../../../manager/spec/predefined-networks.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { isJob, type ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { invalidLabel } from '../../../protocol/http/manager-error.ts';
import { gatedOptions } from '../../../protocol/options/option-tables.ts';
import {
  isContainerWeight,
  POLICIES,
  POLICY_ROWS,
  type Policy,
  policyProblem,
  readPolicies,
  readPolicy,
} from '../../../protocol/options/service-policies.ts';

/**
 * Validates the policies of a new or changed service. An invalid label that an older version stored
 * may stay, and has no effect.
 *
 * @param before - Service before the change.
 * @throws {ManagerError} INVALID if a policy does not fit, PRECONDITION if a node is too old
 */
export function checkPolicies(
  view: StateView,
  spec: ServiceSpec,
  before: ServiceSpec | undefined,
  isDiscovered: boolean,
): void {
  const changed = POLICY_ROWS.filter((row) => {
    const text = spec.Labels?.[row.label];
    if (text === undefined || text === before?.Labels?.[row.label]) return false;
    if (isContainerWeight(row.label, text)) return false;
    const problem = policyProblem(row, text);
    if (problem === undefined) return true;
    throw invalidLabel(row.label, `${JSON.stringify(text)}, ${problem}`);
  });
  for (const row of POLICY_ROWS) {
    if ((readPolicy(row, spec.Labels) ?? false) === false) continue;
    const reason = misfitOf(row, spec, isDiscovered);
    if (reason !== undefined) throw invalidLabel(row.label, reason);
  }
  const policies = readPolicies(spec.Labels);
  if (policies.replicas !== undefined && policies.targetConnections === undefined) {
    throw invalidLabel(
      POLICIES.replicas.label,
      `the range has no target, expected --target-connections or the label ${POLICIES.targetConnections.label}`,
    );
  }
  if (policies.replicas?.min === 0 && policies.holdMs === 0) {
    throw invalidLabel(
      POLICIES.holdMs.label,
      'the service scales to zero, expected time for a task to start',
    );
  }
  for (const row of gatedOptions(changed, spec.Labels)) {
    const { feature } = row.gate;
    const action = `use the label ${row.label}`;
    // An older worker already behaves as if every switch were off.
    if (readPolicy(row, spec.Labels) === false) requireManagerFeature(view, feature, action);
    else requireFeature(view.all('nodes'), feature, action);
  }
}

/** Returns the reason why a policy could have no effect on a service, if there is one. */
function misfitOf(
  { needs = [] }: Policy,
  spec: ServiceSpec,
  isDiscovered: boolean,
): string | undefined {
  if (needs.includes('vip')) {
    if (spec.EndpointSpec?.Mode === 'dnsrr') {
      return 'the endpoint mode dnsrr has no load balancer, expected the mode vip';
    }
    if (usesHostNetwork(spec.TaskTemplate)) {
      return 'the network host has no load balancer, expected an overlay network';
    }
  }
  if (!needs.includes('replicas')) return undefined;
  if (isDiscovered) return 'a discovered service has no tasks, expected a service with an image';
  if (isJob(spec) || spec.Mode?.Global !== undefined) {
    return 'the service is global or a job, expected the mode replicated';
  }
  return undefined;
}
