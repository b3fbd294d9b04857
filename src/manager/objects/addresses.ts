import { invariant } from '../../core/invariant.ts';
import {
  type AddressPool,
  allocateSubnet,
  allocateVni,
  EMPTY_ADDRESS_SPACE,
  type HostRoute,
  POOL_SUBNET_PREFIX_IPV6,
  releaseSubnet,
  releaseVni,
} from '../../ipam/address-space.ts';
import type { IpamError } from '../../ipam/ipam-error.ts';
import {
  type AddressPair,
  type AddressRequest,
  allocateAddress,
  createPool,
  type PoolState,
  type PoolUsage,
  releaseHolder,
  usage,
} from '../../ipam/pool.ts';
import type { IpamConfig } from '../../protocol/docker/docker-api.ts';
import type { StateView } from '../state/cluster-state.ts';
import { ADDRESS_SPACE_KEY, poolKey } from '../state/record-keys.ts';
import type { ClusterRecord, NetworkAddress, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

export interface NetworkRange {
  readonly subnet: string;
  readonly gateway: string;
  readonly subnet6?: string;
  readonly gateway6?: string;
  readonly vni: number;
}

/** The default address pools of a cluster, by family. */
export interface ClusterPools {
  readonly ipv4: readonly AddressPool[];
  readonly ipv6: readonly AddressPool[];
}

export interface NetworkClaim {
  readonly ipv4: IpamConfig;
  /** IPv6 side of a dual-stack network. If it is empty, IPAM chooses the subnet. */
  readonly ipv6: IpamConfig | undefined;
  /** Specific VNI to allocate, in decimal. */
  readonly vni: string | undefined;
  readonly pools: ClusterPools;
  readonly hostRoutes: readonly HostRoute[];
}

export function addressPoolsOf(
  cluster: Pick<ClusterRecord, 'addressPools' | 'addressPools6' | 'subnetPrefix' | 'poolStart'>,
): ClusterPools {
  const { addressPools, addressPools6 = [], subnetPrefix, poolStart } = cluster;
  return {
    ipv4: addressPools.map((base) => ({
      base,
      subnetPrefix,
      ...(poolStart && { start: poolStart }),
    })),
    ipv6: addressPools6.map((base) => ({ base, subnetPrefix: POOL_SUBNET_PREFIX_IPV6 })),
  };
}

/** Allocates a network's subnets, gateways, VNI and pool, or throws an `IpamError`. */
export function claimNetwork(draft: Draft, networkId: string, claim: NetworkClaim): NetworkRange {
  const before = draft.get(ADDRESS_SPACE_KEY) ?? EMPTY_ADDRESS_SPACE;
  const { hostRoutes, pools } = claim;
  const withSubnet = allocateSubnet(before, {
    networkId,
    ...requestedSubnet(claim.ipv4),
    pools: pools.ipv4,
    hostRoutes,
  });
  const withSubnet6 =
    claim.ipv6 &&
    allocateSubnet(withSubnet.space, {
      networkId,
      ...requestedSubnet(claim.ipv6),
      pools: pools.ipv6,
      hostRoutes,
    });
  const { space, vni } = allocateVni((withSubnet6 ?? withSubnet).space, {
    networkId,
    ...(claim.vni === undefined ? {} : { vni: Number(claim.vni) }),
  });
  const pool = createPool({
    subnet: withSubnet.subnet,
    ...rangeOf(claim.ipv4),
    ...(withSubnet6 && { ipv6: { subnet: withSubnet6.subnet, ...rangeOf(claim.ipv6) } }),
  });
  draft.put(ADDRESS_SPACE_KEY, space);
  draft.put(poolKey(networkId), pool);
  const { subnet, gateway, ipv6 } = pool;
  return { subnet, gateway, ...(ipv6 && { subnet6: ipv6.subnet, gateway6: ipv6.gateway }), vni };
}

function requestedSubnet({ Subnet }: IpamConfig): { readonly subnet?: string } {
  return Subnet ? { subnet: Subnet } : {};
}

/** Converts a Docker IPAM config to the format of the IPAM module. */
function rangeOf(config: IpamConfig = {}): {
  readonly gateway?: string;
  readonly ipRange?: string;
  readonly auxAddresses: Readonly<Record<string, string>>;
} {
  return {
    ...(config.Gateway ? { gateway: config.Gateway } : {}),
    ...(config.IPRange ? { ipRange: config.IPRange } : {}),
    auxAddresses: config.AuxiliaryAddresses ?? {},
  };
}

/** Releases a network's subnets, VNI and address pool. Reverses {@link claimNetwork}. */
export function releaseNetwork(draft: Draft, networkId: string): void {
  const space = draft.get(ADDRESS_SPACE_KEY);
  if (space !== undefined) {
    draft.put(ADDRESS_SPACE_KEY, releaseVni(releaseSubnet(space, networkId), networkId));
  }
  draft.delete(poolKey(networkId));
}

/** Allocates one address per family of the network, or throws an `IpamError`. */
export function claimAddress(
  draft: Draft,
  networkId: string,
  request: AddressRequest,
): AddressPair {
  const { pool, ...addresses } = allocateAddress(poolOf(draft, networkId), request);
  draft.put(poolKey(networkId), pool);
  return addresses;
}

/** Releases the addresses of `holder`, which is the ID of a service, task, node or lease. */
export function releaseAddresses(draft: Draft, networkId: string, holder: string): void {
  const pool = draft.get(poolKey(networkId));
  if (pool === undefined) return;
  const released = releaseHolder(pool, holder);
  if (released !== pool) draft.put(poolKey(networkId), released);
}

/** Allocates an address on each of a task's networks, or none and throws POOL_EXHAUSTED. */
export function claimTaskAddresses(draft: Draft, task: TaskRecord): NetworkAddress[] {
  const claims = task.networkIds.map((networkId) => {
    const request = { holder: task.id, kind: 'task' } as const;
    return { networkId, ...allocateAddress(poolOf(draft, networkId), request) };
  });
  for (const { networkId, pool } of claims) draft.put(poolKey(networkId), pool);
  return claims.map(({ pool: _, ...addresses }) => addresses);
}

export function releaseTaskAddresses(draft: Draft, task: TaskRecord): void {
  if (!task.holdsAddresses) return;
  for (const { networkId } of task.attachments) releaseAddresses(draft, networkId, task.id);
}

/** Returns the usage of a network's address pool, or undefined if the network does not exist. */
export function poolUsage(view: StateView, networkId: string): PoolUsage | undefined {
  const pool = view.get(poolKey(networkId));
  return pool === undefined ? undefined : usage(pool);
}

/** Formats an IPAM error for users, replacing the ID of a conflicting network with its name. */
export function describeIpamError(view: StateView, error: IpamError): string {
  const { detail } = error;
  const networkId =
    detail.code === 'SUBNET_OVERLAP'
      ? detail.holder.replace(/^network /, '')
      : detail.code === 'VNI_IN_USE'
        ? detail.networkId
        : undefined;
  const network = networkId === undefined ? undefined : view.find('networks', networkId);
  if (network === undefined || networkId === undefined) return error.message;
  if (network.isRemoved !== true) return error.message.replace(networkId, network.name);
  const reason = network.ingress
    ? 'keeps its subnet and VNI until there is a new ingress network'
    : 'has tasks or containers that have not stopped yet';
  return error.message.replace(networkId, `${network.name}, which is removed, but ${reason}`);
}

function poolOf(draft: Draft, networkId: string): PoolState {
  const pool = draft.get(poolKey(networkId));
  invariant(pool !== undefined, 'A network that something is attached to has a pool');
  return pool;
}
