import type { EngineContainer } from '../io/docker/engine-objects.ts';
import type {
  DiscoveredContainer,
  NetworkAssignment,
  ServiceAssignment,
} from '../manager/protocol/session-protocol.ts';
import { type DiscoveredMembership, readContainerLabels } from './container-labels.ts';

/** Whether a container takes flows: as other nodes are told of its endpoint. */
export type ServingState = 'warm' | 'active' | 'draining';

/** What the place of a container follows from, besides itself. */
export interface LabelSurroundings {
  readonly services: readonly ServiceAssignment[];
  readonly networks: readonly NetworkAssignment[];
  /** Id of the cluster's network that one of the engine stands for; undefined if it stands for none. */
  readonly clusterNetworkOf: (engineNetworkId: string) => string | undefined;
}

/** A container as it was seen last. */
export interface SeenContainer {
  readonly container: EngineContainer;
  /** It was sent a signal that ends it. */
  readonly isLeaving: boolean;
}

/** What is to become of a container whose labels name a service. */
export type LabelPlacement =
  /** Nothing, as long as it is like this. */
  | { readonly kind: 'refused'; readonly reason: string }
  /** The manager is told of it; what is missing may come. */
  | { readonly kind: 'waiting'; readonly reason: string; readonly report: DiscoveredContainer }
  | ({ readonly kind: 'member'; readonly report: DiscoveredContainer } & DiscoveredPlace);

/** Where a container is part of its service. */
export interface DiscoveredPlace {
  readonly serviceId: string;
  readonly networkId: string;
  readonly weight?: number;
  readonly state: ServingState;
  /** Whether the engine has put it on that network; if not, the agent does. */
  readonly isOnNetwork: boolean;
  /** Whether it is on any network of the cluster by its engine: then it asks there for names. */
  readonly hasNames: boolean;
}

/** The label of containers that weft starts: their tasks say what they are part of. */
const TASK_LABEL = 'weft.task';

/**
 * Decides what becomes of a container.
 *
 * @returns undefined if it is none of the labels' business: it names no service, or does not run
 */
export function placeContainer(
  seen: SeenContainer,
  surroundings: LabelSurroundings,
): LabelPlacement | undefined {
  const { container } = seen;
  const read = Object.hasOwn(container.labels, TASK_LABEL)
    ? undefined
    : readContainerLabels(container.labels);
  if (read === undefined || !runs(container)) return undefined;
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
    serves,
  });
  const reason = missing(membership.service, service, networkName, known);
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

/** Whether it has a network namespace that is its own for as long as it runs. */
function runs({ isRunning, pid }: EngineContainer): boolean {
  return isRunning && pid > 0;
}

/** A container that is healthy, or has no check, and neither rests nor ends takes flows. */
function servingState({ container, isLeaving }: SeenContainer): ServingState {
  if (isLeaving || container.isPaused) return 'draining';
  if (container.health === 'starting') return 'warm';
  return container.health === undefined || container.health === 'healthy' ? 'active' : 'draining';
}

type NetworkChoice =
  | { readonly name: string; readonly known: NetworkAssignment | undefined }
  | { readonly reason: string };

/**
 * The network by which a container is part of its service: the one that its label says, the only one of
 * weft that it is on, or of those of the service one that it is on, or the first.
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
    return known?.ingress === true
      ? {
          reason: `Cannot join service ${serviceName} on network ${asked}: the routing mesh is on it, and nothing else`,
        }
      : { name: asked, known };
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
    reason: `Cannot tell the network of container ${container.name}: ${why}, and it is on ${own.length} networks of weft, expected the label weft.network`,
  };
}

/** The networks of a service, in its order. */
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

/** Why the agent cannot add an interface to a container; undefined if it can. */
function interfaceObstacle({ name, networkMode, sandboxKey }: EngineContainer): string | undefined {
  const what = `Cannot give container ${name} an interface`;
  if (networkMode === 'host') {
    return `${what}: it shares the host's network (--network host), expected a container with a network of its own`;
  }
  if (networkMode.startsWith('container:')) {
    return `${what}: it shares the network of another container, expected the labels on that one`;
  }
  return sandboxKey === '' ? `${what}: the engine tells of no network namespace` : undefined;
}

/** What a container waits for; undefined if for nothing. */
function missing(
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
