import type { EngineContainer } from '../../../io/docker/engine-objects.ts';
import { traitsOf } from '../../../protocol/network-traits.ts';
import { SERVICE_LABEL } from '../../../protocol/options/discovery-labels.ts';
import { RULE_LABELS, type RuleList } from '../../../protocol/options/traffic-rules.ts';
import type {
  DiscoveredContainer,
  NetworkAssignment,
  ServiceAssignment,
} from '../../../protocol/session-protocol.ts';
import { subnetOverlap, successorOf, TASK_LABEL } from '../../../runtime/docker/swarm-tasks.ts';
import {
  type DiscoveredMembership,
  isRequestLabel,
  readContainerLabels,
} from './container-labels.ts';

/** State of an endpoint, as announced to other nodes. Only `active` ones get new flows. */
export type ServingState = 'warm' | 'active' | 'draining';

/** Cluster state needed to resolve a container's `weft.*` labels to a service and a network. */
export interface LabelSurroundings {
  readonly services: readonly ServiceAssignment[];
  readonly networks: readonly NetworkAssignment[];
  /** Returns the ID of the cluster network behind a local Docker network, if there is one. */
  readonly clusterNetworkOf: (engineNetworkId: string) => string | undefined;
}

/** Last observed state of a container. */
export interface SeenContainer {
  readonly container: EngineContainer;
  /** True if the container has received a terminating signal. */
  readonly isLeaving: boolean;
  /** Names of the labels from the container's image, which weft must not apply. */
  readonly inherited?: readonly string[];
}

/** Result of deciding which service and network a container joins through its `weft.*` labels. */
export type LabelPlacement =
  /** The container cannot join its service in its current configuration. */
  | { readonly kind: 'refused'; readonly reason: string }
  /** The named service or network is missing. The agent still reports the container. */
  | { readonly kind: 'waiting'; readonly reason: string; readonly report: DiscoveredContainer }
  | ({ readonly kind: 'member'; readonly report: DiscoveredContainer } & DiscoveredPlace);

/** Service and network that a container has joined through its `weft.*` labels. */
export interface DiscoveredPlace {
  readonly serviceId: string;
  readonly networkId: string;
  /**
   * True if the container is a task of Docker Swarm. The agent does not report such a container,
   * because the leader would recreate a removed service for it.
   */
  readonly isSwarmTask?: true;
  /** Further networks of the service. Only a task of Docker Swarm joins several networks. */
  readonly otherNetworkIds?: readonly string[];
  /** True if the draining container still gets new flows while its service has no active backend. */
  readonly reserve?: true;
  readonly weight?: number;
  readonly state: ServingState;
  /** True if Docker has attached it to the chosen network. If not, the agent adds an interface. */
  readonly isOnNetwork: boolean;
  /** True if Docker has attached it to any cluster network, where weft already answers its DNS. */
  readonly hasNames: boolean;
}

/**
 * Decides which service and network a container joins.
 *
 * @returns undefined if the container names no service, belongs to a task, or is not running
 */
export function placeContainer(
  seen: SeenContainer,
  surroundings: LabelSurroundings,
): LabelPlacement | undefined {
  const { container, inherited = [] } = seen;
  const own = Object.entries(container.labels).filter(([name]) => !inherited.includes(name));
  const labels = Object.fromEntries(own);
  const placement = placeByLabels({ ...seen, container: { ...container, labels } }, surroundings);
  const ignored = inherited.find(isRequestLabel);
  if (ignored === undefined || !runs(container) || Object.hasOwn(labels, TASK_LABEL)) {
    return placement;
  }
  if (placement?.kind === 'member' && placement.isSwarmTask) return placement;
  // The user may have repeated a rule of the image. Joining without that rule would open the service.
  return {
    kind: 'refused',
    reason: `Cannot use the label ${ignored}: it comes from the image, expected another value on the container, or weft agent --allow-image-labels`,
  };
}

function placeByLabels(
  seen: SeenContainer,
  surroundings: LabelSurroundings,
): LabelPlacement | undefined {
  const { container } = seen;
  const read = Object.hasOwn(container.labels, TASK_LABEL)
    ? undefined
    : readContainerLabels(container.labels, storedRules(container, surroundings));
  if (!runs(container)) return undefined;
  if (read === undefined) return placeSwarmTask(seen, surroundings);
  if ('problem' in read) return { kind: 'refused', reason: read.problem };
  const { membership } = read;
  const service = surroundings.services.find(({ name }) => name === membership.service);
  const network = chooseNetwork(container, membership, service, surroundings);
  if ('reason' in network) return { kind: 'refused', reason: network.reason };
  const { name: networkName, known } = network;
  const isOnNetwork = known !== undefined && isOn(container, known.id, surroundings);
  const obstacle = isOnNetwork ? undefined : interfaceObstacle(container);
  if (obstacle !== undefined) return { kind: 'refused', reason: obstacle };
  const state = servingState(seen);
  const reportAs = (serves: boolean): DiscoveredContainer => ({
    id: container.id,
    name: container.name,
    service: membership.service,
    network: networkName,
    ports: membership.ports,
    ...(membership.access && { access: membership.access }),
    serves,
  });
  const reason = whyWaiting(membership.service, service, networkName, known);
  if (reason !== undefined || service === undefined || known === undefined) {
    return { kind: 'waiting', reason: reason ?? '', report: reportAs(false) };
  }
  return {
    kind: 'member',
    serviceId: service.id,
    networkId: known.id,
    ...(membership.weight === undefined ? {} : { weight: membership.weight }),
    state,
    isOnNetwork,
    hasNames: container.endpoints.some(
      ({ networkId }) => surroundings.clusterNetworkOf(networkId) !== undefined,
    ),
    report: reportAs(state === 'active'),
  };
}

/** Returns the rules that a container's service already has, as labels. */
function storedRules(
  { labels }: EngineContainer,
  { services }: LabelSurroundings,
): Record<string, string> {
  const rules = services.find(({ name }) => name === labels[SERVICE_LABEL]?.trim())?.rules;
  return Object.fromEntries(
    Object.entries(RULE_LABELS).flatMap(([list, label]) => {
      const text = rules?.[list as RuleList];
      return text === undefined ? [] : [[label, text]];
    }),
  );
}

/**
 * Places a task of Docker Swarm in the service that replaces the task's service, on all networks.
 *
 * @returns undefined if no service with a network replaces the task's service
 */
function placeSwarmTask(
  seen: SeenContainer,
  { services, networks: known }: LabelSurroundings,
): LabelPlacement | undefined {
  const { container } = seen;
  const service = successorOf(container, services);
  if (service === undefined) return undefined;
  const networks = networkIdsOf(service).flatMap(
    (id) => known.find((network) => network.id === id && !network.ingress) ?? [],
  );
  const [first, ...others] = networks;
  if (first === undefined) return undefined;
  const reason = interfaceObstacle(container) ?? subnetOverlap(container, networks);
  if (reason !== undefined) return { kind: 'refused', reason };
  const own = servingState(seen);
  const isReserve = own === 'active' && service.migration?.phase === 'takeover';
  const state = isReserve ? 'draining' : own;
  const { id, name } = container;
  const serves = state === 'active';
  return {
    kind: 'member',
    serviceId: service.id,
    networkId: first.id,
    isSwarmTask: true,
    otherNetworkIds: others.map((network) => network.id),
    ...(isReserve ? { reserve: true } : {}),
    state,
    isOnNetwork: false,
    hasNames: false,
    report: { id, name, service: service.name, network: first.name, ports: [], serves },
  };
}

/** Checks whether a container has a running process, and therefore a network namespace. */
function runs({ isRunning, pid }: EngineContainer): boolean {
  return isRunning && pid > 0;
}

/**
 * Returns a container's load-balancing state. An active container is neither paused nor stopping,
 * and is healthy or has no health check.
 */
function servingState({ container, isLeaving }: SeenContainer): ServingState {
  if (isLeaving || container.isPaused) return 'draining';
  if (container.health === 'starting') return 'warm';
  return container.health === undefined || container.health === 'healthy' ? 'active' : 'draining';
}

type NetworkChoice =
  | { readonly name: string; readonly known: NetworkAssignment | undefined }
  | { readonly reason: string };

/**
 * Chooses the network on which a container joins its service. The order of preference is:
 * 1. the network in the container's label;
 * 2. the container's only weft network;
 * 3. a network of the service that the container is attached to;
 * 4. the service's first network.
 */
function chooseNetwork(
  container: EngineContainer,
  { service: serviceName, network: asked }: DiscoveredMembership,
  service: ServiceAssignment | undefined,
  { networks, clusterNetworkOf }: LabelSurroundings,
): NetworkChoice {
  const usable = networks.filter(({ removed }) => removed !== true);
  if (asked !== undefined) {
    const known = usable.find(({ name }) => name === asked);
    const reason = known && traitsOf(known).reserved?.reason;
    return reason === undefined
      ? { name: asked, known }
      : { reason: `Cannot join service ${serviceName} on network ${asked}: ${reason}` };
  }
  const on = new Set(container.endpoints.map(({ networkId }) => clusterNetworkOf(networkId)));
  const own = usable.filter(({ id }) => on.has(id));
  const [only, ...others] = own;
  if (only !== undefined && others.length === 0) return { name: only.name, known: only };
  const ofService = (service === undefined ? [] : networkIdsOf(service)).flatMap(
    (id) => usable.find((network) => network.id === id && !network.ingress) ?? [],
  );
  const chosen = ofService.find(({ id }) => on.has(id)) ?? ofService[0];
  if (chosen !== undefined) return { name: chosen.name, known: chosen };
  const why =
    service === undefined
      ? `there is no service ${serviceName} yet`
      : `service ${serviceName} is on no network of its own`;
  return {
    reason: `Cannot determine the network of container ${container.name}: ${why}, and it is on ${own.length} networks of weft, expected the label weft.network`,
  };
}

/** Returns the IDs of a service's networks, in the service's order. */
function networkIdsOf({ names, vips }: ServiceAssignment): readonly string[] {
  return (names ?? vips).map(({ networkId }) => networkId);
}

function isOn(
  { endpoints }: EngineContainer,
  networkId: string,
  { clusterNetworkOf }: LabelSurroundings,
): boolean {
  return endpoints.some((endpoint) => clusterNetworkOf(endpoint.networkId) === networkId);
}

/** Returns the reason, if any, why the agent cannot add an interface to a container. */
function interfaceObstacle({ name, networkMode, sandboxKey }: EngineContainer): string | undefined {
  const what = `Cannot give container ${name} an interface`;
  if (networkMode === 'host') {
    return `${what}: it shares the host's network (--network host), expected a container with a network of its own`;
  }
  if (networkMode.startsWith('container:')) {
    return `${what}: it shares the network of another container, expected the labels on that one`;
  }
  return sandboxKey === '' ? `${what}: the engine reports no network namespace` : undefined;
}

/** Describes the missing service or network that a container waits for, if any. */
export function whyWaiting(
  serviceName: string,
  service: ServiceAssignment | undefined,
  networkName: string,
  network: NetworkAssignment | undefined,
): string | undefined {
  if (network === undefined) return `network ${networkName} does not exist`;
  if (service === undefined) return `service ${serviceName} does not exist yet`;
  if (networkIdsOf(service).includes(network.id)) return undefined;
  return `service ${serviceName} is not on network ${networkName}`;
}
