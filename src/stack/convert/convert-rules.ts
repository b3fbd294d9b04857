import type { Labels } from '../../core/docker-api.ts';
import { readRules } from '../../core/options/access-labels.ts';
import {
  formatRules,
  RULE_LABELS,
  type RuleList,
  type TrafficRule,
} from '../../core/options/traffic-rules.ts';
import { scopedName } from '../namespace.ts';
import type { Section } from '../section.ts';
import { textOf } from '../tree.ts';

/** Extension fields of a Compose service, by the list of rules that each sets. */
export const RULE_KEYS: Readonly<Record<RuleList, string>> = {
  allowFrom: 'x-weft-allow-from',
  denyFrom: 'x-weft-deny-from',
  trialAllowFrom: 'x-weft-trial-allow-from',
  trialDenyFrom: 'x-weft-trial-deny-from',
};

/** Services and networks of a Compose file, which its rules may name. */
export interface RuleScope {
  readonly stack: string;
  /** Names of the services in the Compose file. */
  readonly services: ReadonlySet<string>;
  /** Map from each network's name in the Compose file to its name in the cluster. */
  readonly networks: ReadonlyMap<string, string>;
}

/**
 * Converts the rules of a Compose service to service labels.
 *
 * @param labels - Labels under `deploy.labels`.
 */
export function convertRules(service: Section, labels: Labels, scope: RuleScope): Labels {
  const entries = Object.entries(RULE_KEYS).flatMap(([list, key]) => {
    if (!service.node.entries.has(key)) return [];
    const label = RULE_LABELS[list as RuleList];
    if (labels[label] !== undefined) {
      service.fail(key, `contradicts the label ${label} in deploy.labels: expected one of them`);
    }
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
