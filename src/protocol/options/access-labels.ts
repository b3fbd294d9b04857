// The reader of the settings that limit who reaches a service: traffic rules and restricted ports.
// Flags, labels, Compose keys, discovered containers and CNI arguments all pass through this file.
// A mistake would leave a service open, so the reader refuses ambiguous input.

import { nearestName } from '../../core/nearest-name.ts';
import { hostBitsOf, ipBits } from '../../core/net/cidr.ts';
import type { Labels } from '../docker/docker-api.ts';
import { type Gate, named, type OptionRow } from './option.ts';
import { PUBLISH_LABEL, parsePortRestrictions } from './port-restrictions.ts';
import {
  DENY_BY_DEFAULT_OPTION,
  formatRule,
  formatRulePorts,
  formatRules,
  invalidRule,
  isBarePort,
  keywordOf,
  parseRule,
  parseRules,
  RULE_LABELS,
  RULES_MAX,
  type RuleList,
  type TrafficRule,
} from './traffic-rules.ts';

const gate: Gate = { feature: 'traffic-rules', checkedBy: 'record' };

export const RULE_OPTIONS = {
  allowFrom: {
    ...ruleList('allowFrom'),
    flag: '--allow-from <service|rule>',
    help: 'Accept only these clients, such as web,traefik:80,10.8.0.0/16,outside',
  },
  denyFrom: {
    ...ruleList('denyFrom'),
    flag: '--deny-from <service|rule>',
    help: 'Refuse these clients, such as web:22,network:guests',
  },
  trialAllowFrom: {
    ...ruleList('trialAllowFrom'),
    help: 'Allow list of --trial, which only counts',
  },
  trialDenyFrom: { ...ruleList('trialDenyFrom'), help: 'Deny list of --trial, which only counts' },
} as const;

export const ACCESS_OPTIONS: readonly OptionRow[] = [
  ...Object.values(RULE_OPTIONS),
  {
    label: PUBLISH_LABEL,
    flag: '--publish <port>',
    composeKey: 'ports',
    expected: 'entries such as 8080/tcp,from=10.0.0.0/8,on=eth1, with spaces between',
    help: 'Restrict published ports to some clients and interfaces',
    gate,
  },
];

export const ACCESS_LABELS: readonly string[] = ACCESS_OPTIONS.map(({ label }) => label);

function ruleList(list: RuleList): Omit<OptionRow, 'help' | 'flag'> & { composeKey: string } {
  const name = RULE_LABELS[list].slice('weft.'.length);
  return { ...named(name), expected: `up to ${RULES_MAX} rules`, gate };
}

/** Start of the manager's warnings about access labels. */
export const ACCESS_WARNING = 'access: ';
/** Start of the manager's warnings about unused labels. */
export const LABEL_WARNING = 'label ';

/** Returns the access labels among `labels`, in a fixed order. */
export function accessLabelsOf(labels: Labels = {}): Labels {
  return Object.fromEntries(
    ACCESS_LABELS.flatMap((name) => (labels[name] === undefined ? [] : [[name, labels[name]]])),
  );
}

export function hasSameAccess(a: Labels | undefined, b: Labels | undefined): boolean {
  return ACCESS_LABELS.every((name) => a?.[name] === b?.[name]);
}

/** Explicit values that replace an empty value, which may come from an unset variable. */
export const INSTEAD_OF_EMPTY: Labels = {
  [RULE_LABELS.allowFrom]: 'rules, "none" to accept no client, or "any" to accept every client',
  [RULE_LABELS.denyFrom]: 'rules, or "none" to refuse no client',
  [PUBLISH_LABEL]: 'PORT,from=CLIENTS, or PORT,from=any to accept every client',
};

/**
 * Reads new rules from a repeated flag, a list or a label. Skips blank values. Throws a RangeError
 * if a rule is invalid, or may admit more clients than its author means.
 */
export function readRules(...values: readonly string[]): TrafficRule[] {
  const text = values.filter((value) => value.trim() !== '').join(',');
  const rules = parseRules(text);
  if (rules.length === 0) return rules;
  let before: TrafficRule | undefined;
  for (const entry of text.split(',').map((one) => one.trim())) {
    const rule = parseRule(entry);
    const expected = readingsOf(entry, rule, before);
    if (expected !== undefined) throw invalidRule(entry, expected);
    if (rule.source.kind !== 'any') before = rule;
  }
  return rules;
}

/**
 * Describes what an ambiguous rule may mean. Returns undefined for a clear rule.
 *
 * @param before - Last rule of the list that names its clients.
 */
function readingsOf(entry: string, rule: TrafficRule, before?: TrafficRule): string | undefined {
  const { source } = rule;
  const given = formatRule(rule);
  if (entry.startsWith(':') && source.kind === 'any') {
    return `a source before the colon, or ${given} for every client`;
  }
  if (before !== undefined && isBarePort(entry)) {
    const kept = formatRulePorts(before) === '' ? [] : [before];
    const same = formatRules([...kept, { ...rule, source: before.source }]);
    return `${same} for the same clients, or ${given} for every client`;
  }
  if (source.kind === 'address' && ipBits(source.subnet.address) === 0n) {
    return hostBitsOf(source.subnet) === 0 ? 'a subnet, or outside for all addresses' : undefined;
  }
  const isBareName = source.kind === 'service' && !entry.startsWith('service:');
  const kind = isBareName ? keywordOf(source.name) : undefined;
  return kind && `${formatRule({ ...rule, source: { kind } })}, or ${given} for a service`;
}

export interface LabelProblem {
  readonly name: string;
  readonly reason: string;
}

/** Finds an invalid or ambiguous access label. A value that `stored` has keeps its meaning. */
export function invalidAccessLabel(
  labels: Labels | undefined,
  stored: Labels = {},
): LabelProblem | undefined {
  for (const [name, value] of Object.entries(accessLabelsOf(labels))) {
    try {
      if (name === PUBLISH_LABEL) parsePortRestrictions(value);
      else (value === stored[name] ? parseRules : readRules)(value);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      return { name, reason: error.message };
    }
  }
  return undefined;
}

/**
 * Finds a new deny rule that names a published port. Rules see target ports, so that port would stay
 * open.
 *
 * @param labels - Labels that {@link invalidAccessLabel} accepts.
 */
export function misdirectedDenial(
  ports: readonly { readonly publishedPort: number; readonly targetPort: number }[],
  labels: Labels = {},
  stored: Labels = {},
): LabelProblem | undefined {
  const name = RULE_LABELS.denyFrom;
  const known = parseRules(stored[name] ?? '').map(formatRule);
  for (const rule of parseRules(labels[name] ?? '')) {
    const text = formatRule(rule);
    const { source, ports: range } = rule;
    if (range === undefined || 'name' in source || known.includes(text)) continue;
    const has = (port: number): boolean => range[0] <= port && port <= range[1];
    const meant = ports.find(({ publishedPort }) => has(publishedPort))?.targetPort;
    if (meant === undefined || ports.some(({ targetPort }) => has(targetPort))) continue;
    const expected = formatRule({ ...rule, ports: [meant, meant] });
    return {
      name,
      reason: `${text} names a published port, expected its target, as in ${expected}`,
    };
  }
  return undefined;
}

/** Lists the enforced access labels that are blank, unless `stored` has the same value. */
export function emptyAccessLabels(labels: Labels = {}, stored: Labels = {}): LabelProblem[] {
  return Object.entries(INSTEAD_OF_EMPTY)
    .filter(([name]) => labels[name]?.trim() === '' && labels[name] !== stored[name])
    .map(([name, expected]) => ({ name, reason: `the value is empty, expected ${expected}` }));
}

/** Names of the settings that protect a service. */
const PROTECTIVE_NAMES: readonly string[] = [...ACCESS_LABELS, DENY_BY_DEFAULT_OPTION];
/** Other words for these settings, after `weft` and without punctuation. */
const SYNONYMS: readonly (readonly [RegExp, string])[] = [
  [/^allow(ed)?(list|clients?|sources?|ips?)?$|allowfrom$/, RULE_LABELS.allowFrom],
  [/^den(y|ied)(list|clients?|sources?|ips?)?$|denyfrom$/, RULE_LABELS.denyFrom],
  [/^(publish)?(from|on)$/, PUBLISH_LABEL],
];

/**
 * Finds the protective setting that the name of a label or key means, such as `weft.allow-from` for
 * `weft_allow_from` and `x-wetf-allow-from`. A name with another program's prefix, or without a
 * prefix, means none.
 *
 * @param others - Further protective names that begin with `weft.`.
 */
export function protectiveNameOf(name: string, others: readonly string[] = []): string | undefined {
  // A name with "/" has a domain as its prefix, and so another owner.
  if (/\..*\//.test(name) || isOwnLookalike(name)) return undefined;
  const lower = name.toLowerCase().trim();
  const [, first = '', rest = ''] = /^(?:x[-_.])?(weft|wetf|[a-z]*)(.*)$/s.exec(lower) ?? [];
  const known = new Map(
    [...PROTECTIVE_NAMES, ...others].map((one) => [lettersOf(one.slice('weft'.length)), one]),
  );
  const words = lettersOf(rest);
  if (first === 'weft' || first === 'wetf') {
    const near = known.get(nearestName(words, [...known.keys()]) ?? '');
    return near ?? SYNONYMS.find(([pattern]) => pattern.test(words))?.[1];
  }
  const bare = nearestName(first, ['weft'], 1) === undefined ? first + words : words;
  return /allow|deny/.test(bare) ? known.get(bare) : undefined;
}

/** Checks for a protective name without any prefix. It is the user's own, but needs a warning. */
export function isOwnLookalike(name: string): boolean {
  return /^((trial)?(allow|deny)from|denybydefault)$/.test(lettersOf(name.toLowerCase()));
}

function lettersOf(text: string): string {
  return text.replaceAll(/[^a-z]/g, '');
}

/** Checks whether a name ends like a list of rules. The name may belong to another program. */
export function endsLikeRules(name: string): boolean {
  return /(allow|deny)[-_.]from$/i.test(name);
}

/** Checks whether a user may expect weft to act on a label of this name. */
export function looksLikeSetting(name: string): boolean {
  return /^(weft\.|x-weft-)/i.test(name) || endsLikeRules(name) || isOwnLookalike(name);
}

/** Finds the first label whose name resembles that of a protective setting. */
export function misnamedAccessLabel(labels: Labels): LabelProblem | undefined {
  for (const name of Object.keys(labels).filter((one) => !ACCESS_LABELS.includes(one))) {
    const meant = protectiveNameOf(name);
    if (meant === undefined) continue;
    const isOption = meant === DENY_BY_DEFAULT_OPTION;
    return {
      name,
      reason: isOption ? `expected ${meant} as an option of the network` : `did you mean ${meant}?`,
    };
  }
  return undefined;
}
