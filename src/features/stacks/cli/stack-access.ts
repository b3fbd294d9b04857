/** Parts of `stack deploy` that compare rules and restricted ports with the cluster. */

import { scopedName } from '../../../protocol/docker/namespace.ts';
import { PUBLISH_LABEL } from '../../../protocol/options/port-restrictions.ts';
import {
  DENY_BY_DEFAULT_OPTION,
  parseRules,
  RULE_LABELS,
  type TrafficRule,
} from '../../../protocol/options/traffic-rules.ts';
import type { Problem } from '../compose/stack-error.ts';
import type { StackPlan } from '../compose/stack-plan.ts';
import type { Found } from './stack-checks.ts';

/**
 * Marks the removal of a service's last port restriction as intended. The manager refuses an
 * update that only omits the label.
 */
export function withLiftedRestrictions(plan: StackPlan, found: Found): StackPlan {
  const services = plan.services.map((service) => {
    const { spec } = service;
    if (found.services.get(spec.Name)?.Spec?.Labels?.[PUBLISH_LABEL] === undefined) return service;
    return { ...service, spec: { ...spec, Labels: { [PUBLISH_LABEL]: '', ...spec.Labels } } };
  });
  return { ...plan, services };
}

/**
 * Finds the names in the rules of new services that neither the stack nor the cluster has. The
 * manager checks the rules of existing services.
 */
export function unknownRuleNames(plan: StackPlan, found: Found): Problem[] {
  const names = {
    service: new Set([...found.services.keys(), ...plan.services.map(({ spec }) => spec.Name)]),
    network: new Set([...found.networks.keys(), ...plan.networks.map(({ Name }) => Name)]),
  };
  const created = plan.services.filter(({ spec }) => !found.services.has(spec.Name));
  return created.flatMap(({ spec }) =>
    Object.values(RULE_LABELS).flatMap((label) =>
      validRules(spec.Labels[label]).flatMap(({ source }) => {
        if (!('name' in source)) return [];
        const { kind, name } = source;
        if (names[kind].has(name) || names[kind].has(scopedName(plan.name, name))) return [];
        const message = `there is no ${kind} ${name}: the rule matches nothing until there is one`;
        return [{ ...plan.locate('service', spec.Name, `Labels.${label}`), message }];
      }),
    ),
  );
}

/** Parses a label's rules. The dry run reports an invalid label. */
function validRules(text = ''): TrafficRule[] {
  try {
    return parseRules(text);
  } catch {
    return [];
  }
}

/** Lists the existing networks for which the Compose files set another `weft.deny-by-default`. */
export function changedDefaults(
  plan: StackPlan,
  found: Found,
): { readonly name: string; readonly value: string }[] {
  return plan.networks.flatMap(({ Name: name, Options }) => {
    const existing = found.networks.get(name);
    const value = Options[DENY_BY_DEFAULT_OPTION];
    if (existing === undefined || value === undefined) return [];
    return value === (existing.Options?.[DENY_BY_DEFAULT_OPTION] ?? 'false')
      ? []
      : [{ name, value }];
  });
}
