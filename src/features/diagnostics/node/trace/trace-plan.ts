// Resolves the names of a trace to the endpoint that sends, the address and the nodes on the path.

import { compareNames } from '../../../../core/natural-order.ts';
import { formatIpv4 } from '../../../../core/net/address.ts';
import { formatIp, isIpAddress, parseIp } from '../../../../core/net/ip.ts';
import { findNamed, type Named, namedTask } from '../../../../node/common/find-named.ts';
import { LocalApiError } from '../../../../node/common/local-api-error.ts';
import type { Announced } from '../../../../node/gossip/endpoint-index.ts';
import type { TraceRequest } from '../../../../protocol/messages/trace-messages.ts';
import { traitsOf } from '../../../../protocol/network-traits.ts';
import type {
  AssignmentSet,
  NetworkAssignment,
  ServiceAssignment,
} from '../../../../protocol/session-protocol.ts';
import { serviceSeenFrom } from '../service-aliases.ts';

/** Networks, services and endpoints of the cluster. */
export interface TraceNames extends Pick<AssignmentSet, 'networks' | 'services'> {
  readonly endpoints: readonly Announced[];
}

export interface TracePlan {
  readonly network: NetworkAssignment;
  /** VNI of the backends' network, for a packet from the HTTP proxy to a route's VIP. */
  readonly backendVni?: number;
  /** Endpoint that sends the packet, and the name of its task. */
  readonly source: Announced;
  readonly sourceName: string;
  /** Destination address of the packet. */
  readonly address: string;
  /** IDs of the nodes that may see the packet, with the source's node first. */
  readonly nodeIds: readonly string[];
}

/** Service, task or container, with its endpoints on all networks. */
interface Party extends Named {
  readonly endpoints: readonly Announced[];
  readonly service?: ServiceAssignment;
}

/**
 * Plans a trace. A service as the source stands for its first task. Throws a `LocalApiError` for an
 * unknown name, or sides without a common network or IP version.
 */
export function planTrace(request: TraceRequest, names: TraceNames): TracePlan {
  const parties = partiesOf(names);
  const from = findNamed('services and tasks', canonical(request.source), parties);
  const reference = canonical(destinationFor(from, request, names));
  // A packet to an unused address is a valid question.
  const to = isIpAddress(reference)
    ? parties.find(({ aliases }) => aliases?.includes(reference))
    : findNamed('services and tasks', reference, parties);
  if (from.endpoints.length === 0) {
    throw new LocalApiError(409, `Cannot trace from ${from.name}: it has no task on a network`);
  }
  const wanted =
    request.network === undefined
      ? names.networks
      : [findNamed('networks', request.network, names.networks)];
  const usable = wanted.filter((network) => !network.ingress && !network.removed);
  for (const network of usable) {
    const source = from.endpoints.find(({ record }) => record.networkId === network.id);
    const { hasRouteVips, isIsolated } = traitsOf(network);
    const routed = source && hasRouteVips && planRouted(network, source, to, names);
    if (routed) return routed;
    if (isIsolated) continue;
    const addresses = to === undefined ? [reference] : addressesOf(to, network.id);
    if (source === undefined || addresses.length === 0) continue;
    if (isIpAddress(reference) && !addresses.includes(reference)) continue;
    const address = isIpAddress(reference)
      ? reference
      : addresses.find((one) => one.includes(':') === (request.ipv6 === true));
    if (address === undefined || (address.includes(':') && source.record.address6 === undefined)) {
      throw new LocalApiError(400, `Cannot trace with IPv6: network ${network.name} has only IPv4`);
    }
    const backends = (to?.endpoints ?? []).filter(({ record }) => record.networkId === network.id);
    const nodeIds = [...new Set([source, ...backends].map(({ by }) => by.node))];
    return { network, source, sourceName: taskOf(source).name, address, nodeIds };
  }
  const shared = request.network === undefined ? 'no network' : `no network ${request.network}`;
  throw new LocalApiError(
    409,
    `Cannot trace from ${from.name} to ${to?.name ?? reference}: they share ${shared}`,
  );
}

/** Plans the only flow that the HTTP proxy's network allows: from the proxy to a routed service. */
function planRouted(
  network: NetworkAssignment,
  source: Announced,
  to: Party | undefined,
  { services, networks }: TraceNames,
): TracePlan | undefined {
  const isProxy = services.some(({ id, httpProxy }) => httpProxy && id === source.record.serviceId);
  const { http, names: [first] = [] } = to?.service ?? {};
  if (!isProxy || to === undefined || http === undefined) return undefined;
  const { vni: backendVni } = networks.find(({ id }) => id === first?.networkId) ?? network;
  const nodeIds = [...new Set([source, ...to.endpoints].map(({ by }) => by.node))];
  const sourceName = taskOf(source).name;
  return { network, backendVni, source, sourceName, address: http.vip, nodeIds };
}

/** Returns the ID of the service or container that the source's DNS finds, or else the given text. */
function destinationFor(from: Party, request: TraceRequest, names: TraceNames): string {
  const { destination, network } = request;
  const service = names.services.find(({ id }) => id === from.endpoints[0]?.record.serviceId);
  const own = service?.names ?? from.endpoints.map(({ record }) => record);
  const networkIds =
    network === undefined
      ? own.map(({ networkId }) => networkId)
      : [findNamed('networks', network, names.networks).id];
  const container = names.endpoints.find(
    ({ record }) => networkIds.includes(record.networkId) && record.names?.includes(destination, 1),
  );
  const seen = serviceSeenFrom(networkIds, destination, names.services);
  return seen?.id ?? container?.record.taskId ?? destination;
}

function canonical(reference: string): string {
  return isIpAddress(reference) ? formatIp(parseIp(reference)) : reference;
}

/** Lists the services, then the tasks and containers. Their addresses are among their aliases. */
function partiesOf({ services, endpoints }: TraceNames): Party[] {
  const sorted = endpoints.toSorted((a, b) => compareNames(taskOf(a).name, taskOf(b).name));
  const ofService = Map.groupBy(sorted, ({ record }) => record.serviceId);
  const serviceParties = services.map((service) => ({
    id: service.id,
    name: service.name,
    aliases: [
      ...service.vips.flatMap(({ address, address6 }) => [address, address6 ?? []].flat()),
      ...(service.http ? [service.http.vip] : []),
    ],
    endpoints: ofService.get(service.id) ?? [],
    service,
  }));
  const serviceIds = new Set(services.map(({ id }) => id));
  const taskParties = [...Map.groupBy(sorted, ({ record }) => record.taskId).values()].flatMap(
    (own) => {
      const [first] = own;
      if (first === undefined) return [];
      const task = taskOf(first);
      const { serviceId } = first.record;
      return {
        ...task,
        removed: serviceId !== '' && !serviceIds.has(serviceId),
        aliases: [...(task.aliases ?? []), ...own.flatMap(addressTexts)],
        endpoints: own,
      };
    },
  );
  // During an update, a draining task and its replacement have the same short name.
  const isDraining = ({ endpoints: [first] }: Party): boolean => first?.record.state === 'draining';
  const taken = new Set(
    [...serviceParties, ...taskParties.filter((task) => !isDraining(task))].map(({ name }) => name),
  );
  const renamed = (task: Party): Party =>
    isDraining(task) && taken.has(task.name) ? { ...task, name: `${task.name}.${task.id}` } : task;
  return [...serviceParties, ...taskParties.map(renamed)];
}

function taskOf({ record }: Announced): Named {
  return namedTask({ id: record.taskId, name: record.names?.[0] ?? record.taskId });
}

function addressTexts({ record }: Announced): string[] {
  return [
    formatIpv4(record.address),
    ...(record.address6 === undefined ? [] : [formatIp(record.address6)]),
  ];
}

/** Returns the addresses to which a party's name resolves on a network: its VIPs, or a task's own. */
function addressesOf({ service, endpoints }: Party, networkId: string): string[] {
  const vip = service?.vips.find((one) => one.networkId === networkId);
  if (vip !== undefined) return [vip.address, vip.address6 ?? []].flat();
  const endpoint = endpoints.find(({ record }) => record.networkId === networkId);
  return endpoint === undefined ? [] : addressTexts(endpoint);
}
