/** Flags for the policies of a service, which the service's labels store. */

import { InvalidArgumentError, Option } from 'commander';
import {
  NO_POLICY,
  POLICIES,
  POLICY_ROWS,
  type Policy,
  policyProblem,
  unusedPolicies,
} from '../../protocol/options/service-policies.ts';
import { usageError } from '../common/cli-error.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { type Flag, flag, helpOf, helpWithRange, labelText } from '../common/flags.ts';
import { integer } from '../common/values.ts';

/** Parsed flags for policies, as far as code names them. */
export interface PolicyFlags {
  readonly canary?: string;
  /** Number of tasks, or a range such as `0..10`. */
  readonly replicas?: number | string;
}

/** Returns the flags for policies, except `--replicas`. */
export function policyFlags(kind: 'create' | 'update'): Flag[] {
  const flags = POLICY_ROWS.filter((row) => row !== POLICIES.replicas).map((row) => {
    if (!row.flag.includes('<')) return flag(row.flag, row.help);
    const help = kind === 'create' ? helpOf(row) : `${helpWithRange(row)}; "none" resets it`;
    return flag(row.flag, help, (text, previous: string | undefined) =>
      checked(row, row === POLICIES.weights && previous ? `${previous},${text}` : text),
    );
  });
  return [
    ...flags,
    new Option('--no-rebalance', "Move no tasks, whatever the cluster's setting is"),
  ];
}

/** Parses the flag `--replicas`: a number, or a range for autoscaling. */
export function replicasOrRange(text: string): number | string {
  return text.includes('..') ? checked(POLICIES.replicas, text) : integer(0)(text);
}

function checked(row: Policy, text: string): string {
  const problem = policyProblem(row, text);
  if (problem !== undefined) throw new InvalidArgumentError(problem);
  return text;
}

/** A number of replicas ends autoscaling. Throws a `CliError` if a flag would have no effect. */
export function withPolicies(spec: ServiceSpec, flags: PolicyFlags): ServiceSpec {
  const labels = new Map(Object.entries(spec.Labels ?? {}));
  for (const row of POLICY_ROWS) {
    const text = labelText(row, flags);
    if (text === NO_POLICY) labels.delete(row.label);
    else if (text !== undefined) labels.set(row.label, text);
  }
  if (typeof flags.replicas === 'number') labels.delete(POLICIES.replicas.label);
  const Labels = Object.fromEntries(labels);
  for (const { row, hint } of unusedPolicies(Labels)) {
    if (labelText(row, flags) === undefined) continue;
    throw usageError(`Cannot use --${row.name} alone: expected ${hint} with it`);
  }
  return { ...spec, Labels };
}

/** Returns the minimum of a range of replicas, or the given number. */
export function fewestReplicas(replicas: number | string): number {
  return typeof replicas === 'number' ? replicas : Number.parseInt(replicas, 10);
}
