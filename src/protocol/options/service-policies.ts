// Policies for the load balancing, scaling and updating of a service. The service's labels store
// them, so every client of the Docker API can set them, and a change replaces no task.

import type { Labels } from '../docker/docker-api.ts';
import { WEIGHT_MAX } from './discovery-labels.ts';
import { durationMs, type Gate, named, type OptionRow, type Syntax } from './option.ts';
import type { NodeFeature } from './version-gates.ts';

const BALANCE_METHODS = ['maglev', 'least-connections', 'client'] as const;
export type BalanceMethod = (typeof BALANCE_METHODS)[number];

/** Name of a preferred label. A node without that label prefers the nodes of its site. */
export const SAME_SITE = 'same-site';

/** Backends that a node prefers: its own, or those on nodes with the same value of a node label. */
export type Preference =
  { readonly kind: 'same-node' } | { readonly kind: 'label'; readonly name: string };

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

export interface Policy<T = unknown> extends OptionRow, Syntax<T> {
  readonly name: string;
  readonly flag: string;
  readonly composeKey: string;
  readonly gate: Gate;
  /** Parts of a service on which the policy acts. A service without them refuses the policy. */
  readonly needs?: readonly ('vip' | 'replicas')[];
  /** Other policy without which this one has no effect. `hint` says how to set it. */
  readonly requires?: { readonly field: string; readonly value?: string; readonly hint: string };
}

/** Parts of a policy that do not follow from its name and syntax. */
interface PolicyDetails extends Pick<Policy, 'help' | 'default' | 'needs' | 'requires'> {
  /** Placeholder of the flag's value. A flag without one turns the policy on. */
  readonly value?: string;
  readonly gate: NodeFeature;
}

/** Value of a policy's label that stands for the default. */
export const NO_POLICY = 'none';
/** Start of the manager's warnings about policies. */
export const POLICY_WARNING = 'policy: ';

/** Maximum number of weight rules of a service. */
const WEIGHT_RULES_MAX = 100;
/** Maximum number of tasks of an autoscaled service. */
const REPLICAS_MAX = 10_000;
const TARGET_CONNECTIONS_MAX = 1_000_000;
/** Timeout of a SYN that starts the first task of a service, unless the service sets its own. */
const FROM_ZERO_HOLD_MS = 30_000;
/** Delay of a stop for direct clients. Traefik polls every 15 s, and applies a change within 2 s. */
export const PROXY_DELAY_MS = 20_000;
/** Words of a canary's status while it has direct clients. */
export const CANARY_BYPASS =
  "connections to the tasks' own addresses bypass the share, and do not count";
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

const SWITCH: Syntax<boolean> = { expected: 'on or off', parse: (text) => SWITCHES.get(text) };
const RANGE = { field: 'replicas', hint: 'a range, such as --replicas 0..10' };

export const POLICIES = {
  balance: policy('balance', {
    value: 'method',
    expected: 'maglev, least-connections or client',
    parse: (text) => BALANCE_METHODS.find((method) => method === text),
    default: 'maglev',
    help: 'Choose the backend of a new connection by "maglev" (a consistent hash), "least-connections", or "client" (the same backend for each client address)',
    needs: ['vip'],
    gate: 'balancing',
  }),
  clientTimeoutMs: policy('client-timeout', {
    value: 'duration',
    ...durationMs('1s', '24h'),
    default: '3h',
    help: 'Idle time after which "--balance client" forgets a client',
    requires: { field: 'balance', value: 'client', hint: '--balance client' },
    gate: 'balancing',
  }),
  prefer: policy('prefer', {
    value: 'same-node|same-site|label',
    expected: 'same-node, same-site, or the name of a node label, such as zone',
    parse: parsePreference,
    help: 'Prefer backends on the same node or site, or with the same node label',
    needs: ['vip'],
    gate: 'balancing',
  }),
  /** The first matching rule applies, and other tasks have the weight 1. */
  weights: policy('weight', {
    value: 'selector:weight',
    expected: `up to ${WEIGHT_RULES_MAX} rules with weights from 0 to ${WEIGHT_MAX}, such as slot=1:3,node=host-a:0,node.labels.size=large:4`,
    parse: parseWeights,
    help: 'Weight of tasks, such as slot=1:3, node=host-a:0 or node.labels.size=large:4 (repeatable)',
    needs: ['vip'],
    gate: 'balancing',
  }),
  slowStartMs: policy('slow-start', {
    value: 'duration',
    ...durationMs('0s', '1h'),
    help: "Raise a new task's share of connections gradually over this time",
    needs: ['vip'],
    gate: 'balancing',
  }),
  outlierDetection: policy('outlier-detection', {
    value: 'on|off',
    ...SWITCH,
    default: 'on',
    help: 'Send no new connections for a while to a backend whose connections fail',
    gate: 'balancing',
  }),
  holdMs: policy('hold', {
    value: 'duration',
    // A Linux client gives up on a SYN after 127 s (`tcp_syn_retries`).
    ...durationMs('0s', '2m'),
    help: 'Let a new connection wait this long for a starting task; if unset, only a service that scales to zero does so, for 30s',
    needs: ['vip'],
    gate: 'balancing',
  }),
  proxyDelayMs: policy('proxy-delay', {
    value: 'duration',
    ...durationMs('0s', '10m'),
    help: "Delay a task's stop this long, for proxies that use its address; if unset, a task that has had direct connections waits 20s",
    gate: 'proxy-delay',
  }),
  replicas: policy('replicas', {
    value: 'n',
    expected: `MIN..MAX with a maximum from 1 to ${REPLICAS_MAX}, such as 0..10`,
    parse: parseRange,
    help: 'Scale the number of tasks by their connections, within this range',
    needs: ['vip', 'replicas'],
    gate: 'balancing',
  }),
  targetConnections: policy('target-connections', {
    value: 'n',
    expected: `a whole number from 1 to ${TARGET_CONNECTIONS_MAX}`,
    parse: (text) => parseInteger(text, 1, TARGET_CONNECTIONS_MAX),
    help: 'Number of open connections per task at which autoscaling aims, required with a range of --replicas',
    requires: RANGE,
    gate: 'balancing',
  }),
  scaleDownDelayMs: policy('scale-down-delay', {
    value: 'duration',
    ...durationMs('5s', '24h'),
    default: '1m',
    help: 'Time of lower load after which autoscaling removes tasks',
    requires: RANGE,
    gate: 'balancing',
  }),
  /** The share is between 0 and 1. */
  canaryShare: policy('canary', {
    value: 'percent',
    expected: 'a share from 0.1% to 99%',
    parse: parseShare,
    help: "Send this share of new connections to an update's first tasks, and wait for a decision",
    needs: ['vip', 'replicas'],
    gate: 'balancing',
  }),
  canaryTimeMs: policy('canary-time', {
    value: 'duration',
    ...durationMs('1s', '168h'),
    help: 'After this time, continue or roll back a canary update automatically, depending on its failures',
    requires: { field: 'canaryShare', hint: 'a share, such as --canary 10%' },
    gate: 'balancing',
  }),
  rebalance: policy('rebalance', {
    ...SWITCH,
    help: "Move tasks to nodes that join or return, one at a time; if unset, the cluster's setting applies",
    needs: ['replicas'],
    gate: 'balancing',
  }),
};

export const POLICY_ROWS: readonly Policy[] = Object.values(POLICIES);
const POLICY_ENTRIES = Object.entries<Policy>(POLICIES);

/** Policies of a service. A field is absent unless its label sets it. */
export type ServicePolicies = {
  readonly [Field in keyof typeof POLICIES]?: (typeof POLICIES)[Field] extends Policy<infer T>
    ? T
    : never;
};

function policy<T>(name: string, { value, gate, ...rest }: PolicyDetails & Syntax<T>): Policy<T> {
  const parse = (text: string): T | undefined =>
    text === NO_POLICY ? undefined : rest.parse(text);
  return {
    ...rest,
    ...named(name),
    name,
    flag: value === undefined ? `--${name}` : `--${name} <${value}>`,
    parse,
    gate: { feature: gate, isNeeded: (text) => parse(text) !== undefined },
  };
}

/** Describes the valid values of a policy if the new value `text` is not one of them. */
export function policyProblem(row: Policy, text: string): string | undefined {
  if (row === POLICIES.weights && DOUBLE_EQUALS.test(text)) {
    return 'expected one "=" in a selector, such as node=host-a:0';
  }
  const isValid = text === NO_POLICY || row.parse(text) !== undefined;
  return isValid ? undefined : `expected ${row.expected}`;
}

/** Checks whether a service label is `weft.weight` with one number, which only a container uses. */
export function isContainerWeight(label: string, text: string): boolean {
  return label === POLICIES.weights.label && /^\d+$/.test(text);
}

/** Reads one policy from a service's labels. Skips an invalid value, which older versions stored. */
export function readPolicy<T>({ label, parse }: Policy<T>, labels: Labels = {}): T | undefined {
  const text = labels[label];
  return text === undefined ? undefined : parse(text);
}

export function readPolicies(labels: Labels = {}): ServicePolicies {
  const policies: Record<string, unknown> = {};
  for (const [field, row] of POLICY_ENTRIES) {
    const value = readPolicy(row, labels);
    if (value !== undefined) policies[field] = value;
  }
  return policies;
}

/** Lists the policies that have no effect without another policy, each with the missing flag. */
export function unusedPolicies(labels: Labels = {}): { row: Policy; hint: string }[] {
  const policies: Readonly<Record<string, unknown>> = readPolicies(labels);
  return POLICY_ENTRIES.flatMap(([field, row]) => {
    if (policies[field] === undefined || row.requires === undefined) return [];
    const { field: other, value, hint } = row.requires;
    const isMet = value === undefined ? other in policies : policies[other] === value;
    return isMet ? [] : { row, hint };
  });
}

/** Returns the time for which a SYN waits. A service that scales to zero holds SYNs by default. */
export function holdMsOf({ holdMs, replicas }: ServicePolicies): number {
  return holdMs ?? (replicas?.min === 0 ? FROM_ZERO_HOLD_MS : 0);
}

/** Returns the longest wait of a stopping task whose direct clients never leave. */
export function proxyDelayBoundMs(delayMs: number = PROXY_DELAY_MS): number {
  return 2 * delayMs;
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
