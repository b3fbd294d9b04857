import type { Random } from '../../core/capabilities.ts';
import { type HostRoute, POOL_SUBNET_PREFIX_IPV6 } from '../../ipam/address-space.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import type { IpamConfig } from '../../protocol/docker/docker-api.ts';
import {
  invalid,
  ManagerError,
  notAvailable,
  preconditionFailed,
} from '../../protocol/http/manager-error.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import { MULTICAST_OPTION, NETWORK_OPTION_ROWS } from '../../protocol/options/network-options.ts';
import { gatedOptions } from '../../protocol/options/option-tables.ts';
import { DENY_BY_DEFAULT_OPTION } from '../../protocol/options/traffic-rules.ts';
import {
  ipamConfigsOf,
  type NetworkCreate,
  requestedVni,
  withoutUnusedSubnets,
} from '../spec/network-spec.ts';
import { clusterOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { newId } from '../state/ids.ts';
import { indexOf, subsetOf } from '../state/record-indexes.ts';
import { nameKey } from '../state/record-keys.ts';
import type { NetworkRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, isLive } from '../state/task-states.ts';
import {
  addressPoolsOf,
  type ClusterPools,
  claimNetwork,
  describeIpamError,
  releaseNetwork,
} from './addresses.ts';
import { floatingRoutes } from './floating-index.ts';
import {
  moveNodes,
  nodeNetworkOf,
  requireFollowingNodes,
  requireUnusedIngress,
} from './ingress-network.ts';
import { containerOn, hasLeases } from './leases.ts';
import { requireFeature } from './node-features.ts';
import { nodeRoutes } from './node-subnets.ts';

/** Network names that every Docker Engine reserves. */
const PREDEFINED_NAMES: readonly string[] = ['bridge', 'host', 'none', 'default'];

/** Prefix length of the HTTP proxy's network, which has a VIP for every routed service. */
const LARGE_PREFIX = 20;
/** That network takes at most a sixteenth of a pool, and else gets an ordinary subnet. */
const LARGE_SHARE_BITS = 4;

export interface NetworkContext {
  readonly random: Random;
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
  /** Host routes that a new subnet must not overlap. */
  readonly hostRoutes: readonly HostRoute[];
}

/**
 * Creates a network with its subnets, gateways and VNI. A new ingress network takes the place of
 * the removed one.
 *
 * @param role - Purpose of a network that weft itself creates.
 * @throws {ManagerError} NAME_CONFLICT if the name is taken, FORBIDDEN if Docker reserves the name
 * @throws {ManagerError} INVALID if the subnet, an address or the VNI cannot be allocated
 * @throws {ManagerError} INGRESS_EXISTS for a second ingress network, or NOT_AVAILABLE for an
 *   unsupported kind of network
 */
export function createNetwork(
  draft: Draft,
  request: NetworkCreate,
  context: NetworkContext,
  role?: 'first-ingress' | 'http',
): NetworkRecord {
  const spec = withoutUnusedSubnets(request);
  const name = spec.Name;
  refuseKinds(draft, spec);
  admitOptions(draft, spec);
  if (PREDEFINED_NAMES.includes(name)) {
    throw new ManagerError(
      { code: 'FORBIDDEN' },
      `operation is not permitted on predefined ${name} network`,
    );
  }
  if (draft.get(nameKey('networks', name)) !== undefined) {
    throw new ManagerError(
      { code: 'NAME_CONFLICT', kind: 'network', name },
      `network with name ${name} already exists`,
    );
  }
  const replacesIngress = spec.Ingress === true;
  if (replacesIngress) retireIngress(draft);
  const id = newId(context.random);
  const routes = [...context.hostRoutes, ...nodeRoutes(draft), ...floatingRoutes(draft)];
  const record: NetworkRecord = {
    id,
    createdAtMs: context.nowMs,
    updatedAtMs: context.nowMs,
    name,
    spec,
    ...claimOrRefuse(draft, id, spec, routes, role === 'http'),
    ingress: role === 'first-ingress' || replacesIngress,
    ...(role === 'http' && { isHttp: true }),
  };
  draft.put(nameKey('networks', name), id);
  draft.save('networks', record);
  if (replacesIngress) moveNodes(draft, context.nowMs);
  return record;
}

/** Changes the given settings. Throws PRECONDITION if a node is too old to refuse flows. */
export function updateNetwork(
  draft: Draft,
  network: NetworkRecord,
  { DenyByDefault, Attachable }: NetworkChange,
  nowMs: number,
): void {
  let { spec } = network;
  if (traitsOf(network).isManaged)
    throw invalid(`Cannot change network ${network.name}: weft manages it`);
  if (DenyByDefault !== undefined) {
    const Options = { [DENY_BY_DEFAULT_OPTION]: DenyByDefault };
    admitOptions(draft, { Name: spec.Name, Options });
    spec = { ...spec, Options: { ...spec.Options, ...Options } };
  }
  if (Attachable !== undefined) {
    if (network.ingress) throw invalid('ingress network cannot be attachable', 'Attachable');
    spec = { ...spec, Attachable };
  }
  draft.save('networks', { ...network, spec, updatedAtMs: nowMs });
}

interface NetworkChange {
  readonly DenyByDefault?: string | undefined;
  readonly Attachable?: true | undefined;
}

function admitOptions(view: StateView, { Name, Options, Ingress }: NetworkCreate): void {
  for (const { label, gate, action } of gatedOptions(NETWORK_OPTION_ROWS, Options)) {
    if (label === MULTICAST_OPTION && Ingress === true) {
      throw invalid(
        `Cannot use ${label}=true on the ingress network: expected an ordinary network`,
        'Options',
      );
    }
    requireFeature(view.all('nodes'), gate.feature, action?.(Name) ?? `use the option ${label}`);
  }
}

/**
 * Deletes the removed ingress network, so that its subnets are free for its successor. While tasks
 * on the network are still stopping, the network stays as an ordinary removed network.
 */
function retireIngress(draft: Draft): void {
  requireFollowingNodes(draft);
  const old = nodeNetworkOf(draft);
  if (isAttached(draft, old)) draft.save('networks', { ...old, ingress: false });
  else dropNetwork(draft, old);
}

/** Refuses an attachable or second ingress network, and a network of one host. */
export function refuseKinds(view: StateView, spec: NetworkCreate): void {
  if (spec.Ingress === true) {
    if (spec.Attachable === true) {
      throw invalid('ingress network cannot be attachable', 'Attachable');
    }
    const { id, isRemoved } = nodeNetworkOf(view);
    if (isRemoved !== true) {
      throw new ManagerError(
        { code: 'INGRESS_EXISTS' },
        `ingress network (${id}) is already present`,
      );
    }
  }
  if (spec.Scope === 'local') {
    throw new ManagerError(
      { code: 'FORBIDDEN' },
      'cannot downgrade network scope for overlay networks',
    );
  }
  if (spec.ConfigOnly === true || spec.ConfigFrom?.Network) {
    const field =
      spec.ConfigOnly === true ? 'ConfigOnly (--config-only)' : 'ConfigFrom (--config-from)';
    throw notAvailable(
      `${field} is for networks of one host: weft creates only cluster-wide networks`,
    );
  }
}

function claimOrRefuse(
  draft: Draft,
  id: string,
  spec: NetworkCreate,
  hostRoutes: readonly HostRoute[],
  isLarge: boolean,
): ReturnType<typeof claimNetwork> {
  const usual = addressPoolsOf(clusterOf(draft));
  const pools = isLarge ? { ...usual, ipv4: [...largePools(usual.ipv4), ...usual.ipv4] } : usual;
  const { ipv4, ipv6: requested6 } = configsOrRefuse(spec);
  const ipv6 = spec.Ingress === true ? ingressConfig6(requested6, pools) : requested6;
  if (ipv6 !== undefined && !ipv6.Subnet && pools.ipv6.length === 0) {
    throw invalid(
      'Invalid IPAM.Config: this cluster has no IPv6 address pool, expected an IPv6 subnet',
      'IPAM.Config',
    );
  }
  try {
    return claimNetwork(draft, id, { ipv4, ipv6, vni: requestedVni(spec), pools, hostRoutes });
  } catch (error) {
    if (!(error instanceof IpamError)) throw error;
    throw invalid(describeIpamError(draft, error), undefined, error);
  }
}

/** Returns the pools that can spare a large subnet, set to allocate one. */
function largePools(pools: ClusterPools['ipv4']): ClusterPools['ipv4'] {
  return pools
    .filter(({ base }) => Number(base.split('/')[1]) <= LARGE_PREFIX - LARGE_SHARE_BITS)
    .map((pool) => ({ ...pool, subnetPrefix: Math.min(pool.subnetPrefix, LARGE_PREFIX) }));
}

/**
 * Returns the IPv6 configuration of an ingress network. IPv6 clients of published ports need an
 * IPv6 subnet, so the network gets one even if the request asks for none.
 *
 * @throws {ManagerError} INVALID if the subnet has no room for the VIPs of host-mode ports
 */
function ingressConfig6(
  requested: IpamConfig | undefined,
  pools: ClusterPools,
): IpamConfig | undefined {
  if (Number(requested?.Subnet?.split('/')[1]) > POOL_SUBNET_PREFIX_IPV6) {
    throw invalid(
      `Cannot use ${requested?.Subnet} for the ingress network: expected a prefix length of at most ${POOL_SUBNET_PREFIX_IPV6}`,
      'IPAM.Config',
    );
  }
  return requested ?? (pools.ipv6.length > 0 ? {} : undefined);
}

export function configsOrRefuse(spec: NetworkCreate): ReturnType<typeof ipamConfigsOf> {
  try {
    return ipamConfigsOf(spec);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalid(error.message, 'IPAM.Config', error);
  }
}

/**
 * Deletes an unused network. Tasks that are stopping do not block the removal (swarmkit
 * `manager/controlapi/network.go`). Neither do addresses that nodes leased for future containers.
 *
 * While such tasks or leases remain, the network is only hidden from users.
 * {@link dropRemovedNetworks} deletes the network later. The ingress network stays hidden until
 * another one replaces it.
 *
 * @throws {ManagerError} PRECONDITION if the network is in use
 */
export function deleteNetwork(draft: Draft, network: NetworkRecord): void {
  if (network.ingress) {
    requireUnusedIngress(draft, network);
    requireFollowingNodes(draft);
  }
  const user = network.ingress ? undefined : userOf(draft, network);
  if (user !== undefined) {
    throw preconditionFailed(`network ${network.name} is in use by ${user}`);
  }
  draft.delete(nameKey('networks', network.name));
  if (isNeeded(draft, network)) draft.save('networks', { ...network, isRemoved: true });
  else dropNetwork(draft, network);
}

const REMOVED_NETWORKS = subsetOf('networks', ({ isRemoved }) => isRemoved === true);
const UNFINISHED_TASKS_BY_NETWORK = indexOf('tasks', ({ status, networkIds }) =>
  isFinished(status.state) ? [] : networkIds,
);

/** Deletes the removed networks that no longer have tasks or leases. */
export function dropRemovedNetworks(draft: Draft): void {
  for (const network of [...draft.select(REMOVED_NETWORKS)]) {
    if (!isNeeded(draft, network)) dropNetwork(draft, network);
  }
}

function isNeeded(view: StateView, network: NetworkRecord): boolean {
  return network.ingress || isAttached(view, network);
}

function dropNetwork(draft: Draft, { id }: NetworkRecord): void {
  releaseNetwork(draft, id);
  draft.drop('networks', id);
}

/** Checks whether a network has a lease or an unfinished task, even a stopping one. */
function isAttached(view: StateView, { id }: NetworkRecord): boolean {
  const [task] = view.select(UNFINISHED_TASKS_BY_NETWORK, id);
  return task !== undefined || hasLeases(view, id);
}

/** Returns the networks that users see, which excludes removed networks. */
export function visibleNetworks(view: StateView): NetworkRecord[] {
  return [...view.all('networks')].filter(({ isRemoved }) => isRemoved !== true);
}

/** Names what blocks a removal. Stopping tasks do not (swarmkit `controlapi/network.go`). */
export function userOf(view: StateView, network: NetworkRecord): string | undefined {
  if (network.ingress) return 'the routing mesh';
  for (const service of view.all('services')) {
    const hasVip = service.vips.some(({ networkId }) => networkId === network.id);
    if (hasVip || service.networkIds.includes(network.id)) return `service ${service.spec.Name}`;
  }
  for (const task of view.select(UNFINISHED_TASKS_BY_NETWORK, network.id)) {
    if (isLive(task)) return `task ${task.id}`;
  }
  return containerOn(view, network.id);
}
