import { compareNames } from '../../../core/natural-order.ts';
import { formatMac } from '../../../core/net/address.ts';
import { formatIp } from '../../../core/net/ip.ts';
import { formatPortRange } from '../../../core/net/port-ranges.ts';
import { findNamed, type Named, namedTask } from '../../../node/common/find-named.ts';
import {
  readEndpointRecord,
  readVtepRecord,
  VTEP_KEY,
} from '../../../node/gossip/announcements.ts';
import { endpointDigest } from '../../../node/gossip/endpoint-digest.ts';
import type { VisibleEntry } from '../../../node/gossip/endpoint-index.ts';
import type {
  DigestReport,
  EndpointReport,
  EndpointRequest,
} from '../../../protocol/messages/diagnostic-messages.ts';

/** Networks, services and tasks that this node knows, for translating ids to names. */
export interface EndpointNames {
  readonly networks: readonly Named[];
  readonly services: readonly Named[];
  readonly tasks: readonly Named[];
}

/** Returns the ids and host names of the nodes that have entries in the endpoint table. */
export function announcingNodes(entries: readonly VisibleEntry[]): Named[] {
  const names = new Map<string, string>();
  for (const { node, key, value } of entries) {
    const hostname = key === VTEP_KEY ? readVtepRecord(value)?.hostname : undefined;
    names.set(node, hostname ?? names.get(node) ?? node);
  }
  return [...names].map(([id, name]) => ({ id, name }));
}

/** Sorts by network, address and node. An unknown name throws, with the known ones. */
export function endpointReports(
  entries: readonly VisibleEntry[],
  names: EndpointNames,
  request: EndpointRequest,
): EndpointReport[] {
  const nodes = announcingNodes(entries);
  const { network, service, node } = request;
  const idOf = (noun: string, reference: string | undefined, from: readonly Named[]) =>
    reference === undefined ? undefined : findNamed(noun, reference, from).id;
  const networkId = idOf('networks', network, names.networks);
  const serviceId = idOf('services', service, names.services);
  const nodeId = idOf('nodes', node, nodes);
  const nameOf = nameFinder([...names.networks, ...names.services, ...names.tasks, ...nodes]);
  return entries
    .flatMap((entry) => endpointReport(entry, nameOf) ?? [])
    .filter(
      (report) =>
        (networkId ?? report.networkId) === report.networkId &&
        (serviceId ?? report.serviceId) === report.serviceId &&
        (nodeId ?? report.nodeId) === report.nodeId,
    )
    .sort(
      (a, b) =>
        compareNames(a.network, b.network) ||
        compareNames(a.address, b.address) ||
        compareNames(a.node, b.node),
    );
}

/** Returns one digest per network, followed by a digest of the whole endpoint table. */
export function digestReports(
  entries: readonly VisibleEntry[],
  networks: readonly Named[],
): DigestReport[] {
  const byNetwork = Map.groupBy(entries, ({ key }) => /^endpoint\/([^/]*)\//.exec(key)?.[1]);
  const nameOf = nameFinder(networks);
  const ids = new Set([...networks.map(({ id }) => id), ...byNetwork.keys()]);
  const lines = [...ids].flatMap((networkId): DigestReport[] => {
    if (networkId === undefined) return [];
    const group = byNetwork.get(networkId) ?? [];
    const network = nameOf(networkId);
    return [{ network, networkId, endpoints: group.length, digest: endpointDigest(group) }];
  });
  lines.sort((a, b) => compareNames(a.network ?? '', b.network ?? ''));
  const endpoints = lines.reduce((sum, line) => sum + line.endpoints, 0);
  return [...lines, { endpoints, digest: endpointDigest(entries) }];
}

function endpointReport(
  { node, key, value }: VisibleEntry,
  nameOf: (id: string) => string,
): EndpointReport | undefined {
  const record = key === VTEP_KEY ? undefined : readEndpointRecord(value);
  if (record === undefined) return undefined;
  const { networkId, address, address6, serviceId, taskId, state } = record;
  const { names = [], closedPorts = [] } = record;
  // The assignments name only local tasks. A remote task's node announces its name.
  const announced = namedTask({ id: taskId, name: names[0] ?? taskId });
  const known = nameOf(taskId);
  return {
    network: nameOf(networkId),
    networkId,
    address: formatIp(address),
    ...(address6 === undefined ? {} : { address6: formatIp(address6) }),
    mac: formatMac(record.mac),
    node: nameOf(node),
    nodeId: node,
    service: nameOf(serviceId),
    serviceId,
    task: known === taskId ? announced.name : known,
    taskId,
    state,
    ...(closedPorts.length === 0 ? {} : { closedPorts: closedPorts.map(formatPortRange) }),
  };
}

function nameFinder(named: readonly Named[]): (id: string) => string {
  const names = new Map(named.map(({ id, name }) => [id, name]));
  return (id) => names.get(id) ?? id;
}
