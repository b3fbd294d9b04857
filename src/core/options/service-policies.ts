// Policies for the load balancing, scaling and updating of a service. The service's labels store
// them, so every client of the Docker API can set them, and a change replaces no task.

import { NANOSECONDS_PER_MS } from '../durations.ts';
import { parseDurationNs } from '../units.ts';

type Labels = Readonly<Record<string, string>>;

const BALANCE_METHODS = ['maglev', 'least-connections', 'client'] as const;
export type BalanceMethod = (typeof BALANCE_METHODS)[number];

/** Backends that a node prefers: its own, or those on nodes with the same value of a node label. */
export type Preference =
  | { readonly kind: 'same-node' }
  | { readonly kind: 'label'; readonly name: string };

/** Weight of the tasks in one slot, on one node, or on the nodes with one value of a label. */
export type WeightRule = { readonly weight: number } & (
  | { readonly kind: 'slot'; readonly slot: number }
  | { readonly kind: 'node'; readonly hostname: string }
  | { readonly kind: 'label'; readonly name: string; readonly value: string }
);

/** Limits of an autoscaled service's number of tasks, both included. */
export interface ReplicaRange {
  readonly min: number;
  readonly max: number;
}

/** Policies of a service. A field is absent unless its label sets the field. */
export interface ServicePolicies {
  readonly balance?: BalanceMethod;
  /** Idle time after which the method `client` may choose another backend for a client. */
  readonly clientTimeoutMs?: number;
  readonly prefer?: Preference;
  /** Weights of the tasks. The first matching rule applies, and other tasks have the weight 1. */
  readonly weights?: readonly WeightRule[];
  readonly slowStartMs?: number;
  readonly outlierDetection?: boolean;
  /** Maximum time for which a SYN waits for a backend. */
  readonly holdMs?: number;
  readonly replicas?: ReplicaRange;
  /** Number of open connections per task that autoscaling aims at. */
  readonly targetConnections?: number;
  /** Time for which the load must stay lower before autoscaling removes tasks. */
  readonly scaleDownDelayMs?: number;
  /** Share of new connections for the first tasks of an update, between 0 and 1. */
  readonly canaryShare?: number;
  /** Time after which a canary update decides by failures whether to continue. */
  readonly canaryTimeMs?: number;
  readonly rebalance?: boolean;
}

export type PolicyField = keyof ServicePolicies;

/** Text form of one policy. */
interface Policy<T> {
  /** Name in the flag `--NAME`, the label `weft.NAME` and the Compose field `x-weft-NAME`. */
  readonly name: string;
  /** Description of the valid values, for error messages. */
  readonly expected: string;
  /** Parses a value. Returns undefined if the text is invalid. */
  readonly parse: (text: string) => T | undefined;
}

/** Maximum weight of a backend, as for the container label `weft.weight`. */
const WEIGHT_MAX = 65_535;
/** Maximum number of weight rules of a service. */
const WEIGHT_RULES_MAX = 100;
/** Maximum number of tasks of an autoscaled service. */
const REPLICAS_MAX = 10_000;
const TARGET_CONNECTIONS_MAX = 1_000_000;
/** Timeout of a SYN that starts the first task of a service, unless the service sets its own. */
const FROM_ZERO_HOLD_MS = 30_000;
const NODE_LABEL = /^(?:node\.labels\.)?([\w./-]+)$/;
const WEIGHT_RULE = /^(slot|node|node\.labels\.[\w./-]+)=(\S+):(\d+)$/;
/** Pattern of a selector with the `==` of constraints. Stored rules keep `=` in their value. */
const DOUBLE_EQUALS = /(?:^|,)[^=,]*==/;
const SWITCHES: ReadonlyMap<string, boolean> = new Map([
  ['on', true],
  ['true', true],
  ['off', false],
  ['false', false],
]);

const POLICIES: { readonly [F in PolicyField]-?: Policy<Required<ServicePolicies>[F]> } = {
  balance: {
    name: 'balance',
    expected: 'maglev, least-connections or client',
    parse: (text) => BALANCE_METHODS.find((method) => method === text),
  },
  clientTimeoutMs: durationPolicy('client-timeout', '1s', '24h'),
  prefer: {
    name: 'prefer',
    expected: 'same-node, or the name of a node label, such as zone',
    parse: parsePreference,
  },
  weights: {
    name: 'weight',
    expected: `up to ${WEIGHT_RULES_MAX} rules with weights from 0 to ${WEIGHT_MAX}, such as slot=1:3,node=host-a:0,node.labels.size=large:4`,
    parse: parseWeights,
  },
  slowStartMs: durationPolicy('slow-start', '0s', '1h'),
  outlierDetection: switchPolicy('outlier-detection'),
  // A Linux client gives up on a SYN after 127 s (`tcp_syn_retries`).
  holdMs: durationPolicy('hold', '0s', '2m'),
  replicas: {
    name: 'replicas',
    expected: `MIN..MAX with a maximum from 1 to ${REPLICAS_MAX}, such as 0..10`,
    parse: parseRange,
  },
  targetConnections: {
    name: 'target-connections',
    expected: `a whole number from 1 to ${TARGET_CONNECTIONS_MAX}`,
    parse: (text) => parseInteger(text, 1, TARGET_CONNECTIONS_MAX),
  },
  scaleDownDelayMs: durationPolicy('scale-down-delay', '5s', '24h'),
  canaryShare: { name: 'canary', expected: 'a share from 0.1% to 99%', parse: parseShare },
  canaryTimeMs: durationPolicy('canary-time', '1s', '168h'),
  rebalance: switchPolicy('rebalance'),
};

export const POLICY_FIELDS = Object.keys(POLICIES) as readonly PolicyField[];

/** Value of a policy's label that stands for the default. */
export const NO_POLICY = 'none';

/** Start of the manager's warnings about policies. Such a warning keeps no task from running. */
export const POLICY_WARNING = 'policy: ';

/** Returns the name of a policy in its flag, its label and its Compose field. */
export function policyName(field: PolicyField): string {
  return POLICIES[field].name;
}

export function policyLabel(field: PolicyField): string {
  return `weft.${POLICIES[field].name}`;
}

/** Label of the policy `rebalance`. The cluster's label of this name is the default. */
export const REBALANCE_LABEL: string = policyLabel('rebalance');

export const POLICY_LABELS: readonly string[] = POLICY_FIELDS.map(policyLabel);

/** Describes the valid values of a policy if the new value `text` is not one of them. */
export function policyProblem(field: PolicyField, text: string): string | undefined {
  const { parse, expected } = POLICIES[field];
  if (field === 'weights' && DOUBLE_EQUALS.test(text)) {
    return 'expected one "=" in a selector, such as node=host-a:0';
  }
  return text === NO_POLICY || parse(text) !== undefined ? undefined : `expected ${expected}`;
}

/** Checks whether a service label is `weft.weight` with one number, which only a container uses. */
export function isContainerWeight(label: string, text: string): boolean {
  return label === policyLabel('weights') && /^\d+$/.test(text);
}

/** Reads the policies from a service's labels. Skips invalid values, which older versions stored. */
export function readPolicies(labels: Labels = {}): ServicePolicies {
  const policies: Partial<Record<PolicyField, unknown>> = {};
  for (const [index, field] of POLICY_FIELDS.entries()) {
    const text = labels[POLICY_LABELS[index] ?? ''];
    if (text === undefined || text === NO_POLICY) continue;
    const value = POLICIES[field].parse(text);
    if (value !== undefined) policies[field] = value;
  }
  return policies as ServicePolicies;
}

/** Lists the policies that have no effect without another policy, each with the missing flag. */
export function unusedPolicies(
  policies: ServicePolicies,
): { readonly field: PolicyField; readonly needed: string }[] {
  const range = 'a range, such as --replicas 0..10';
  const needs = [
    ['clientTimeoutMs', policies.balance === 'client', '--balance client'],
    ['targetConnections', policies.replicas !== undefined, range],
    ['scaleDownDelayMs', policies.replicas !== undefined, range],
    ['canaryTimeMs', policies.canaryShare !== undefined, 'a share, such as --canary 10%'],
  ] as const;
  return needs.flatMap(([field, isUsed, needed]) =>
    isUsed || policies[field] === undefined ? [] : { field, needed },
  );
}

/** Checks whether a service's labels set any policy. */
export function hasPolicies(labels: Labels | undefined): boolean {
  return Object.keys(readPolicies(labels)).length > 0;
}

/** Returns the time for which a SYN waits. A service that scales to zero holds SYNs by default. */
export function holdMsOf({ holdMs, replicas }: ServicePolicies): number {
  return holdMs ?? (replicas?.min === 0 ? FROM_ZERO_HOLD_MS : 0);
}

function durationPolicy(name: string, min: string, max: string): Policy<number> {
  const [minNs = 0, maxNs = 0] = [min, max].map(parseDurationNs);
  return {
    name,
    expected: `a duration from ${min} to ${max}`,
    parse: (text) => {
      const ns = parseDurationNs(text) ?? Number.NaN;
      return ns >= minNs && ns <= maxNs ? Math.ceil(ns / NANOSECONDS_PER_MS) : undefined;
    },
  };
}

function switchPolicy(name: string): Policy<boolean> {
  return { name, expected: 'on or off', parse: (text) => SWITCHES.get(text) };
}

function parseInteger(text: string | undefined, min: number, max: number): number | undefined {
  const value = /^\d+$/.test(text ?? '') ? Number(text) : Number.NaN;
  return value >= min && value <= max ? value : undefined;
}

function parsePreference(text: string): Preference | undefined {
  if (text === 'same-node') return { kind: 'same-node' };
  const [, name] = NODE_LABEL.exec(text) ?? [];
  return name === undefined ? undefined : { kind: 'label', name };
}

function parseWeights(text: string): readonly WeightRule[] | undefined {
  const rules = text.split(',').map((rule) => parseWeightRule(rule.trim()));
  const valid = rules.filter((rule) => rule !== undefined);
  return valid.length === rules.length && valid.length <= WEIGHT_RULES_MAX ? valid : undefined;
}

function parseWeightRule(text: string): WeightRule | undefined {
  const [, key = '', value = '', number] = WEIGHT_RULE.exec(text) ?? [];
  const weight = parseInteger(number, 0, WEIGHT_MAX);
  if (weight === undefined) return undefined;
  if (key === 'node') return { kind: 'node', hostname: value, weight };
  if (key !== 'slot') return { kind: 'label', name: key.replace(NODE_LABEL, '$1'), value, weight };
  const slot = parseInteger(value, 1, Number.MAX_SAFE_INTEGER);
  return slot === undefined ? undefined : { kind: 'slot', slot, weight };
}

function parseRange(text: string): ReplicaRange | undefined {
  const [, first, last] = /^(\d+)\.\.(\d+)$/.exec(text) ?? [];
  const max = parseInteger(last, 1, REPLICAS_MAX);
  if (max === undefined) return undefined;
  const min = parseInteger(first, 0, max);
  return min === undefined ? undefined : { min, max };
}

function parseShare(text: string): number | undefined {
  const percent = Number(/^(\d+(?:\.\d+)?)%$/.exec(text)?.[1]);
  return percent >= 0.1 && percent <= 99 ? percent / 100 : undefined;
}
