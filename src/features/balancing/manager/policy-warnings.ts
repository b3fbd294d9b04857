// Warnings about policies that are valid, but have no effect.

import { nearestName } from '../../../core/nearest-name.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { NodeRecord, ServiceRecord } from '../../../manager/state/records.ts';
import {
  NO_POLICY,
  POLICIES,
  POLICY_WARNING,
  type Policy,
  type Preference,
  readPolicies,
  SAME_SITE,
  unusedPolicies,
  type WeightRule,
} from '../../../protocol/options/service-policies.ts';

/** Returns the warnings for the policies that a change of a service has set. */
export function policyWarnings(
  view: StateView,
  { spec }: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  const { prefer, weights = [] } = readPolicies(spec.Labels);
  const nodes = [...view.all('nodes')];
  const reasons: (readonly [Policy, string | undefined])[] = [
    [POLICIES.prefer, preferenceMiss(nodes, prefer)],
    ...weights.map((rule) => [POLICIES.weights, weightMiss(nodes, rule)] as const),
    ...unusedPolicies(spec.Labels).map(({ row, hint }) => [row, `it needs ${hint}`] as const),
  ];
  const warnings = reasons.flatMap(([{ label }, reason]) => {
    if (reason === undefined || spec.Labels?.[label] === before?.spec.Labels?.[label]) return [];
    const subject = label === POLICIES.weights.label ? `a rule of ${label}` : label;
    return `${POLICY_WARNING}${subject} of service ${spec.Name} has no effect: ${reason}`;
  });
  return [...new Set(warnings)];
}

function preferenceMiss(nodes: readonly NodeRecord[], prefer?: Preference): string | undefined {
  if (prefer?.kind !== 'label') return undefined;
  const names = nodes.flatMap(({ labels }) => Object.keys(labels));
  if (prefer.name === SAME_SITE || names.includes(prefer.name)) return undefined;
  // "zone" is one edit from "none", but is the usual label.
  const keywords = prefer.name === 'zone' ? [] : ['same-node', SAME_SITE, NO_POLICY];
  return `no node has the label ${withHint(prefer.name, [...names, ...keywords])}`;
}

function weightMiss(nodes: readonly NodeRecord[], rule: WeightRule): string | undefined {
  if (rule.kind === 'slot') return undefined;
  if (rule.kind === 'node') {
    const names = nodes.map(({ description }) => description.hostname);
    if (names.includes(rule.hostname)) return undefined;
    return `there is no node ${withHint(rule.hostname, names)}`;
  }
  if (nodes.some(({ labels }) => labels[rule.name] === rule.value)) return undefined;
  const pairs = nodes.flatMap(({ labels }) => Object.entries(labels).map((one) => one.join('=')));
  return `no node has the label ${withHint(`${rule.name}=${rule.value}`, pairs)}`;
}

function withHint(name: string, known: readonly string[]): string {
  const near = nearestName(name, [...new Set(known)]);
  return near === undefined ? name : `${name}; did you mean ${near}?`;
}
