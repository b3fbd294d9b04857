import { nearestName } from '../../core/nearest-name.ts';
import type { Labels } from '../../protocol/docker/docker-api.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import {
  isOwnLookalike,
  LABEL_WARNING,
  looksLikeSetting,
  protectiveNameOf,
} from '../../protocol/options/access-labels.ts';
import { HOST_REACH_LABEL } from '../../protocol/options/cluster-labels.ts';
import { HOST_OPTIONS } from '../../protocol/options/host-config-labels.ts';
import { ENCRYPTED_OPTION, NETWORK_OPTIONS } from '../../protocol/options/network-options.ts';
import type { OptionRow } from '../../protocol/options/option.ts';
import { OPTIONS } from '../../protocol/options/option-tables.ts';
import { isContainerWeight } from '../../protocol/options/service-policies.ts';

type Kind = 'cluster' | 'config' | 'container' | 'network' | 'node' | 'secret' | 'service';

/** Protective settings besides the rules and the restricted ports. */
const PROTECTIVE_NAMES = [
  HOST_REACH_LABEL,
  `weft.${ENCRYPTED_OPTION}`,
  HOST_OPTIONS.securityOpt.label,
];

/** Options that are labels. Those of a network are driver options. */
const LABEL_ROWS: Readonly<Partial<Record<Kind, readonly OptionRow[]>>> = {
  ...OPTIONS,
  network: [],
};

/** Labels in the `weft.` namespace that each kind of object supports. */
const KNOWN_LABELS: Readonly<Partial<Record<Kind, readonly string[]>>> = {
  cluster: OPTIONS.cluster.map(({ label }) => label),
  container: OPTIONS.container.map(({ label }) => label),
  service: OPTIONS.service.map(({ label }) => label),
};

const ALL_NAMES = [...Object.values(KNOWN_LABELS).flat(), ...NETWORK_OPTIONS];

/**
 * Refuses a value that its option's row refuses, and a new label that has no effect, but resembles a
 * protective setting. Users may choose any other name, also in the `weft.` namespace.
 */
export function checkReservedLabels(kind: Kind, requested: Labels = {}, stored: Labels = {}): void {
  const field = kind === 'container' ? 'TaskTemplate.ContainerSpec.Labels' : 'Labels';
  for (const { label, refusal } of LABEL_ROWS[kind] ?? []) {
    const text = requested[label];
    if (text === undefined) continue;
    const message = refusal?.(`${field}["${label}"]`, text, stored[label]);
    if (message !== undefined) throw invalid(message, field);
  }
  for (const name of Object.keys(requested)) {
    if (KNOWN_LABELS[kind]?.includes(name) || Object.hasOwn(stored, name)) continue;
    const meant = protectiveNameOf(name, PROTECTIVE_NAMES);
    if (meant === undefined) continue;
    throw invalid(
      `Invalid ${field}[${JSON.stringify(name)}]: weft has no such label for a ${kind}, expected ${placeOf(kind, meant, name)}`,
      field,
    );
  }
}

/** Describes the new labels of an object that look like settings of weft, but have no effect. */
export function unusedLabelWarnings(
  kind: Kind,
  labels: Labels = {},
  stored: Labels = {},
): string[] {
  const known = KNOWN_LABELS[kind] ?? [];
  return Object.entries(labels).flatMap(([name, value]) => {
    if (value === stored[name] || !looksLikeSetting(name)) return [];
    const warning = `${LABEL_WARNING}${name} has no effect on a ${kind}`;
    if (kind === 'service' && isContainerWeight(name, value)) {
      return `${warning} with the value ${value}: expected rules such as slot=1:${value}`;
    }
    if (known.includes(name)) return [];
    const prefixed = isOwnLookalike(name) ? `weft.${name}` : name.replace(/^x-weft-/, 'weft.');
    const meant = nearestName(prefixed, ALL_NAMES);
    return meant === undefined
      ? warning
      : `${warning}: did you mean ${placeOf(kind, meant, name)}?`;
  });
}

/** Names the setting that a label `given` means, and its place unless this kind of object has it. */
function placeOf(kind: Kind, setting: string, given: string): string {
  if (KNOWN_LABELS[kind]?.includes(setting)) return setting;
  const option = NETWORK_OPTIONS.find((one) => [one, `weft.${one}`].includes(setting));
  const name = (option ?? setting) === given ? 'of that name' : (option ?? setting);
  if (KNOWN_LABELS.service?.includes(setting)) {
    return `a service label ${name} (--label, or deploy.labels)`;
  }
  if (KNOWN_LABELS.container?.includes(setting)) {
    return `a container label ${name} (--container-label, or labels outside deploy)`;
  }
  if (option === undefined) return `a cluster label ${name}`;
  return `a driver option ${name} (--opt, or driver_opts of a network)`;
}
