import { formatMac, macOfIpv4, parseIpv4 } from '../../core/net/address.ts';
import type {
  DriverOptions,
  EnginePlugin,
  IpamConfig,
  ManagerStatus,
  Network,
  NetworkContainer,
  NetworkPeer,
  NetworkService,
  NetworkStatus,
  NetworkSummary,
  NetworkTask,
  Node,
  NodeResources,
  ObjectHeader,
  TlsInfo,
} from '../../protocol/docker/docker-api.ts';
import { withoutZeros } from '../../protocol/docker/engine-spec.ts';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { VNI_OPTION } from '../../protocol/options/network-options.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';
import { poolUsage } from '../objects/addresses.ts';
import { managerAddress, managerStatusOf, reachabilityOf } from '../objects/managers.ts';
import { absenceOf } from '../objects/node-absence.ts';
import { isUnreachable } from '../objects/node-reach.ts';
import { conditionsOf, hasSickEngine } from '../objects/sick-nodes.ts';
import { ipamConfigsOf } from '../spec/network-spec.ts';
import type { ClusterState, StateView } from '../state/cluster-state.ts';
import { taskName } from '../state/lookup.ts';
import { recordKey, type TableName } from '../state/record-keys.ts';
import type {
  NetworkAddress,
  NetworkRecord,
  NodeRecord,
  ServiceRecord,
  TaskRecord,
} from '../state/records.ts';
import type { ObjectSource } from './listings.ts';

/** Builds the fields that all swarm objects share. The version is the store revision. */
export function objectHeader(
  state: ObjectSource,
  table: TableName,
  record: { readonly id: string; readonly createdAtMs: number; readonly updatedAtMs: number },
): ObjectHeader {
  return {
    ID: record.id,
    Version: { Index: state.revisionOf(recordKey(table, record.id)) },
    CreatedAt: timestamp(record.createdAtMs),
    UpdatedAt: timestamp(record.updatedAtMs),
  };
}

export function nodeObject(
  state: ObjectSource,
  node: NodeRecord,
  leaderId: string | undefined,
  commonMs: number,
): Node {
  const { description } = node;
  const absence = absenceOf(node);
  const conditions = conditionsOf(node, commonMs).map(({ kind, reason }) => ({
    Type: kind,
    Reason: reason,
  }));
  return {
    ...objectHeader(state, 'nodes', node),
    Spec: {
      ...(node.name ? { Name: node.name } : {}),
      Labels: node.labels,
      Role: node.role,
      Availability: node.availability,
    },
    Description: {
      Hostname: description.hostname,
      Platform: {
        Architecture: description.platform.architecture,
        OS: description.platform.os,
      },
      Resources: {
        NanoCPUs: description.resources.nanoCpus,
        MemoryBytes: description.resources.memoryBytes,
        ...genericResources(description),
      },
      Engine: {
        EngineVersion:
          description.engine?.version ??
          (hasSickEngine(description) ? '' : description.agentVersion),
        ...withoutZeros({ Labels: description.labels ?? {} }),
        Plugins: [
          ...enginePlugins(description),
          // weft also lists the node's task runtimes as plugins, which Docker does not do.
          ...(description.runtimes ?? ['process']).map((Name) => ({ Type: 'Runtime', Name })),
        ],
      },
      TLSInfo: tlsInfo(description),
    },
    Status: {
      // Only a leader receives heartbeats, so liveness is unknown without one.
      State: leaderId === undefined && node.state === 'ready' ? 'unknown' : node.state,
      ...(messageOf(node) === '' ? {} : { Message: messageOf(node) }),
      Addr: node.advertiseAddress,
      ...(description.localAddress && { LocalAddr: description.localAddress }),
      ...(node.isAddressMissing === true ? { AddrMissing: true } : {}),
      ...(conditions.length > 0 && { Conditions: conditions }),
      ...(isUnreachable(node) && { Unreachable: true }),
      ...(description.isShuttingDown && { ShuttingDown: true }),
      ...(absence && { Absence: absence }),
    },
    ...(node.role === 'manager' && { ManagerStatus: managerStatusObject(node, leaderId) }),
  };
}

function managerStatusObject(node: NodeRecord, leaderId: string | undefined): ManagerStatus {
  const status = managerStatusOf(node, leaderId);
  return {
    ...(status === 'leading' && { Leader: true }),
    Reachability: reachabilityOf(status),
    ...((status === 'locked' || status === 'starting') && { State: status }),
    Addr: managerAddress(node),
  };
}

function tlsInfo({ tls }: NodeDescription): Partial<TlsInfo> {
  if (tls === undefined) return {};
  const { trustRoot, issuerSubject, issuerPublicKey } = tls;
  return {
    TrustRoot: trustRoot,
    CertIssuerSubject: issuerSubject,
    CertIssuerPublicKey: issuerPublicKey,
  };
}

/** Lists the plugins of a node's engine, or weft's built-in drivers without an engine. */
function enginePlugins({ engine }: NodeDescription): readonly EnginePlugin[] {
  if (engine !== undefined)
    return engine.plugins.map(({ type, name }) => ({ Type: type, Name: name }));
  return [
    { Type: 'Log', Name: 'json-file' },
    { Type: 'Network', Name: 'overlay' },
  ];
}

function genericResources({
  genericResources: all = [],
}: NodeDescription): Pick<NodeResources, 'GenericResources'> {
  if (all.length === 0) return {};
  const GenericResources = all.map((resource) =>
    'count' in resource
      ? { DiscreteResourceSpec: { Kind: resource.kind, Value: resource.count } }
      : { NamedResourceSpec: { Kind: resource.kind, Value: resource.name } },
  );
  return { GenericResources };
}

/** Returns a node's status message, including the published ports that the node cannot serve. */
function messageOf(node: NodeRecord): string {
  const conflicts = node.portConflicts.map(
    ({ protocol, port, holder }) =>
      `cannot serve published port ${port}/${protocol}: ${holder} holds it`,
  );
  return [node.message, ...conflicts].filter((text) => text !== '').join('; ');
}

/**
 * Checks whether the API lists a network's IPv6 subnet and addresses. Docker's ingress network has
 * only IPv4, so the IPv6 side of the routing mesh stays internal unless a user requested it.
 */
export function listsIpv6({ subnet6, ingress, spec }: NetworkRecord): boolean {
  return subnet6 !== undefined && (!ingress || (spec.Ingress === true && spec.EnableIPv6 === true));
}

function ipamOf(network: NetworkRecord): NetworkSummary['IPAM'] {
  const { subnet, gateway, subnet6, gateway6, spec } = network;
  const { ipv4, ipv6 } = ipamConfigsOf(spec);
  const Config = [ipamConfig(subnet, gateway, ipv4)];
  if (subnet6 !== undefined && listsIpv6(network)) Config.push(ipamConfig(subnet6, gateway6, ipv6));
  const Options = spec.IPAM?.Options ?? {};
  return { Driver: 'default', Options: Object.keys(Options).length > 0 ? Options : null, Config };
}

function ipamConfig(
  Subnet: string,
  Gateway: string | undefined,
  requested: IpamConfig = {},
): IpamConfig {
  return {
    Subnet,
    ...(requested.IPRange ? { IPRange: requested.IPRange } : {}),
    ...(Gateway === undefined ? {} : { Gateway }),
    ...(requested.AuxiliaryAddresses ? { AuxiliaryAddresses: requested.AuxiliaryAddresses } : {}),
  };
}

export function networkSummary(network: NetworkRecord): NetworkSummary {
  return {
    Name: network.name,
    Id: network.id,
    Created: timestamp(network.createdAtMs),
    Scope: 'swarm',
    Driver: 'overlay',
    EnableIPv4: true,
    EnableIPv6: listsIpv6(network),
    IPAM: ipamOf(network),
    Internal: network.spec.Internal ?? false,
    Attachable: network.spec.Attachable ?? false,
    Ingress: network.ingress,
    ConfigFrom: { Network: '' },
    ConfigOnly: false,
    Options: driverOptions(network),
    Labels: network.spec.Labels ?? {},
  };
}

/** `Containers` and `Peers` cover the endpoints on all nodes. `verbose` adds the services. */
export function networkObject(
  state: ClusterState,
  network: NetworkRecord,
  verbose: boolean,
): Network {
  const Containers: Record<string, NetworkContainer> = {};
  const peers = new Map<string, NetworkPeer>();
  for (const { id, containerId = id, name, nodeId, addresses } of endpointsOn(state, network)) {
    const [IPv4Address, IPv6Address = ''] = withPrefixes(network, addresses);
    const node = state.find('nodes', nodeId);
    if (node !== undefined) peers.set(node.id, { Name: node.id, IP: node.advertiseAddress });
    Containers[containerId] = {
      Name: name,
      EndpointID: id,
      MacAddress: formatMac(macOfIpv4(parseIpv4(addresses.address))),
      IPv4Address,
      IPv6Address,
    };
  }
  return {
    ...networkSummary(network),
    Containers,
    ...(peers.size === 0 ? {} : { Peers: [...peers.values()] }),
    ...(verbose ? { Services: networkServices(state, network) } : {}),
    Status: networkStatus(state, network),
  };
}

/** Returns addresses in CIDR notation, IPv4 first. No prefix lengths if the network is gone. */
export function withPrefixes(
  network: NetworkRecord | undefined,
  { address, address6 }: NetworkAddress,
): [string, ...string[]] {
  const withPrefix = (text: string, subnet: string | undefined): string =>
    subnet === undefined ? text : text + subnet.slice(subnet.indexOf('/'));
  const ipv4 = withPrefix(address, network?.subnet);
  const isListed = address6 !== undefined && (network === undefined || listsIpv6(network));
  return isListed ? [ipv4, withPrefix(address6, network?.subnet6)] : [ipv4];
}

/** Returns the driver options that were given at creation, plus the allocated VNI. */
export function driverOptions({ spec, vni }: NetworkRecord): DriverOptions {
  return { ...spec.Options, [VNI_OPTION]: String(vni) };
}

/** Endpoint on a network: a task, or a container that weft did not start. */
interface NetworkEndpoint {
  readonly id: string;
  readonly containerId?: string | undefined;
  readonly name: string;
  readonly nodeId: string;
  readonly addresses: NetworkAddress;
}

function* endpointsOn(view: StateView, network: NetworkRecord): Iterable<NetworkEndpoint> {
  for (const task of view.all('tasks')) {
    const addresses = task.attachments.find(({ networkId }) => networkId === network.id);
    const { id, nodeId, holdsAddresses } = task;
    if (!holdsAddresses || nodeId === undefined || addresses === undefined) continue;
    yield { id, containerId: task.status.containerId, name: taskName(task), nodeId, addresses };
  }
  for (const lease of view.all('leases')) {
    const { id, nodeId, networkId, container } = lease;
    if (networkId !== network.id || container === undefined) continue;
    yield { id, name: container, nodeId, addresses: lease };
  }
}

/** Builds the `Services` field of a verbose inspection. */
function networkServices(view: StateView, network: NetworkRecord): Record<string, NetworkService> {
  const services: Record<string, NetworkService> = {};
  for (const service of view.all('services')) {
    const isOn = service.networkIds.includes(network.id);
    const vip = service.vips.find(({ networkId }) => networkId === network.id);
    if (!isOn && vip === undefined) continue;
    services[service.spec.Name ?? service.id] = {
      VIP: vip?.address ?? '',
      Ports: service.ports.map(
        ({ PublishedPort, TargetPort, Protocol }) =>
          `Target: ${TargetPort}, Publish: ${PublishedPort}, Protocol: ${Protocol}`,
      ),
      LocalLBIndex: 0,
      Tasks: [...tasksOn(view, network, service)],
    };
  }
  return services;
}

function* tasksOn(
  view: StateView,
  network: NetworkRecord,
  service: ServiceRecord,
): Iterable<NetworkTask> {
  for (const task of view.tasksOfService(service.id)) {
    const address = addressOn(network, task);
    const host = view.find('nodes', task.nodeId ?? '')?.advertiseAddress;
    if (address === undefined || host === undefined) continue;
    yield {
      Name: taskName(task),
      EndpointID: task.id,
      EndpointIP: address,
      Info: { 'Host IP': host },
    };
  }
}

function addressOn(network: NetworkRecord, task: TaskRecord): string | undefined {
  if (!task.holdsAddresses) return undefined;
  return task.attachments.find(({ networkId }) => networkId === network.id)?.address;
}

/** Counts the used and free addresses in each subnet of a network. */
function networkStatus(view: StateView, network: NetworkRecord): NetworkStatus {
  const usage = poolUsage(view, network.id);
  if (usage === undefined) return { IPAM: { Subnets: {} } };
  const IPsInUse = usage.used;
  const status = { IPsInUse, DynamicIPsAvailable: Math.max(0, usage.capacity - usage.used) };
  // An endpoint has the same offset in both subnets, so both report the same usage.
  const subnets = ipamOf(network).Config.flatMap(({ Subnet }) => Subnet ?? []);
  return { IPAM: { Subnets: Object.fromEntries(subnets.map((subnet) => [subnet, status])) } };
}
