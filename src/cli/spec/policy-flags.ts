/** Flags for the policies of a service, which the service's labels store. */

import { type Command, InvalidArgumentError, Option } from 'commander';
import {
  NO_POLICY,
  POLICY_FIELDS,
  type PolicyField,
  policyLabel,
  policyName,
  policyProblem,
  readPolicies,
  unusedPolicies,
} from '../../core/options/service-policies.ts';
import { usageError } from '../common/cli-error.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { integer } from '../common/values.ts';

/** Parsed flags for policies. The values are those of the labels. */
export interface PolicyFlags {
  /** Number of tasks, or a range such as `0..10`. */
  readonly replicas?: number | string;
  readonly balance?: string;
  readonly clientTimeout?: string;
  readonly prefer?: string;
  readonly weight?: string;
  readonly slowStart?: string;
  readonly outlierDetection?: string;
  readonly hold?: string;
  readonly targetConnections?: string;
  readonly scaleDownDelay?: string;
  readonly canary?: string;
  readonly canaryTime?: string;
  readonly rebalance?: boolean;
}

/** Placeholder and help text of each policy whose flag takes the label's value. */
const FLAGS: Readonly<Partial<Record<PolicyField, readonly [value: string, help: string]>>> = {
  balance: ['method', 'Choose backends by maglev, least-connections or client (default: maglev)'],
  clientTimeoutMs: [
    'duration',
    'Idle time after which --balance client forgets a client (default: 3h)',
  ],
  prefer: ['same-node|label', 'Prefer backends on the same node, or with the same node label'],
  weights: [
    'selector:weight',
    'Weight of tasks, such as slot=1:3, node=host-a:0 or node.labels.size=large:4 (repeatable)',
  ],
  slowStartMs: ['duration', "Raise a new task's share of connections over this time"],
  outlierDetection: ['on|off', 'Eject backends whose connections fail (default: on)'],
  holdMs: ['duration', 'Let a new connection wait this long for a starting task'],
  targetConnections: ['n', 'Open connections per task at which a range of --replicas aims'],
  scaleDownDelayMs: ['duration', 'Remove tasks after this time of lower load (default: 1m)'],
  canaryShare: ['percent', "Send this share of connections to an update's first tasks, and wait"],
  canaryTimeMs: ['duration', 'Continue or roll back a canary update by failures after this time'],
};

/** Adds the flags for policies, except `--replicas`. */
export function addPolicyFlags(command: Command, kind: 'create' | 'update'): void {
  for (const field of POLICY_FIELDS) {
    const [value, help] = FLAGS[field] ?? [];
    if (help === undefined) continue;
    const text = kind === 'create' ? help : `${help.replace(/ \(default: .*\)/, '')}; none resets`;
    const parse = (given: string, previous?: string): string =>
      checked(field, field === 'weights' && previous ? `${previous},${given}` : given);
    command.addOption(new Option(`--${policyName(field)} <${value}>`, text).argParser(parse));
  }
  command
    .option('--rebalance', 'Move tasks to nodes that join or return, one at a time')
    .option('--no-rebalance', "Move no tasks, whatever the cluster's setting is");
}

/** Parses the flag `--replicas`: a number, or a range for autoscaling. */
export function replicasOrRange(text: string): number | string {
  return text.includes('..') ? checked('replicas', text) : integer(0)(text);
}

function checked(field: PolicyField, text: string): string {
  const problem = policyProblem(field, text);
  if (problem !== undefined) throw new InvalidArgumentError(problem);
  return text;
}

/**
 * Returns a service spec with the flags for policies applied. A number of replicas ends autoscaling.
 *
 * @throws {CliError} if a flag would have no effect
 */
export function withPolicies(spec: ServiceSpec, flags: PolicyFlags): ServiceSpec {
  const { replicas, rebalance } = flags;
  const isFixed = typeof replicas === 'number';
  const given: Readonly<Record<PolicyField, string | undefined>> = {
    balance: flags.balance,
    clientTimeoutMs: flags.clientTimeout,
    prefer: flags.prefer,
    weights: flags.weight,
    slowStartMs: flags.slowStart,
    outlierDetection: flags.outlierDetection,
    holdMs: flags.hold,
    replicas: isFixed ? NO_POLICY : replicas,
    targetConnections: flags.targetConnections,
    scaleDownDelayMs: flags.scaleDownDelay,
    canaryShare: flags.canary,
    canaryTimeMs: flags.canaryTime,
    rebalance: rebalance === undefined ? undefined : rebalance ? 'on' : 'off',
  };
  const labels = new Map(Object.entries(spec.Labels ?? {}));
  for (const field of POLICY_FIELDS) {
    const text = given[field];
    if (text === NO_POLICY) labels.delete(policyLabel(field));
    else if (text !== undefined) labels.set(policyLabel(field), text);
  }
  const Labels = Object.fromEntries(labels);
  for (const { field, needed } of unusedPolicies(readPolicies(Labels))) {
    if (given[field] === undefined) continue;
    throw usageError(`Cannot use --${policyName(field)} alone: expected ${needed} with it`);
  }
  return { ...spec, Labels };
}

/** Returns the minimum of a range of replicas, or the given number. */
export function fewestReplicas(replicas: number | string): number {
  return typeof replicas === 'number' ? replicas : Number.parseInt(replicas, 10);
}
