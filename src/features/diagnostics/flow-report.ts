import type { EjectedBackend } from '../../core/ejection.ts';
import { formatIpPort, type Ip } from '../../core/net/ip.ts';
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
import { AddressOwners, type ClusterNames, type Owner } from './address-owners.ts';
import { EntryFlows, type ListedFlow } from './entry-flows.ts';

/** Maximum number of slots scanned per page. This many free slots take about a millisecond. */
const SLOTS_PER_PAGE = 65_536;

/** Cluster objects that this node knows, for translating the addresses of flows to names. */
export interface FlowNames extends ClusterNames {
  /** Tasks whose names this node knows. The flow listing shows other tasks by id. */
  readonly tasks: readonly Named[];
}

/** Read access to the data plane's connection tracking table and to the fast path's entries. */
export interface FlowSource {
  readonly capacity: number;
  read(slot: number, nowMs: number): FlowRecord | undefined;
  /** Lists the fast path's entries in the order of their slots. Absent without a fast path. */
  entries?(nowMs: number): readonly EntryRecord[];
}

type Matches = (flow: ListedFlow) => boolean;

const isTask = ({ kind }: Owner): boolean => kind === 'endpoint';
const isVip = ({ kind }: Owner): boolean => kind === 'vip';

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
  const owners = new AddressOwners(names);
  const matches = flowFilter(request, names, owners);
  const describe = flowDescriber(names, owners);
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

  const isEndpoint = (scope: number, address: Ip) => owners.at(scope, address).some(isTask);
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

function flowFilter(
  { network, task, service }: FlowRequest,
  names: FlowNames,
  owners: AddressOwners,
): Matches {
  const filters: Matches[] = [];
  if (network !== undefined) filters.push(ofNetwork(network, names));
  if (task !== undefined) filters.push(ofTask(task, names, owners));
  if (service !== undefined) filters.push(ofService(service, names, owners));
  return (flow) => filters.every((matches) => matches(flow));
}

function ofNetwork(reference: string, { networks }: FlowNames): Matches {
  const { vni, ingress } = findNamed('networks', reference, networks);
  const scopes = ingress ? [vni, HOST_SCOPE] : [vni];
  return ({ scope, outScope }) => scopes.includes(scope) || scopes.includes(outScope || scope);
}

function ofTask(reference: string, names: FlowNames, owners: AddressOwners): Matches {
  const unnamed = owners.tasks.map(({ id }) => ({ id, name: id }));
  const tasks = new Map([...unnamed, ...names.tasks].map((task) => [task.id, task]));
  const { id } = findNamed('tasks', reference, [...tasks.values()]);
  const isWanted = ({ task }: Owner) => task?.id === id;
  return (flow) =>
    clientsOf(flow, owners).some(isWanted) || backendsOf(flow, owners).some(isWanted);
}

function ofService(reference: string, names: FlowNames, owners: AddressOwners): Matches {
  const { id } = findNamed('services', reference, names.services);
  const isWanted = ({ service }: Owner) => service?.id === id;
  return (flow) =>
    (flow.kind === 'return' || flow.isDirect ? backendsOf : vipsOf)(flow, owners).some(isWanted);
}

function flowDescriber(names: FlowNames, owners: AddressOwners): (flow: ListedFlow) => FlowView {
  const networkNames = new Map(names.networks.map(({ vni, name }) => [vni, name]));
  const taskNames = new Map(names.tasks.map(({ id, name }) => [id, name]));
  return (flow) => {
    const backend = backendsOf(flow, owners).at(-1);
    const taskId = backend?.task?.id;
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
    const service = (flow.isDirect ? backend : vipsOf(flow, owners).at(-1))?.service?.name;
    const hasVip = flow.destination !== flow.newDestination;
    return {
      way: wayOf(flow, owners),
      client: formatIpPort(flow.source, flow.sourcePort),
      ...(hasVip ? { vip: formatIpPort(flow.destination, flow.destinationPort) } : {}),
      backend: formatIpPort(flow.newDestination, flow.newDestinationPort),
      ...(service === undefined ? {} : { service }),
      ...common,
    };
  };
}

function clientsOf(flow: ListedFlow, owners: AddressOwners): readonly Owner[] {
  return owners.at(flow.scope, flow.kind === 'return' ? flow.destination : flow.source);
}

function backendsOf(flow: ListedFlow, owners: AddressOwners): Owner[] {
  const { kind, scope, source, outScope, newDestination } = flow;
  const all = kind === 'return' ? owners.at(scope, source) : owners.at(outScope, newDestination);
  return all.filter(isTask);
}

/** Lists the VIPs at the destination. The last one names the flow, so published ports come last. */
function vipsOf({ scope, outScope, destination }: ListedFlow, owners: AddressOwners): Owner[] {
  const scopes = scope === HOST_SCOPE ? [outScope, scope] : [scope];
  return scopes.flatMap((one) => owners.at(one, destination)).filter(isVip);
}

function wayOf(
  { isDirect, scope, outScope, destination, newDestination }: ListedFlow,
  owners: AddressOwners,
): FlowView['way'] {
  if (isDirect) return 'direct';
  if (scope !== HOST_SCOPE) return 'vip';
  const isOnNetwork = owners.at(outScope, destination).some(isVip);
  return isOnNetwork || destination === newDestination ? 'host' : 'published';
}
