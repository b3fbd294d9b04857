// Converts the `x-weft-*` keys of a Compose service to service labels. The parameter `labels` holds
// the labels under `deploy.labels`.

import type { Labels } from '../../../../protocol/docker/docker-api.ts';
import { scopedName } from '../../../../protocol/docker/namespace.ts';
import { RULE_OPTIONS, readRules } from '../../../../protocol/options/access-labels.ts';
import {
  ADDRESS_OPTION,
  parseAddressSources,
} from '../../../../protocol/options/floating-addresses.ts';
import {
  formatRoutes,
  HTTP_OPTION,
  parseRoutes,
  renamedSecrets,
} from '../../../../protocol/options/http-routes.ts';
import type { OptionRow } from '../../../../protocol/options/option.ts';
import {
  NO_POLICY,
  POLICY_ROWS,
  policyProblem,
} from '../../../../protocol/options/service-policies.ts';
import { formatRules, type TrafficRule } from '../../../../protocol/options/traffic-rules.ts';
import type { Section } from '../section.ts';
import { textOf } from '../tree.ts';

/** Services and networks of a Compose file, which its rules may name. */
export interface RuleScope {
  readonly stack: string;
  /** Names of the services in the Compose file. */
  readonly services: ReadonlySet<string>;
  /** Map from each network's name in the Compose file to its name in the cluster. */
  readonly networks: ReadonlyMap<string, string>;
}

export function convertPolicies(service: Section, labels: Labels): Labels {
  const entries = POLICY_ROWS.flatMap((row) => {
    const { label, composeKey: key } = row;
    const text = service.parsedItems(key, (item) => item).join(',');
    // An unset variable leaves the field empty.
    if (text === '' || text === NO_POLICY) return [];
    refuseBoth(service, row, labels);
    const problem = policyProblem(row, text);
    if (problem !== undefined) service.fail(key, `${JSON.stringify(text)} is invalid: ${problem}`);
    return [[label, text]];
  });
  return Object.fromEntries(entries);
}

/** Returns the label with the floating addresses, from either of its sources. */
export function convertAddresses(service: Section, labels: Labels): Labels {
  const { label, composeKey: key } = ADDRESS_OPTION;
  const sources = service.parsedItems(key, parseAddressSources).flat();
  if (sources.length === 0) return labels[label] === undefined ? {} : { [label]: labels[label] };
  refuseBoth(service, ADDRESS_OPTION, labels);
  return { [label]: sources.join(',') };
}

/** @param secrets - Names in the cluster by key. Another value of `auth` is a name in the cluster. */
export function convertRoutes(
  service: Section,
  labels: Labels,
  secrets: ReadonlyMap<string, string>,
): Labels {
  const { label, composeKey: key } = HTTP_OPTION;
  const routes = service.node.entries.has(key)
    ? service.parsedList(key, (texts) => parseRoutes(texts.join(',')))
    : [];
  if (routes.length === 0) return renamedSecrets(labels, secrets);
  refuseBoth(service, HTTP_OPTION, labels);
  const own = { [label]: formatRoutes(routes) };
  return { ...own, ...renamedSecrets(own, secrets) };
}

export function convertRules(service: Section, labels: Labels, scope: RuleScope): Labels {
  const entries = Object.values(RULE_OPTIONS).flatMap((row) => {
    const { label, composeKey: key } = row;
    if (!service.node.entries.has(key)) return [];
    refuseBoth(service, row, labels);
    const rules = service.parsedList(key, (texts) => readRules(...texts));
    const text = formatRules(rules.map((rule) => withFullName(rule, scope)));
    const hasGap = service.items(key).some((item) => !textOf(item)?.trim());
    if (hasGap && text !== '') service.warn([key], 'has an empty entry, which matches no client');
    // An allow list without entries, as after an unset variable, must not accept every client.
    if (text !== '' || !key.endsWith('allow-from')) return [[label, text]];
    service.warn([key], 'is empty, so it admits no client: expected rules, none or any');
    return [[label, 'none']];
  });
  return Object.fromEntries(entries);
}

function refuseBoth(service: Section, { label, composeKey = '' }: OptionRow, labels: Labels): void {
  if (labels[label] === undefined) return;
  service.fail(composeKey, `contradicts the label ${label} in deploy.labels: expected one of them`);
}

/** Replaces a name of the Compose file with the name in the cluster. Other names stay. */
function withFullName(rule: TrafficRule, { stack, services, networks }: RuleScope): TrafficRule {
  const { source } = rule;
  if (!('name' in source)) return rule;
  if (source.kind === 'service' && services.has(source.name)) {
    return { ...rule, source: { kind: 'service', name: scopedName(stack, source.name) } };
  }
  const name = networks.get(source.name);
  return name === undefined ? rule : { ...rule, source: { kind: 'network', name } };
}
