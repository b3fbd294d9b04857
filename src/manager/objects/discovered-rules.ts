import type { Labels } from '../../protocol/docker/docker-api.ts';
import {
  type PortConfig,
  replicasOf,
  type ServiceSpec,
} from '../../protocol/docker/service-spec.ts';
import { invalid, preconditionFailed } from '../../protocol/http/manager-error.ts';
import { hasSameAccess } from '../../protocol/options/access-labels.ts';
import { PUBLISH_LABEL } from '../../protocol/options/port-restrictions.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { RULE_LABELS, serviceRulesOf } from '../../protocol/options/traffic-rules.ts';
import type { DiscoveredContainer } from '../../protocol/session-protocol.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';

/** An image or the process runtime turns a discovered service into an ordinary one. */
export function staysDiscovered({ labelled }: ServiceRecord, requested: ServiceSpec): boolean {
  const { Image = '' } = requested.TaskTemplate.ContainerSpec;
  return labelled !== undefined && Image === '' && runtimeOf(requested.Labels) === 'docker';
}

/**
 * Refuses a change of the replicas, ports, networks or rules, which the containers determine.
 * `requested` has network IDs instead of names.
 */
export function checkDiscoveredUpdate(
  view: StateView,
  { spec }: ServiceRecord,
  requested: ServiceSpec,
): void {
  const name = spec.Name ?? '';
  const what = `service ${name} exists for containers with the label weft.service=${name}`;
  if (replicasOf(requested) > 0) {
    throw invalid(
      `Cannot scale service ${name} to ${replicasOf(requested)}: ${what}, and has no image to run. Start more containers, or give the service an image`,
      'Mode.Replicated.Replicas',
    );
  }
  if (endpointOf(requested) !== endpointOf(spec)) {
    throw invalid(
      `Cannot change how service ${name} is published: ${what}, and their label weft.port sets the ports`,
      'EndpointSpec',
    );
  }
  if (networksOf(requested) !== networksOf(spec)) {
    throw invalid(
      `Cannot change the networks of service ${name}: ${what}, and their label weft.network sets the networks`,
      'TaskTemplate.Networks',
    );
  }
  const container = findOverridingContainer(view, name, requested.Labels);
  if (container !== undefined && !hasSameAccess(spec.Labels, requested.Labels)) {
    throw invalid(
      `Cannot change who reaches service ${name}: ${what}, and the labels of container ${container.name} set the rules`,
      'Labels',
    );
  }
}

function endpointOf({ EndpointSpec: { Mode, Ports = [] } = {} }: ServiceSpec): string {
  return JSON.stringify([Mode === 'dnsrr', ...Ports.map(portText).sort()]);
}

function portText({ Protocol, TargetPort, PublishedPort, PublishMode }: PortConfig): string {
  return `${PublishMode} ${PublishedPort}:${TargetPort}/${Protocol}`;
}

function networksOf({ TaskTemplate: { Networks = [] } }: ServiceSpec): string {
  return Networks.map(({ Target }) => Target)
    .sort()
    .join(' ');
}

/** Numbers of the containers that joined one service by their `weft.service` label. */
export interface DiscoveredCount {
  /** Containers that nodes have reported. */
  readonly all: number;
  /** Those that are on ready nodes and may receive new connections. */
  readonly serving: number;
}

/** Returns the counts by service name. */
export function discoveredCounts(view: StateView): ReadonlyMap<string, DiscoveredCount> {
  const counts = new Map<string, DiscoveredCount>();
  for (const { id, containers } of view.all('labelled')) {
    const isReady = view.find('nodes', id)?.state === 'ready';
    for (const { service, serves } of containers) {
      const { all, serving } = counts.get(service) ?? { all: 0, serving: 0 };
      counts.set(service, { all: all + 1, serving: serving + Number(isReady && serves) });
    }
  }
  return counts;
}

/** Refuses a removal while containers exist. A pass would recreate it with new addresses. */
export function refuseIfDiscovered(view: StateView, { labelled, spec }: ServiceRecord): void {
  const name = spec.Name ?? '';
  const count = labelled === undefined ? 0 : (discoveredCounts(view).get(name)?.all ?? 0);
  if (count === 0) return;
  throw preconditionFailed(
    `service ${name} exists for ${count} container(s) with the label weft.service=${name}: remove them, or their nodes, first`,
  );
}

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
function findOverridingContainer(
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
