import type { Random } from '../../core/capabilities.ts';
import { MTU_OPTION, VNI_OPTION } from '../../core/network-options.ts';
import type { HostRoute } from '../../ipam/address-space.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import { invalid, ManagerError, notAvailable, preconditionFailed } from '../spec/manager-error.ts';
import { ipamConfigsOf, type NetworkCreate } from '../spec/network-spec.ts';
import { clusterOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { newId } from '../state/ids.ts';
import { nameKey } from '../state/record-keys.ts';
import type { NetworkRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, isLive } from '../state/task-states.ts';
import { addressPoolsOf, claimNetwork, describeIpamError, releaseNetwork } from './addresses.ts';
import { containerOn, hasLeases } from './leases.ts';

/** Network names that every Docker Engine reserves. */
const PREDEFINED_NAMES: readonly string[] = ['bridge', 'host', 'none', 'default'];

export interface NetworkContext {
  readonly random: Random;
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
  /** Host routes that a new subnet must not overlap. */
  readonly hostRoutes: readonly HostRoute[];
}

/**
 * Creates a network with its subnets, gateways and VNI.
 *
 * @throws {ManagerError} NAME_CONFLICT if the name is taken, FORBIDDEN if Docker reserves the name
 * @throws {ManagerError} INVALID if the subnet, an address or the VNI cannot be allocated
 * @throws {ManagerError} INGRESS_EXISTS for a second ingress network, or NOT_AVAILABLE for an
 *   unsupported kind of network
 */
export function createNetwork(
  draft: Draft,
  spec: NetworkCreate,
  context: NetworkContext,
  ingress = false,
): NetworkRecord {
  const name = spec.Name;
  refuseKinds(draft, spec);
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
  const id = newId(context.random);
  const record: NetworkRecord = {
    id,
    createdAtMs: context.nowMs,
    updatedAtMs: context.nowMs,
    name,
    spec,
    ...claimOrRefuse(draft, id, spec, context.hostRoutes),
    ingress,
  };
  draft.put(nameKey('networks', name), id);
  draft.save('networks', record);
  return record;
}

/**
 * Refuses requests for networks that weft does not support.
 *
 * @throws {ManagerError} INVALID, INGRESS_EXISTS or NOT_AVAILABLE if the request is for an ingress
 *   network, a config-only network or a custom MTU
 */
export function refuseKinds(view: StateView, spec: NetworkCreate): void {
  if (spec.Ingress === true) {
    if (spec.Attachable === true) {
      throw invalid('ingress network cannot be attachable', 'Attachable');
    }
    const { id } = ingressNetworkOf(view);
    throw new ManagerError(
      { code: 'INGRESS_EXISTS' },
      `ingress network (${id}) is already present`,
    );
  }
  if (spec.ConfigOnly === true || spec.ConfigFrom?.Network) {
    const field =
      spec.ConfigOnly === true ? 'ConfigOnly (--config-only)' : 'ConfigFrom (--config-from)';
    throw notAvailable(
      `${field} is for networks of one host: weft creates only cluster-wide networks`,
    );
  }
  if (spec.Options?.[MTU_OPTION] !== undefined) {
    throw notAvailable(
      `Options.${MTU_OPTION} cannot be set: the MTU of an overlay follows from the network between the hosts`,
    );
  }
}

function claimOrRefuse(
  draft: Draft,
  id: string,
  spec: NetworkCreate,
  hostRoutes: readonly HostRoute[],
): ReturnType<typeof claimNetwork> {
  const pools = addressPoolsOf(clusterOf(draft));
  const { ipv4, ipv6 } = configsOrRefuse(spec);
  if (ipv6 !== undefined && !ipv6.Subnet && pools.ipv6.length === 0) {
    throw invalid(
      'Invalid IPAM.Config: this cluster has no IPv6 address pool, expected an IPv6 subnet',
      'IPAM.Config',
    );
  }
  try {
    const vni = spec.Options?.[VNI_OPTION];
    return claimNetwork(draft, id, { ipv4, ipv6, vni, pools, hostRoutes });
  } catch (error) {
    if (!(error instanceof IpamError)) throw error;
    throw invalid(describeIpamError(draft, error), undefined, error);
  }
}

function configsOrRefuse(spec: NetworkCreate): ReturnType<typeof ipamConfigsOf> {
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
 * {@link dropRemovedNetworks} deletes the network later.
 *
 * @throws {ManagerError} FORBIDDEN for the ingress network, PRECONDITION if the network is in use
 */
export function deleteNetwork(draft: Draft, network: NetworkRecord): void {
  if (network.ingress) {
    throw new ManagerError(
      { code: 'FORBIDDEN' },
      `network ${network.name} cannot be removed: the routing mesh is on it`,
    );
  }
  const user = userOf(draft, network);
  if (user !== undefined) {
    throw preconditionFailed(`network ${network.name} is in use by ${user}`);
  }
  draft.delete(nameKey('networks', network.name));
  if (isAttached(draft, network)) draft.save('networks', { ...network, isRemoved: true });
  else dropNetwork(draft, network);
}

/**
 * Deletes the networks marked as removed that no longer have tasks or address leases. Releases
 * their subnets and VNIs.
 */
export function dropRemovedNetworks(draft: Draft): void {
  for (const network of [...draft.all('networks')]) {
    if (network.isRemoved === true && !isAttached(draft, network)) dropNetwork(draft, network);
  }
}

function dropNetwork(draft: Draft, { id }: NetworkRecord): void {
  releaseNetwork(draft, id);
  draft.drop('networks', id);
}

/**
 * Checks whether a network has an address lease or an unfinished task, including tasks that are
 * stopping.
 */
function isAttached(view: StateView, { id }: NetworkRecord): boolean {
  for (const { status, networkIds } of view.all('tasks')) {
    if (!isFinished(status.state) && networkIds.includes(id)) return true;
  }
  return hasLeases(view, id);
}

/** Returns the networks that users see, which excludes removed networks. */
export function visibleNetworks(view: StateView): NetworkRecord[] {
  return [...view.all('networks')].filter(({ isRemoved }) => isRemoved !== true);
}

/**
 * Describes an object that blocks a network's removal, such as `service web` or `container db on
 * node beta`. Returns undefined if there is none. Stopping tasks do not block removal (swarmkit
 * `controlapi/network.go`).
 */
export function userOf(view: StateView, network: NetworkRecord): string | undefined {
  if (network.ingress) return 'the routing mesh';
  for (const service of view.all('services')) {
    if (service.networkIds.includes(network.id)) return `service ${service.spec.Name}`;
  }
  for (const task of view.all('tasks')) {
    const mayRun = isLive(task) && !isFinished(task.status.state);
    if (mayRun && task.networkIds.includes(network.id)) {
      return `task ${task.id}`;
    }
  }
  return containerOn(view, network.id);
}

/**
 * Returns the ingress network, which carries the routing mesh. Every initialized cluster has one.
 */
export function ingressNetworkOf(view: StateView): NetworkRecord {
  for (const network of view.all('networks')) {
    if (network.ingress) return network;
  }
  throw preconditionFailed('the cluster has no ingress network: it has not been initialised');
}
