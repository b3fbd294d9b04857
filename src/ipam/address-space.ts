import { invariant } from '../core/invariant.ts';
import {
  cidrOfBits,
  compareIpCidrs,
  formatIpCidr,
  type IpCidr,
  ipBits,
  ipCidrsOverlap,
  isIpv6Cidr,
  isSameFamily,
  lastBitsOf,
  parseIpCidr,
  widthOf,
} from '../core/net/cidr.ts';
import { parseIp } from '../core/net/ip.ts';
import { IpamError } from './ipam-error.ts';
import { lowerBound, nextFree } from './next-fit.ts';
import { parseSubnet, type Refuse } from './subnet.ts';

/** Minimum automatic VNI, as in Swarm (moby `drivers/overlay/ovmanager`, `vxlanIDStart`). */
export const VNI_MIN = 4_096;
/** Minimum VNI that a network can request. The data plane reserves 0 for the host interface. */
const REQUESTED_VNI_MIN = 1;
/** Maximum VNI. The field has 24 bits (RFC 7348 section 5). */
export const VNI_MAX = 0xff_ff_ff;

/** Maximum prefix length in an IPv4 pool, as in Swarm (moby `validateDefaultAddrPool`). */
const POOL_SUBNET_PREFIX_MAX = 29;
/** Prefix length of the subnets of an IPv6 pool. Interface identifiers have 64 bits (RFC 4291). */
export const POOL_SUBNET_PREFIX_IPV6 = 64;

/** Block that supplies subnets to networks created without one (`--default-addr-pool`). */
export interface AddressPool {
  /** IPv4 or IPv6 block in CIDR notation. */
  readonly base: string;
  /** Prefix length of the pool's subnets (`--default-addr-pool-mask-length`). */
  readonly subnetPrefix: number;
  /** Address in `base` at which the search for a free subnet starts. Defaults to the first one. */
  readonly start?: string;
}

/** Default address pools of Docker Swarm. */
export const DEFAULT_ADDRESS_POOLS: readonly AddressPool[] = [
  { base: '10.0.0.0/8', subnetPrefix: 24 },
];

/**
 * Start of a new cluster's subnets in the default pool. Clouds, VPNs, Kubernetes and podman have
 * their defaults in other parts of 10.0.0.0/8.
 */
export const DEFAULT_POOL_START = '10.79.0.0';

/** Route on a host that weft did not create. An overlapping overlay network would shadow it. */
export interface HostRoute {
  /** CIDR notation. Default routes never conflict, because every subnet is more specific. */
  readonly destination: string;
  /** Host and interface that have the route, for error messages, such as `node alpha (eth0)`. */
  readonly holder: string;
}

/** Allocated subnets and VNIs: one immutable document per cluster. An alias, to fit `Json`. */
export type AddressSpaceState = {
  /** Disjoint subnets by address, IPv4 first. BOUNDED by one per network and address family. */
  readonly subnets: readonly (readonly [subnet: string, networkId: string])[];
  /** Allocated VNIs, sorted and unique. The list is BOUNDED by the number of networks. */
  readonly vnis: readonly (readonly [vni: number, networkId: string])[];
  /** Start of the next VNI search. A released VNI is reused only after the search wraps around. */
  readonly vniCursor: number;
  /** Fraction of each address pool at which the search for a subnet starts. Defaults to 0. */
  readonly subnetShare?: number;
};

/**
 * Maximum prefix length that counts as a default route, for IPv4 and for IPv6. VPNs override the
 * default route with 0.0.0.0/1 and 128.0.0.0/1. The IPv6 equivalents are ::/1 with 8000::/1, or
 * 2000::/3.
 */
export const DEFAULT_ROUTE_PREFIX_MAX = { 4: 1, 6: 3 } as const;

/** Checks whether a route's destination makes it a default route, or a part of one. */
export function isDefaultRoute({ address, prefix }: IpCidr): boolean {
  return prefix <= DEFAULT_ROUTE_PREFIX_MAX[widthOf(address) === 32 ? 4 : 6];
}

export const EMPTY_ADDRESS_SPACE: AddressSpaceState = {
  subnets: [],
  vnis: [],
  vniCursor: VNI_MIN,
};

export interface SubnetRequest {
  readonly networkId: string;
  /** Specific subnet to allocate. Defaults to the first free subnet in `pools`. */
  readonly subnet?: string;
  /** Address pools, tried in order. The pools determine the subnet's address family. */
  readonly pools: readonly AddressPool[];
  readonly hostRoutes: readonly HostRoute[];
}

interface Occupied {
  readonly cidr: IpCidr;
  readonly holder: string;
}

/** @throws {IpamError} ADDRESS_POOL_INVALID for a pool with an invalid base or subnet size */
export function checkAddressPools(pools: readonly AddressPool[]): void {
  for (const pool of pools) parsePool(pool);
}

/**
 * Allocates a subnet that overlaps no other network and no host route. Call once per address family
 * for a dual-stack network.
 *
 * @returns the state to store, and the subnet
 * @throws {IpamError} SUBNET_INVALID or SUBNET_OVERLAP if the requested subnet is invalid or in use
 * @throws {IpamError} ADDRESS_POOL_INVALID if an address pool is invalid, ADDRESS_SPACE_EXHAUSTED
 *   if no pool has a free subnet
 * @throws {RangeError} if the destination of a host route is not a subnet
 */
export function allocateSubnet(
  space: AddressSpaceState,
  request: SubnetRequest,
): { readonly space: AddressSpaceState; readonly subnet: string } {
  const occupied = occupiedBlocks(space, request.hostRoutes);
  const cidr =
    request.subnet === undefined
      ? findSubnet(request.pools, occupied, space.subnetShare ?? 0)
      : checkSubnet(parseSubnet(request.subnet), occupied);
  const subnet = formatIpCidr(cidr);
  const subnets = [...space.subnets, [subnet, request.networkId] as const]
    .map((entry) => ({ entry, cidr: parseIpCidr(entry[0]) }))
    .sort((a, b) => compareIpCidrs(a.cidr, b.cidr))
    .map(({ entry }) => entry);
  return { space: { ...space, subnets }, subnet };
}

/** Makes the searches for a subnet and a VNI skip a `share`, from 0 to 1, of their ranges. */
export function skipSpace(space: AddressSpaceState, share: number): AddressSpaceState {
  const size = VNI_MAX - VNI_MIN + 1;
  const skipped = space.vniCursor - VNI_MIN + Math.floor(size * share);
  return {
    ...space,
    vniCursor: VNI_MIN + (skipped % size),
    subnetShare: ((space.subnetShare ?? 0) + share) % 1,
  };
}

/** Releases the subnets of a network. Returns `space` unchanged if the network has no subnet. */
export function releaseSubnet(space: AddressSpaceState, networkId: string): AddressSpaceState {
  const subnets = space.subnets.filter(([, holder]) => holder !== networkId);
  return subnets.length === space.subnets.length ? space : { ...space, subnets };
}

/**
 * Allocates a VXLAN network identifier to a network.
 *
 * @param request - Network ID, and optionally a specific `vni` from 1 to {@link VNI_MAX}.
 * @returns the state to store, and the VNI
 * @throws {IpamError} VNI_IN_USE or VNI_OUT_OF_RANGE if the requested VNI is taken or out of range
 */
export function allocateVni(
  space: AddressSpaceState,
  request: { readonly networkId: string; readonly vni?: number },
): { readonly space: AddressSpaceState; readonly vni: number } {
  const { networkId } = request;
  const range = { first: VNI_MIN, last: VNI_MAX, from: space.vniCursor };
  const vni = request.vni ?? nextFree(space.vnis, range);
  invariant(vni !== undefined, 'There are fewer networks than VNIs');
  if (!Number.isInteger(vni) || vni < REQUESTED_VNI_MIN || vni > VNI_MAX) {
    throw new IpamError({ code: 'VNI_OUT_OF_RANGE', vni, min: REQUESTED_VNI_MIN, max: VNI_MAX });
  }
  const index = lowerBound(space.vnis, vni);
  const holder = space.vnis[index];
  if (holder?.[0] === vni) throw new IpamError({ code: 'VNI_IN_USE', vni, networkId: holder[1] });
  const vniCursor = request.vni === undefined ? vni + 1 : space.vniCursor;
  const vnis = space.vnis.toSpliced(index, 0, [vni, networkId]);
  return { space: { ...space, vnis, vniCursor }, vni };
}

/** Releases the VNIs of a network. Returns `space` unchanged if the network has no VNI. */
export function releaseVni(space: AddressSpaceState, networkId: string): AddressSpaceState {
  const vnis = space.vnis.filter(([, holder]) => holder !== networkId);
  return vnis.length === space.vnis.length ? space : { ...space, vnis };
}

/** Returns the subnets and host routes that a new subnet must not overlap, sorted by address. */
function occupiedBlocks(space: AddressSpaceState, hostRoutes: readonly HostRoute[]): Occupied[] {
  const networks = space.subnets.map(([subnet, networkId]) => ({
    cidr: parseIpCidr(subnet),
    holder: `network ${networkId}`,
  }));
  const routes = hostRoutes
    .map(({ destination, holder }) => ({ cidr: parseIpCidr(destination), holder }))
    .filter(({ cidr }) => !isDefaultRoute(cidr));
  return [...networks, ...routes].sort((a, b) => compareIpCidrs(a.cidr, b.cidr));
}

function checkSubnet(subnet: IpCidr, occupied: readonly Occupied[]): IpCidr {
  const obstacle = occupied.find(({ cidr }) => ipCidrsOverlap(cidr, subnet));
  if (obstacle !== undefined) {
    throw new IpamError({
      code: 'SUBNET_OVERLAP',
      subnet: formatIpCidr(subnet),
      with: formatIpCidr(obstacle.cidr),
      holder: obstacle.holder,
    });
  }
  return subnet;
}

function findSubnet(
  pools: readonly AddressPool[],
  occupied: readonly Occupied[],
  share: number,
): IpCidr {
  for (const pool of pools) {
    const base = parsePool(pool);
    const blocks = 2 ** (pool.subnetPrefix - base.prefix);
    const offset =
      pool.start === undefined ? 0n : ipBits(parseIp(pool.start)) - ipBits(base.address);
    const start = offset >> BigInt(widthOf(base.address) - pool.subnetPrefix);
    const skipped = (start + BigInt(Math.floor(blocks * share))) % BigInt(blocks);
    const subnet =
      firstFreeSubnet(base, pool.subnetPrefix, occupied, skipped) ??
      firstFreeSubnet(base, pool.subnetPrefix, occupied, 0n);
    if (subnet !== undefined) return subnet;
  }
  throw new IpamError({ code: 'ADDRESS_SPACE_EXHAUSTED', pools: pools.map(({ base }) => base) });
}

/**
 * Finds the first subnet of the pool `base` that overlaps none of the sorted `occupied` CIDR
 * blocks. Takes one pass: after an overlap, the search continues behind the overlapping block.
 *
 * @param skipped - Number of subnets to skip at the start of `base`.
 */
function firstFreeSubnet(
  base: IpCidr,
  prefix: number,
  occupied: readonly Occupied[],
  skipped: bigint,
): IpCidr | undefined {
  const hostBits = BigInt(widthOf(base.address) - prefix);
  const size = 1n << hostBits;
  let first = ipBits(base.address) + skipped * size;
  for (const { cidr } of occupied) {
    if (!isSameFamily(cidr.address, base.address)) continue;
    // The blocks are sorted, so a candidate that ends before this one overlaps no later one.
    if (first + size <= ipBits(cidr.address)) break;
    const last = lastBitsOf(cidr);
    if (last >= first) first = ((last >> hostBits) + 1n) << hostBits;
  }
  if (first > lastBitsOf(base)) return undefined;
  return cidrOfBits(first, prefix, base);
}

function parsePool(pool: AddressPool): IpCidr {
  const refuse: Refuse = (reason, options) =>
    new IpamError({ code: 'ADDRESS_POOL_INVALID', base: pool.base, reason }, options);
  let base: IpCidr;
  try {
    base = parseSubnet(pool.base);
  } catch (error) {
    const isRefusal = error instanceof IpamError && error.detail.code === 'SUBNET_INVALID';
    throw isRefusal ? refuse(error.detail.reason, { cause: error }) : error;
  }
  const { subnetPrefix } = pool;
  const prefixMax = isIpv6Cidr(base) ? POOL_SUBNET_PREFIX_IPV6 : POOL_SUBNET_PREFIX_MAX;
  const isPrefix =
    Number.isInteger(subnetPrefix) && subnetPrefix >= base.prefix && subnetPrefix <= prefixMax;
  if (!isPrefix) {
    throw refuse(
      `it cannot be cut into /${subnetPrefix} subnets, ` +
        `expected a prefix length that is not below its own and at most ${prefixMax}`,
    );
  }
  return base;
}
