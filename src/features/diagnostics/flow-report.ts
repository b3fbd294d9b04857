import type { EjectedBackend } from '../../core/ejection.ts';
import { formatIp, formatIpPort, type Ip, parseIp } from '../../core/net/ip.ts';
import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP, PROTO_UDP } from '../../core/net/packet.ts';
import type { EntryRecord } from '../../fast-path/entry-table.ts';
import { findNamed, type Named } from '../../node/common/find-named.ts';
import {
  FLOWS_PER_PAGE,
  type FlowPage,
  type FlowRequest,
  type FlowView,
} from '../../protocol/messages/diagnostic-messages.ts';
import type { FlowRecord } from '../../routing-mesh/flow-listing.ts';
import { HOST_SCOPE } from '../../routing-mesh/verdict.ts';
import { EntryFlows, type ListedFlow } from './entry-flows.ts';

/** Maximum number of slots scanned per page. This many free slots take about a millisecond. */
const SLOTS_PER_PAGE = 65_536;

export interface FlowEndpoint {
  readonly networkId: string;
  readonly address: Ip;
  readonly address6?: Ip;
  readonly taskId: string;
  readonly serviceId: string;
}

/** Cluster objects that this node knows, for translating the addresses of flows to names. */
export interface FlowNames {
  readonly networks: readonly (Named & { readonly vni: number; readonly ingress: boolean })[];
  readonly services: readonly (Named & {
    readonly vips: readonly {
      readonly networkId: string;
      readonly address: string;
      readonly address6?: string;
    }[];
    readonly ingressVip?: string;
    readonly ingressVip6?: string;
    /** Host-local VIPs through which this host forwards the service's host-mode published ports. */
    readonly hostVips?: readonly string[];
  })[];
  /** Tasks whose names this node knows. The flow listing shows other tasks by id. */
  readonly tasks: readonly Named[];
  readonly endpoints: readonly FlowEndpoint[];
}

/** Read access to the data plane's connection tracking table and to the fast path's entries. */
export interface FlowSource {
  readonly capacity: number;
  read(slot: number, nowMs: number): FlowRecord | undefined;
  /** Lists the fast path's entries in the order of their slots. Absent without a fast path. */
  entries?(nowMs: number): readonly EntryRecord[];
}

type Matches = (flow: ListedFlow) => boolean;

/** Placeholder VNI for a network that this node does not know. Matches no flow. */
const NO_SCOPE = -1;

const PROTOCOL_NAMES: ReadonlyMap<number, string> = new Map([
  [PROTO_TCP, 'tcp'],
  [PROTO_UDP, 'udp'],
  [PROTO_ICMP, 'icmp'],
  [PROTO_ICMPV6, 'icmpv6'],
]);

/**
 * Returns the next page of matching flows. The scan is bounded, so even an empty page may have a
 * next one. A cursor beyond the flow table selects a fast path slot, for direct flows.
 *
 * @param nowMs - Time since the Unix epoch.
 * @throws {LocalApiError} for an unknown network, task or service, with the known names
 */
export function flowPage(
  table: FlowSource,
  names: FlowNames,
  request: FlowRequest,
  nowMs: number,
): FlowPage {
  const matches = flowFilter(request, names);
  const describe = flowDescriber(names);
  const limit = Math.min(request.limit, FLOWS_PER_PAGE);
  const end = Math.min(table.capacity, request.cursor + SLOTS_PER_PAGE);
  const fastPath = new EntryFlows(table.entries?.(nowMs) ?? []);
  const flows: FlowView[] = [];
  let slot = request.cursor;
  for (; slot < end && flows.length < limit; slot++) {
    const flow = table.read(slot, nowMs);
    // A load-balanced flow has two entries, one per direction. Skip the reverse entry.
    if (flow === undefined || flow.kind === 'reverse' || !matches(flow)) continue;
    flows.push(describe(fastPath.complete(flow)));
  }
  if (slot < table.capacity) return { flows, next: slot };

  const endpoints = endpointKeysOf(names, () => true);
  const isEndpoint = (scope: number, address: Ip) => endpoints.has(addressKey(scope, address));
  for (const [entrySlot, flow] of fastPath.direct(slot - table.capacity, isEndpoint)) {
    if (!matches(flow)) continue;
    if (flows.length === limit) return { flows, next: table.capacity + entrySlot };
    flows.push(describe(flow));
  }
  return { flows };
}

/** Marks the flows of ejected backends on a page, and lists those backends on the first page. */
export function withEjected(
  page: FlowPage,
  all: readonly EjectedBackend[],
  names: FlowNames,
  { service, cursor }: FlowRequest,
): FlowPage {
  const only = service === undefined ? undefined : findNamed('services', service, names.services);
  const ejected = all.filter((backend) => only === undefined || backend.service === only.name);
  if (ejected.length === 0) return page;
  const ids = new Set(ejected.map(({ taskId }) => taskId));
  const flows = page.flows.map((flow) =>
    ids.has(flow.taskId ?? '') ? { ...flow, ejected: true as const } : flow,
  );
  return { ...page, flows, ...(cursor === 0 && { ejected }) };
}

function flowFilter({ network, task, service }: FlowRequest, names: FlowNames): Matches {
  const filters: Matches[] = [];
  if (network !== undefined) filters.push(ofNetwork(network, names));
  if (task !== undefined) filters.push(ofTask(task, names));
  if (service !== undefined) filters.push(ofService(service, names));
  return (flow) => filters.every((matches) => matches(flow));
}

function ofNetwork(reference: string, { networks }: FlowNames): Matches {
  const { vni, ingress } = findNamed('networks', reference, networks);
  const scopes = ingress ? [vni, HOST_SCOPE] : [vni];
  return ({ scope, outScope }) => scopes.includes(scope) || scopes.includes(outScope || scope);
}

function ofTask(reference: string, names: FlowNames): Matches {
  const known = new Map(
    names.endpoints.map(({ taskId }) => [taskId, { id: taskId, name: taskId }]),
  );
  const tasks = [
    ...new Map<string, Named>([
      ...known,
      ...names.tasks.map((one) => [one.id, one] as const),
    ]).values(),
  ];
  const { id } = findNamed('tasks', reference, tasks);
  const ends = endpointKeysOf(names, ({ taskId }) => taskId === id);
  return (flow) => ends.has(clientKey(flow)) || ends.has(backendKey(flow));
}

function ofService(reference: string, names: FlowNames): Matches {
  const { id } = findNamed('services', reference, names.services);
  const vips = vipNames({ ...names, services: names.services.filter((one) => one.id === id) });
  const ends = endpointKeysOf(names, ({ serviceId }) => serviceId === id);
  return (flow) =>
    flow.kind === 'return' || flow.isDirect
      ? ends.has(backendKey(flow))
      : serviceOf(flow, vips) !== undefined;
}

function flowDescriber(names: FlowNames): (flow: ListedFlow) => FlowView {
  const networkNames = new Map(names.networks.map(({ vni, name }) => [vni, name]));
  const taskNames = new Map(names.tasks.map(({ id, name }) => [id, name]));
  const services = vipNames(names);
  const serviceNames = new Map(names.services.map(({ id, name }) => [id, name]));
  const endpoints = new Map<string, FlowEndpoint>();
  const vnis = vnisOf(names);
  for (const end of names.endpoints) {
    for (const key of keysOf(end, vnis)) endpoints.set(key, end);
  }
  return (flow) => {
    const { taskId, serviceId = '' } = endpoints.get(backendKey(flow)) ?? {};
    const task = taskNames.get(taskId ?? '');
    const common = {
      protocol: PROTOCOL_NAMES.get(flow.protocol) ?? String(flow.protocol),
      network: networkNames.get(flow.outScope || flow.scope) ?? String(flow.outScope || flow.scope),
      ...(taskId === undefined ? {} : { taskId }),
      ...(task === undefined ? {} : { task }),
      state: flow.state,
      gone: flow.gone,
      ageMs: flow.ageMs,
      idleMs: flow.idleMs,
      ...(flow.fastPath && { fastPath: flow.fastPath }),
    };
    if (flow.kind === 'return') {
      return {
        way: 'return',
        client: formatIpPort(flow.destination, flow.destinationPort),
        backend: formatIpPort(flow.source, flow.sourcePort),
        via: formatIpPort(flow.vtep, flow.vtepPort),
        ...common,
      };
    }
    const service = flow.isDirect ? serviceNames.get(serviceId) : serviceOf(flow, services);
    const hasVip = flow.destination !== flow.newDestination;
    return {
      way: wayOf(flow, services),
      client: formatIpPort(flow.source, flow.sourcePort),
      ...(hasVip ? { vip: formatIpPort(flow.destination, flow.destinationPort) } : {}),
      backend: formatIpPort(flow.newDestination, flow.newDestinationPort),
      ...(service === undefined ? {} : { service }),
      ...common,
    };
  };
}

/** Returns service names by VIP and VNI, or by VIP and `HOST_SCOPE` for a published port. */
function vipNames(names: FlowNames): ReadonlyMap<string, string> {
  const vnis = vnisOf(names);
  const found = new Map<string, string>();
  const add = (scope: number, vips: readonly (string | undefined)[], name: string): void => {
    for (const vip of vips) if (vip !== undefined) found.set(addressKey(scope, parseIp(vip)), name);
  };
  for (const { name, vips, ingressVip, ingressVip6, hostVips = [] } of names.services) {
    for (const { networkId, address, address6 } of vips) {
      add(vnis.get(networkId) ?? NO_SCOPE, [address, address6], name);
    }
    add(HOST_SCOPE, [ingressVip, ingressVip6, ...hostVips], name);
  }
  return found;
}

function endpointKeysOf(
  names: FlowNames,
  isWanted: (endpoint: FlowEndpoint) => boolean,
): ReadonlySet<string> {
  const vnis = vnisOf(names);
  return new Set(names.endpoints.filter(isWanted).flatMap((endpoint) => keysOf(endpoint, vnis)));
}

function vnisOf({ networks }: FlowNames): ReadonlyMap<string, number> {
  return new Map(networks.map(({ id, vni }) => [id, vni]));
}

/** Returns `VNI/address` for each address of an endpoint, unless its network is unknown. */
function keysOf(
  { networkId, address, address6 }: FlowEndpoint,
  vnis: ReadonlyMap<string, number>,
): string[] {
  const vni = vnis.get(networkId);
  if (vni === undefined) return [];
  const addresses = address6 === undefined ? [address] : [address, address6];
  return addresses.map((one) => addressKey(vni, one));
}

function clientKey(flow: ListedFlow): string {
  return addressKey(flow.scope, flow.kind === 'return' ? flow.destination : flow.source);
}

function backendKey({ kind, scope, source, outScope, newDestination }: ListedFlow): string {
  return kind === 'return' ? addressKey(scope, source) : addressKey(outScope, newDestination);
}

/** Names the service. For a flow from the host, published ports precede the network's VIPs. */
function serviceOf(
  { scope, outScope, destination }: ListedFlow,
  services: ReadonlyMap<string, string>,
): string | undefined {
  const own = services.get(addressKey(scope, destination));
  return (
    own ?? (scope === HOST_SCOPE ? services.get(addressKey(outScope, destination)) : undefined)
  );
}

function wayOf(
  { isDirect, scope, outScope, destination, newDestination }: ListedFlow,
  services: ReadonlyMap<string, string>,
): FlowView['way'] {
  if (isDirect) return 'direct';
  if (scope !== HOST_SCOPE) return 'vip';
  const isOnNetwork = services.has(addressKey(outScope, destination));
  return isOnNetwork || destination === newDestination ? 'host' : 'published';
}

function addressKey(scope: number, address: Ip): string {
  return `${scope}/${formatIp(address)}`;
}
