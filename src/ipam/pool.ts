import { invariant } from '../core/invariant.ts';
import {
  cidrContains,
  formatCidr,
  formatIpv4,
  type Ipv4,
  type Ipv4Cidr,
  parseCidr,
  parseIpv4,
} from '../core/net/address.ts';
import { IpamError } from './ipam-error.ts';
import { lowerBound, nextFree } from './next-fit.ts';
import {
  createPairing,
  type Ipv6Config,
  type Ipv6Pairing,
  pairedAddress,
  pairedIpv4,
  pairedWith,
} from './pairing.ts';
import {
  isHostAddress,
  lastAddress,
  parseIpv4Subnet,
  parseOrRefuse,
  type Refuse,
} from './subnet.ts';

/**
 * Maximum number of released IP addresses whose reuse is deferred while other addresses are free.
 * Early reuse is risky: a node that missed the release would send the old endpoint's traffic to the
 * new endpoint.
 */
export const RECENTLY_RELEASED_MAX = 128;

/** Holder of an address. A node takes a lease for each container that weft did not start. */
export type HolderKind = 'vip' | 'task' | 'node' | 'lease';

/** Purpose of an address. `gateway` and `aux` are reserved with the subnet and never released. */
export type AddressKind = HolderKind | 'gateway' | 'aux';

/** `holder` is an object ID, the name of an auxiliary address, or empty for the gateway. */
export type AddressAllocation = readonly [address: Ipv4, kind: AddressKind, holder: string];

/** Allocations of one network, stored as an immutable document. An alias, to fit `Json`. */
export type PoolState = {
  /** IPv4 subnet in CIDR notation. */
  readonly subnet: string;
  readonly gateway: string;
  /** Range for automatically allocated addresses: the whole subnet or a part of it. */
  readonly ipRange: string;
  /** Start of the next search for a free address. */
  readonly cursor: Ipv4;
  /** Oldest first. BOUNDED by {@link RECENTLY_RELEASED_MAX}. */
  readonly recentlyReleased: readonly Ipv4[];
  /** Allocated addresses, sorted and unique. The list is BOUNDED by the size of the subnet. */
  readonly allocations: readonly AddressAllocation[];
  /** Absent on a network without IPv6. */
  readonly ipv6?: Ipv6Pairing;
};

/** Configuration of a network, as set by Docker's `--subnet`, `--gateway` and related flags. */
export interface PoolConfig {
  readonly subnet: string;
  /** Gateway address. Defaults to the first host address of the IP range (libnetwork `ipam`). */
  readonly gateway?: string;
  /** Range for automatically allocated addresses. Defaults to the whole subnet. */
  readonly ipRange?: string;
  /** Addresses reserved for other devices on the network, by name. */
  readonly auxAddresses?: Readonly<Record<string, string>>;
  readonly ipv6?: Ipv6Config;
}

export interface AddressRequest {
  readonly holder: string;
  readonly kind: HolderKind;
  /** Specific address, which may lie outside `--ip-range`. By default any free one in it. */
  readonly address?: string;
  /** Specific IPv6 address. If `address` is also set, both must have the same host number. */
  readonly address6?: string;
}

export interface AddressPair {
  /** IPv4 address as a dotted quad. */
  readonly address: string;
  /** IPv6 address in the form of RFC 5952. Set only on a dual-stack network. */
  readonly address6?: string;
}

/** Utilization of a pool's IP range. Requested addresses outside the range do not count. */
export interface PoolUsage {
  /** Number of allocatable addresses in the network's IP range. */
  readonly capacity: number;
  /** Number of allocated addresses in the network's IP range. */
  readonly used: number;
}

/**
 * Creates the address pool of a network and reserves its gateway and auxiliary addresses. Also
 * reserves each IPv4 address that maps to a reserved IPv6 address.
 *
 * @throws {IpamError} SUBNET_INVALID, GATEWAY_INVALID, IP_RANGE_INVALID or AUX_ADDRESS_INVALID if
 *   the corresponding setting is invalid
 */
export function createPool(config: PoolConfig): PoolState {
  const subnet = parseIpv4Subnet(config.subnet);
  const ipRange = config.ipRange === undefined ? subnet : parseIpRange(config.ipRange, subnet);
  const firstAddress = formatIpv4(Math.max(ipRange.address, subnet.address + 1));
  const gateway = parseGateway(config.gateway ?? firstAddress, subnet);
  const taken = new Map<Ipv4, AddressAllocation>([[gateway, [gateway, 'gateway', '']]]);
  for (const [name, text] of Object.entries(config.auxAddresses ?? {})) {
    const refuse: Refuse = (reason, options) =>
      new IpamError({ code: 'AUX_ADDRESS_INVALID', name, address: text, reason }, options);
    const address = parseHostAddress(text, subnet, refuse);
    const holder = taken.get(address);
    if (holder !== undefined) throw refuse(`${describeHolder(holder)} has it`);
    taken.set(address, [address, 'aux', name]);
  }
  const ipv6 = config.ipv6 === undefined ? undefined : pairWith(config.ipv6, subnet, taken);
  return {
    subnet: formatCidr(subnet),
    gateway: formatIpv4(gateway),
    ipRange: formatCidr(ipRange),
    cursor: ipRange.address,
    recentlyReleased: [],
    allocations: [...taken.values()].sort((a, b) => a[0] - b[0]),
    ...(ipv6 === undefined ? {} : { ipv6 }),
  };
}

/** Creates the pairing, and adds the IPv4 counterparts of reserved IPv6 addresses to `taken`. */
function pairWith(
  config: Ipv6Config,
  subnet: Ipv4Cidr,
  taken: Map<Ipv4, AddressAllocation>,
): Ipv6Pairing {
  const { pairing, reserved } = createPairing(config, subnet);
  for (const address6 of reserved) {
    const address = pairedIpv4(pairing, subnet, address6);
    if (address === undefined || taken.has(address) || !isHostAddress(subnet, address)) continue;
    taken.set(address, [address, 'aux', address6]);
  }
  return pairing;
}

/**
 * Allocates an IP address to a service, task, node or lease. Recently released addresses are reused
 * only when no other address is free, oldest first. An explicitly requested address is allocated
 * whenever it is free.
 *
 * @returns the pool to store, the IPv4 address, and the IPv6 address on a dual-stack network
 * @throws {IpamError} POOL_EXHAUSTED if no address is free
 * @throws {IpamError} ADDRESS_IN_USE, ADDRESS_OUT_OF_RANGE or ADDRESS_INVALID if the requested
 *   address cannot be allocated
 */
export function allocateAddress(
  pool: PoolState,
  request: AddressRequest,
): { readonly pool: PoolState } & AddressPair {
  const requested = request.address6 ?? request.address;
  const address = requested === undefined ? findAddress(pool) : checkRequested(pool, request);
  const allocation: AddressAllocation = [address, request.kind, request.holder];
  const index = lowerBound(pool.allocations, address);
  const next: PoolState = {
    ...pool,
    cursor: requested === undefined ? address + 1 : pool.cursor,
    recentlyReleased: pool.recentlyReleased.filter((released) => released !== address),
    allocations: pool.allocations.toSpliced(index, 0, allocation),
  };
  return { pool: next, ...pairOf(pool, address) };
}

/** Returns an address as text, with its IPv6 address on a dual-stack network. */
export function pairOf(pool: PoolState, address: Ipv4): AddressPair {
  const { ipv6 } = pool;
  return {
    address: formatIpv4(address),
    ...(ipv6 && { address6: pairedAddress(ipv6, parseCidr(pool.subnet), address) }),
  };
}

/**
 * Releases an address that {@link allocateAddress} returned.
 *
 * @throws {IpamError} ADDRESS_NOT_ALLOCATED if it is free, the gateway or an auxiliary address
 * @throws {RangeError} if it is not a dotted quad
 */
export function releaseAddress(pool: PoolState, address: string): PoolState {
  const value = parseIpv4(address);
  const allocation = pool.allocations[lowerBound(pool.allocations, value)];
  if (allocation?.[0] !== value || !isReleasable(allocation)) {
    throw new IpamError({ code: 'ADDRESS_NOT_ALLOCATED', address, subnet: pool.subnet });
  }
  return releaseWhere(pool, (candidate) => candidate === allocation);
}

/** Releases all addresses of a holder. Returns `pool` unchanged if there are none. */
export function releaseHolder(pool: PoolState, holder: string): PoolState {
  return releaseWhere(pool, (candidate) => isReleasable(candidate) && candidate[2] === holder);
}

/** Advances the start of the next search by a `share`, from 0 to 1, of the IP range. */
export function skipAddresses(pool: PoolState, share: number): PoolState {
  const { first, last } = dynamicRange(pool);
  const size = last - first + 1;
  const from = pool.cursor < first || pool.cursor > last ? first : pool.cursor;
  return { ...pool, cursor: first + ((from - first + Math.floor(size * share)) % size) };
}

export function usage(pool: PoolState): PoolUsage {
  const { first, last } = dynamicRange(pool);
  let used = 0;
  let reserved = 0;
  for (const allocation of pool.allocations) {
    if (allocation[0] < first || allocation[0] > last) continue;
    if (isReleasable(allocation)) used += 1;
    else reserved += 1;
  }
  return { capacity: last - first + 1 - reserved, used };
}

/** Returns the first and last address that may be allocated automatically. */
function dynamicRange(pool: PoolState): { readonly first: Ipv4; readonly last: Ipv4 } {
  const subnet = parseCidr(pool.subnet);
  const ipRange = parseCidr(pool.ipRange);
  return {
    first: Math.max(ipRange.address, subnet.address + 1),
    last: Math.min(lastAddress(ipRange), lastAddress(subnet) - 1),
  };
}

function findAddress(pool: PoolState): Ipv4 {
  const except = new Set(pool.recentlyReleased);
  const range = { ...dynamicRange(pool), from: pool.cursor, except };
  const address = nextFree(pool.allocations, range) ?? pool.recentlyReleased[0];
  if (address === undefined) {
    const { capacity } = usage(pool);
    throw new IpamError({ code: 'POOL_EXHAUSTED', subnet: pool.subnet, capacity });
  }
  return address;
}

function checkRequested(pool: PoolState, { address, address6 }: AddressRequest): Ipv4 {
  const subnet = parseCidr(pool.subnet);
  const requested = address === undefined ? undefined : parseRequested(address, subnet);
  const paired = address6 === undefined ? undefined : pairedWith(pool.ipv6, subnet, address6);
  const found = requested ?? paired;
  invariant(found !== undefined, 'a request for a specific address finds that address');
  const requestedText = address ?? address6 ?? '';
  if (paired !== undefined && paired !== found) {
    const reason = `${address6} is paired with ${formatIpv4(paired)}, expected a matching IPv4 and IPv6 address`;
    throw new IpamError({ code: 'ADDRESS_INVALID', address: requestedText, reason });
  }
  const allocation = pool.allocations[lowerBound(pool.allocations, found)];
  if (allocation?.[0] === found) {
    const holder = describeHolder(allocation);
    throw new IpamError({ code: 'ADDRESS_IN_USE', address: requestedText, holder });
  }
  return found;
}

function parseRequested(text: string, subnet: Ipv4Cidr): Ipv4 {
  const address = parseOrRefuse(
    parseIpv4,
    text,
    (reason, options) => new IpamError({ code: 'ADDRESS_INVALID', address: text, reason }, options),
  );
  if (!isHostAddress(subnet, address)) {
    const range = formatCidr(subnet);
    throw new IpamError({ code: 'ADDRESS_OUT_OF_RANGE', address: text, subnet: range });
  }
  return address;
}

/** Releases the selected addresses. Returns `pool` unchanged if there are none. */
export function releaseWhere(
  pool: PoolState,
  isReleased: (allocation: AddressAllocation) => boolean,
): PoolState {
  const { first, last } = dynamicRange(pool);
  const kept: AddressAllocation[] = [];
  const recentlyReleased = [...pool.recentlyReleased];
  for (const allocation of pool.allocations) {
    const address = allocation[0];
    if (!isReleased(allocation)) kept.push(allocation);
    else if (address >= first && address <= last) recentlyReleased.push(address);
  }
  if (kept.length === pool.allocations.length) return pool;
  return {
    ...pool,
    recentlyReleased: recentlyReleased.slice(-RECENTLY_RELEASED_MAX),
    allocations: kept,
  };
}

export function isReleasable(allocation: AddressAllocation): boolean {
  return allocation[1] !== 'gateway' && allocation[1] !== 'aux';
}

function describeHolder([, kind, holder]: AddressAllocation): string {
  if (kind === 'gateway') return 'the gateway';
  return kind === 'aux' ? `auxiliary address ${JSON.stringify(holder)}` : `${kind} ${holder}`;
}

function parseHostAddress(text: string, subnet: Ipv4Cidr, refuse: Refuse): Ipv4 {
  const address = parseOrRefuse(parseIpv4, text, refuse);
  if (!isHostAddress(subnet, address)) {
    throw refuse(`expected a host address of ${formatCidr(subnet)}`);
  }
  return address;
}

function parseGateway(text: string, subnet: Ipv4Cidr): Ipv4 {
  return parseHostAddress(
    text,
    subnet,
    (reason, options) => new IpamError({ code: 'GATEWAY_INVALID', gateway: text, reason }, options),
  );
}

function parseIpRange(text: string, subnet: Ipv4Cidr): Ipv4Cidr {
  const refuse: Refuse = (reason, options) =>
    new IpamError({ code: 'IP_RANGE_INVALID', ipRange: text, reason }, options);
  const range = parseOrRefuse(parseCidr, text, refuse);
  if (range.prefix < subnet.prefix || !cidrContains(subnet, range.address)) {
    throw refuse(`expected a part of ${formatCidr(subnet)}`);
  }
  return range;
}
