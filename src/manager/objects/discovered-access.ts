// Traffic rules and port restrictions of discovered services, from the labels of their containers.

import type { Labels } from '../../core/docker-api.ts';
import { hasSameAccess } from '../../core/options/access-labels.ts';
import { PUBLISH_LABEL } from '../../core/options/port-restrictions.ts';
import { RULE_LABELS, serviceRulesOf } from '../../core/options/traffic-rules.ts';
import type { DiscoveredContainer } from '../../protocol/session-protocol.ts';
import type { StateView } from '../state/cluster-state.ts';

/**
 * Applies the access labels of containers to the labels of their service. The service keeps its
 * labels while a container still requests them. Containers without access labels change nothing,
 * so a service does not open when its labeled containers stop.
 */
export function withRequestedAccess(
  labels: Labels,
  containers: readonly DiscoveredContainer[],
): Labels {
  const choices = containers.flatMap(({ access }) => (access ? [applied(labels, access)] : []));
  return choices.some((one) => hasSameAccess(one, labels)) ? labels : (choices[0] ?? labels);
}

/** Checks whether a service's labels have the access labels of a container. */
export function hasRequestedAccess(
  labels: Labels | undefined,
  { access }: DiscoveredContainer,
): boolean {
  return access === undefined || hasSameAccess(applied(labels ?? {}, access), labels ?? {});
}

/** Finds a container whose labels would undo the access labels of a discovered service. */
export function findOverridingContainer(
  view: StateView,
  name: string,
  labels: Labels = {},
): DiscoveredContainer | undefined {
  const containers = [...view.all('labelled')]
    .flatMap((record) => record.containers)
    .filter(({ service, access }) => service === name && access !== undefined);
  return containers.some((one) => hasRequestedAccess(labels, one)) ? undefined : containers[0];
}

/** Replaces all rules if `access` has any, and the port restrictions if `access` has them. */
function applied(labels: Labels, access: Labels): Labels {
  const rules: readonly string[] = serviceRulesOf(access) ? Object.values(RULE_LABELS) : [];
  const names = [...rules, ...(access[PUBLISH_LABEL] === undefined ? [] : [PUBLISH_LABEL])];
  return Object.fromEntries([
    ...Object.entries(labels).filter(([name]) => !names.includes(name)),
    ...Object.entries(access).filter(([name]) => names.includes(name)),
  ]);
}
