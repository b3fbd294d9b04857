import { formatIpPort } from '../../../core/net/ip.ts';
import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP, PROTO_UDP } from '../../../core/net/packet.ts';
import type { RecordTraffic } from '../../../dataplane/connection-reader.ts';
import { findNamed, type Named } from '../../../node/common/find-named.ts';
import {
  FLOWS_PER_PAGE,
  type FlowPage,
  type FlowRequest,
  type FlowView,
} from '../../../protocol/messages/diagnostic-messages.ts';
import type { EjectedBackend } from '../../../protocol/messages/ejection.ts';
import { isMapped, isOpen } from '../../../routing-mesh/connections/connection-status.ts';
import type { Flow } from '../../../routing-mesh/flow.ts';
import type { FlowRecord } from '../../../routing-mesh/flow-listing.ts';
import type { FlowReader } from '../../../routing-mesh/flow-reader.ts';
import { HOST_SCOPE } from '../../../routing-mesh/verdict.ts';
import { AddressOwners, type ClusterNames, type Owner } from './address-owners.ts';

/** Maximum number of slots scanned per page. This many free slots take about a millisecond. */
const SLOTS_PER_PAGE = 65_536;

/** Cluster objects that this node knows, for translating the addresses of flows to names. */
export interface FlowNames extends ClusterNames {
  /** Tasks whose names this node knows. The flow listing shows other tasks by id. */
  readonly tasks: readonly Named[];
}

/** Read access to the connection table and to the fast path's entries. */
export interface FlowSource {
  readonly records: Pick<FlowReader, 'capacity' | 'select'>;
  fastPathOf(slot: number): RecordTraffic | undefined;
}

type Matches = (flow: FlowRecord) => boolean;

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
 * next one.
 *
 * @param nowMs - Time on the `TableClock`.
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
  const end = request.cursor + SLOTS_PER_PAGE;
  // A flow without a mapping appears only once it is open, and on the fast path.
  const isListed = ({ slot, status }: Flow): boolean =>
    isMapped(status) || (isOpen(status) && table.fastPathOf(slot) !== undefined);
  const flows: FlowView[] = [];
  for (const flow of table.records.select(request.cursor, end, nowMs, isListed)) {
    if (!matches(flow)) continue;
    if (flows.length === limit) return { flows, next: flow.slot };
    flows.push(describe(flow, table.fastPathOf(flow.slot)));
  }
  return end < table.records.capacity ? { flows, next: end } : { flows };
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
  return ({ scope, outScope }) => scopes.includes(scope) || scopes.includes(outScope);
}

function ofTask(reference: string, names: FlowNames, owners: AddressOwners): Matches {
  // The node also knows the earlier tasks of a slot, which have the name but no endpoint.
  const taken = new Set(owners.tasks.map(({ name }) => name));
  const others = names.tasks.filter(({ name }) => !taken.has(name));
  const tasks = new Map([...owners.tasks, ...others].map((task) => [task.id, task]));
  const { id } = findNamed('tasks', reference, [...tasks.values()]);
  const isWanted = ({ task }: Owner) => task?.id === id;
  return (flow) =>
    clientsOf(flow, owners).some(isWanted) || backendsOf(flow, owners).some(isWanted);
}

function ofService(reference: string, names: FlowNames, owners: AddressOwners): Matches {
  const { id } = findNamed('services', reference, names.services);
  const isWanted = ({ service }: Owner) => service?.id === id;
  return (flow) => (flow.kind === 'forward' ? vipsOf : backendsOf)(flow, owners).some(isWanted);
}

function flowDescriber(
  names: FlowNames,
  owners: AddressOwners,
): (flow: FlowRecord, traffic?: RecordTraffic) => FlowView {
  const networkNames = new Map(names.networks.map(({ vni, name }) => [vni, name]));
  const taskNames = new Map(names.tasks.map(({ id, name }) => [id, name]));
  return (flow, traffic) => {
    const { isBusy = false, ...fastPath } = traffic ?? {};
    const backend = backendsOf(flow, owners).at(-1);
    const taskId = backend?.task?.id;
    const task = taskNames.get(taskId ?? '');
    const common = {
      protocol: PROTOCOL_NAMES.get(flow.protocol) ?? String(flow.protocol),
      network: networkNames.get(flow.outScope) ?? String(flow.outScope),
      ...(taskId === undefined ? {} : { taskId }),
      ...(task === undefined ? {} : { task }),
      state: flow.state,
      gone: flow.gone,
      ageMs: flow.ageMs,
      idleMs: isBusy ? 0 : flow.idleMs,
      ...(traffic && { fastPath }),
    };
    if (flow.kind === 'return') {
      return {
        way: 'return',
        client: formatIpPort(flow.source, flow.sourcePort),
        backend: formatIpPort(flow.destination, flow.destinationPort),
        via: formatIpPort(flow.vtep, flow.vtepPort),
        ...common,
      };
    }
    const service = (flow.kind === 'direct' ? backend : vipsOf(flow, owners).at(-1))?.service?.name;
    const hasVip = flow.destination !== flow.newDestination;
    return {
      way: wayOf(flow, owners),
      client: formatIpPort(flow.source, flow.sourcePort),
      ...(hasVip ? { vip: formatIpPort(flow.destination, flow.destinationPort) } : {}),
      backend: formatIpPort(flow.newDestination, flow.destinationPort),
      ...(service === undefined ? {} : { service }),
      ...common,
    };
  };
}

function clientsOf(flow: FlowRecord, owners: AddressOwners): readonly Owner[] {
  return owners.at(flow.scope, flow.source);
}

function backendsOf(flow: FlowRecord, owners: AddressOwners): Owner[] {
  return owners.at(flow.outScope, flow.newDestination).filter(isTask);
}

/** Lists the VIPs at the destination. The last one names the flow, so published ports come last. */
function vipsOf({ scope, outScope, destination }: FlowRecord, owners: AddressOwners): Owner[] {
  const scopes = scope === HOST_SCOPE ? [outScope, scope] : [scope];
  return scopes.flatMap((one) => owners.at(one, destination)).filter(isVip);
}

function wayOf(
  { kind, scope, outScope, destination, newDestination }: FlowRecord,
  owners: AddressOwners,
): FlowView['way'] {
  if (kind === 'direct') return 'direct';
  if (scope !== HOST_SCOPE) return 'vip';
  const isOnNetwork = owners.at(outScope, destination).some(isVip);
  return isOnNetwork || destination === newDestination ? 'host' : 'published';
}
