/** Flags for the traffic rules of a service, which the service's labels store. */

import { NAMESPACE_LABEL, scopedName } from '../../protocol/docker/namespace.ts';
import { INSTEAD_OF_EMPTY, RULE_OPTIONS, readRules } from '../../protocol/options/access-labels.ts';
import {
  formatRule,
  formatRules,
  parseRules,
  RULE_LABELS,
  serviceRulesOf,
  type TrafficRule,
} from '../../protocol/options/traffic-rules.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { type Flag, flag, type NameOf, type Parsed } from '../common/flags.ts';
import { type Pair, rangeChecked } from '../common/values.ts';

/** List of rules, with its flag, its label and the label of its trial. */
interface List {
  readonly name: 'allowFrom' | 'denyFrom';
  readonly flag: string;
  readonly label: string;
  readonly trial: string;
}

const LISTS: readonly List[] = [
  {
    name: 'allowFrom',
    flag: '--allow-from',
    label: RULE_LABELS.allowFrom,
    trial: RULE_LABELS.trialAllowFrom,
  },
  {
    name: 'denyFrom',
    flag: '--deny-from',
    label: RULE_LABELS.denyFrom,
    trial: RULE_LABELS.trialDenyFrom,
  },
];

type Rules = readonly TrafficRule[];

export const RULE_FLAGS = [
  rulesFlag(RULE_OPTIONS.allowFrom.flag, RULE_OPTIONS.allowFrom.help),
  rulesFlag(RULE_OPTIONS.denyFrom.flag, RULE_OPTIONS.denyFrom.help),
  flag('--trial', 'Put the given rules on trial: only count the flows that they would refuse'),
];

export const RULE_CHANGE_FLAGS = [
  ...RULE_FLAGS,
  rulesFlag('--allow-from-add <service|rule>', 'Add rules to the allowed clients'),
  rulesFlag('--allow-from-rm <service|rule>', 'Remove rules from the allowed clients'),
  rulesFlag('--deny-from-add <service|rule>', 'Add rules to the refused clients'),
  rulesFlag('--deny-from-rm <service|rule>', 'Remove rules from the refused clients'),
  flag('--trial-enforce', 'Enforce the rules that are on trial').conflicts([
    'trial',
    'trialDiscard',
  ]),
  flag('--trial-discard', 'Discard the rules that are on trial').conflicts('trial'),
];
type RuleFlags = Parsed<typeof RULE_CHANGE_FLAGS>;

/** Flags for rules, with the labels of the same command. */
interface AccessFlags extends RuleFlags {
  /** Labels of `service create`. */
  readonly label?: readonly Pair[];
  /** Labels of `service update`. */
  readonly labelAdd?: readonly Pair[];
}

const NONE: TrafficRule = { source: { kind: 'none' } };

function rulesFlag<S extends string>(syntax: S, help: string): Flag<NameOf<S>, Rules | undefined> {
  return flag(
    syntax,
    `${help} (repeatable)`,
    (text, previous: Rules = []): Rules =>
      rangeChecked(() => readRules(formatRules(previous), text), 'whole'),
  );
}

/** @throws {CliError} if a flag has nothing to act on, or contradicts a label */
export async function withRules(
  client: Pick<AgentClient, 'services' | 'networks'>,
  spec: ServiceSpec,
  flags: AccessFlags,
): Promise<ServiceSpec> {
  const changed = LISTS.filter(
    ({ name }) => flags[name] ?? flags[`${name}Add`] ?? flags[`${name}Rm`],
  );
  if (changed.length === 0 && flags.trial === true) {
    throw usageError('Cannot use --trial alone: expected --allow-from or --deny-from with it');
  }
  const endsTrial = flags.trialEnforce === true || flags.trialDiscard === true;
  if (changed.length === 0 && !endsTrial) return spec;
  for (const list of changed) refuseEmptyList(list, flags, spec);
  const labels = new Map(Object.entries(spec.Labels ?? {}));
  if (endsTrial) endTrial(labels, flags.trialEnforce === true, spec.Name);
  const resolve = await nameResolver(client, spec);
  for (const list of changed) {
    const change = (text = ''): string => changeList(text, list, flags, resolve);
    if (flags.trial === true) {
      labels.set(list.trial, change(labels.get(list.trial) ?? labels.get(list.label)));
      continue;
    }
    store(labels, list.label, change(labels.get(list.label)));
    if (flags[list.name] !== undefined) labels.delete(list.trial);
  }
  for (const [name, value] of new Map(flags.label ?? flags.labelAdd)) {
    if (labels.get(name) === spec.Labels?.[name]) continue;
    throw usageError(
      `Cannot use the label ${name}=${value}: a flag for rules contradicts it, expected one of them`,
    );
  }
  return { ...spec, Labels: Object.fromEntries(labels) };
}

/** Refuses an empty value, as after an unset variable, unless the value can remove stored rules. */
function refuseEmptyList(
  { name, flag: long, label }: List,
  flags: AccessFlags,
  spec: ServiceSpec,
): void {
  const isNew = flags.label !== undefined;
  const isOpen = name === 'allowFrom' && serviceRulesOf(spec.Labels) === undefined;
  const isAdding = flags[`${name}Add`]?.length === 0 && spec.Labels?.[label] === undefined;
  if (!isAdding && !(flags[name]?.length === 0 && (isNew || isOpen))) return;
  throw usageError(
    `Cannot use ${long}${isAdding ? '-add' : ''} "": the value is empty, expected ${INSTEAD_OF_EMPTY[label]}`,
  );
}

function endTrial(labels: Map<string, string>, isEnforced: boolean, service = ''): void {
  const lists = LISTS.filter(({ trial }) => labels.has(trial));
  if (lists.length === 0) {
    throw refused(`Cannot end the trial of service ${service}: it has no rules on trial`);
  }
  for (const { label, trial } of lists) {
    if (isEnforced) store(labels, label, labels.get(trial) ?? '');
    labels.delete(trial);
  }
}

function store(labels: Map<string, string>, label: string, text: string): void {
  if (text === '') labels.delete(label);
  else labels.set(label, text);
}

type Resolve = (rule: TrafficRule) => TrafficRule;

function changeList(
  stored: string,
  { name, flag: long }: List,
  flags: RuleFlags,
  resolve: Resolve,
): string {
  const before = flags[name]?.map(resolve) ?? storedRules(stored, long);
  const keyOf = (rule: TrafficRule): string => formatRule(resolve(rule));
  const rules = new Map(before.map((rule) => [keyOf(rule), rule]));
  for (const rule of flags[`${name}Rm`] ?? []) {
    if (rules.delete(keyOf(rule))) continue;
    const expected =
      before.length === 0 ? 'the list is empty' : `expected one of ${formatRules(before)}`;
    throw refused(`Cannot use ${long}-rm ${formatRule(rule)}: ${expected}`);
  }
  const added = flags[`${name}Add`] ?? [];
  if (added.length > 0) rules.delete(formatRule(NONE));
  for (const rule of added) rules.set(keyOf(rule), resolve(rule));
  // Without an allow list, the service would accept every client.
  const isEmptied = name === 'allowFrom' && before.length > 0 && rules.size === 0;
  return formatRules(isEmptied ? [NONE] : [...rules.values()]);
}

function storedRules(text: string, long: string): Rules {
  try {
    return parseRules(text);
  } catch (error) {
    throw refused(
      `Cannot change the stored rules ${JSON.stringify(text)}: they are invalid, expected ${long} to replace them`,
      { cause: error },
    );
  }
}

/**
 * Returns a function that gives a rule the full name of its service or network. A bare name means
 * a network only if no service has the name.
 */
async function nameResolver(
  client: Pick<AgentClient, 'services' | 'networks'>,
  { Name, Labels }: ServiceSpec,
): Promise<Resolve> {
  const [services, networks] = await Promise.all([client.services(), client.networks()]);
  const names = {
    service: new Set([Name, ...services.map(({ Spec }) => Spec?.Name)]),
    network: new Set(networks.filter(({ Scope }) => Scope === 'swarm').map((one) => one.Name)),
  };
  const stack = Labels?.[NAMESPACE_LABEL];
  return (rule) => {
    const { source } = rule;
    if (!('name' in source)) return rule;
    const spellings = [...(stack ? [scopedName(stack, source.name)] : []), source.name];
    const found = ([source.kind, 'network'] as const)
      .flatMap((kind) => spellings.map((name) => ({ kind, name })))
      .find(({ kind, name }) => names[kind].has(name));
    return { ...rule, source: found ?? source };
  };
}
