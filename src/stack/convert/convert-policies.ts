import type { Labels } from '../../core/docker-api.ts';
import {
  NO_POLICY,
  POLICY_FIELDS,
  type PolicyField,
  policyLabel,
  policyName,
  policyProblem,
} from '../../core/options/service-policies.ts';
import type { Section } from '../section.ts';

/** Returns the extension field of a Compose service that sets a policy. */
export function policyKey(field: PolicyField): string {
  return `x-weft-${policyName(field)}`;
}

/**
 * Converts the policies of a Compose service to service labels.
 *
 * @param labels - Labels under `deploy.labels`.
 */
export function convertPolicies(service: Section, labels: Labels): Labels {
  const entries = POLICY_FIELDS.flatMap((field) => {
    const key = policyKey(field);
    const text = service.parsedItems(key, (item) => item).join(',');
    // An unset variable leaves the field empty.
    if (text === '' || text === NO_POLICY) return [];
    const label = policyLabel(field);
    if (labels[label] !== undefined) {
      service.fail(key, `contradicts the label ${label} in deploy.labels: expected one of them`);
    }
    const problem = policyProblem(field, text);
    if (problem !== undefined) service.fail(key, `${JSON.stringify(text)} is invalid: ${problem}`);
    return [[label, text]];
  });
  return Object.fromEntries(entries);
}
