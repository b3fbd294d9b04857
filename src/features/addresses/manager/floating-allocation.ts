// Choice and validation of floating addresses. No function here writes to the cluster state.

import { isSubnetBound, parseIpCidr } from '../../../core/net/cidr.ts';
import { isIpAddress, isIpv6, parseIp } from '../../../core/net/ip.ts';
import {
  type AddressRange,
  firstFree,
  type OccupiedRange,
  parseRange,
  rangesOverlap,
  SPECIAL_RANGES,
} from '../../../ipam/address-range.ts';
import {
  addressLabelOf,
  floatingAddressesOf,
  type OwnedAddress,
  poolAround,
  rangesOf,
} from '../../../manager/objects/floating-index.ts';
import { requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { membersOf } from '../../../manager/state/cluster.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { FloatingEntry } from '../../../manager/state/floating-records.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import { isIngressPort, type ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { invalid } from '../../../protocol/http/manager-error.ts';
import {
  ADDRESS_LABEL,
  isPoolName,
  parseAddressSources,
  SERVICE_ADDRESSES_MAX,
} from '../../../protocol/options/floating-addresses.ts';
import { restrictionFinder, restrictionKey } from '../../../protocol/options/port-restrictions.ts';

export const FLOATING_ADDRESSES_MAX = 256;

/** Field of a service spec that requests addresses. */
export const ADDRESS_FIELD: string = `Labels[${JSON.stringify(ADDRESS_LABEL)}]`;

/** Runs a parser, and turns its RangeError into an INVALID error of `field`. */
export function parseField<T>(field: string, parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalid(`Invalid ${field}: ${error.message}`, field, error);
  }
}

/** Lists the addresses that cannot float: special blocks, overlay subnets and the nodes' addresses. */
export function unusableRanges(view: StateView): OccupiedRange[] {
  const subnets = [...view.all('networks')].flatMap(({ name, subnet, subnet6 }) =>
    [subnet, ...(subnet6 === undefined ? [] : [subnet6])].map((block) => ({
      range: parseRange(block),
      holder: `subnet ${block} of network ${name}`,
    })),
  );
  const nodes = membersOf(view).flatMap(({ advertiseAddress, description }) =>
    [advertiseAddress, description.localAddress ?? []].flat().map((address) => ({
      range: parseRange(address),
      holder: `address ${address} of node ${description.hostname}`,
    })),
  );
  return [...SPECIAL_RANGES, ...subnets, ...nodes];
}

/** @throws {ManagerError} INVALID if `wanted` overlaps one of the `occupied` ranges */
export function refuseOverlap(
  wanted: AddressRange,
  occupied: readonly OccupiedRange[],
  field: string,
): void {
  const taken = occupied.find(({ range }) => rangesOverlap(range, wanted));
  if (taken === undefined) return;
  throw invalid(
    `Cannot use ${wanted.text} for floating addresses: it overlaps ${taken.holder}, expected unused addresses of the hosts' network`,
    field,
  );
}

/**
 * Chooses a new floating address.
 *
 * @param source - Address or name of a pool, in its canonical spelling.
 * @param pending - Addresses that the same request has chosen, but not stored yet.
 * @throws {ManagerError} INVALID if the address is unusable or in use, or the pool is missing or full
 * @throws {ManagerError} PRECONDITION if a manager is too old
 */
export function chooseAddress(
  view: StateView,
  source: string,
  field: string,
  pending: readonly FloatingEntry[] = [],
): FloatingEntry {
  requireManagerFeature(view, 'floating-addresses', 'add a floating address');
  const existing = floatingAddressesOf(view);
  const used = new Set([...existing, ...pending].map(({ address }) => address));
  const entry = isPoolName(source) ? allocate(view, source, used, field) : { address: source };
  const other = existing.find(({ address }) => address === entry.address);
  if (other !== undefined) throw invalid(inUseMessage(other), field);
  refuseOverlap(parseRange(entry.address), unusableRanges(view), field);
  const subnet = subnetNamedBy(view, entry.address);
  if (subnet !== undefined) {
    throw invalid(
      `Cannot add floating address ${entry.address}: it is the network or broadcast address of ${subnet}, expected the address of a host`,
      field,
    );
  }
  if (used.size < FLOATING_ADDRESSES_MAX) return entry;
  throw invalid(
    `Cannot add floating address ${entry.address}: the cluster has ${FLOATING_ADDRESSES_MAX} already, which is the maximum`,
    field,
  );
}

/** Describes the subnet of a node's interface whose network or broadcast address is `address`. */
function subnetNamedBy(view: StateView, address: string): string | undefined {
  const ip = parseIp(address);
  for (const { description, hasLeft } of view.all('nodes')) {
    const found = description.hostSubnets?.find(
      ({ destination, isRouted }) => !isRouted && isSubnetBound(parseIpCidr(destination), ip),
    );
    if (found && !hasLeft) return `${found.destination} on node ${description.hostname}`;
  }
  return undefined;
}

/** Words the refusal of an address that the cluster already has. */
export function inUseMessage({ address, service }: OwnedAddress): string {
  const use = service === undefined ? 'all services share' : `service ${service.spec.Name} has`;
  return `Cannot add floating address ${address}: ${use} that address, expected an unused address`;
}

function allocate(
  view: StateView,
  name: string,
  used: ReadonlySet<string>,
  field: string,
): FloatingEntry {
  const action = `Cannot allocate an address from pool ${name}`;
  const pool = view.find('address-pools', name);
  if (pool === undefined) {
    const expected = 'expected a pool of "weft address pool ls", or an address';
    throw invalid(`${action}: there is no such pool, ${expected}`, field);
  }
  const has = (one: string): boolean => used.has(one) || subnetNamedBy(view, one) !== undefined;
  const address = firstFree(rangesOf(pool), { has });
  if (address !== undefined) return { address, pool: name };
  throw invalid(`${action}: no address of ${pool.ranges.join(', ')} is free`, field);
}

/**
 * Returns the addresses of a service with a new spec. The service keeps each address that its label
 * still requests, by number or by pool. It also keeps the addresses from `weft address add`.
 *
 * @param before - Service before the change.
 * @throws {ManagerError} as {@link chooseAddress}, or INVALID if the label is malformed
 */
export function resolveAddresses(
  view: StateView,
  spec: ServiceSpec,
  before: Partial<ServiceRecord>,
): Pick<ServiceRecord, 'addresses'> {
  const label = addressLabelOf(spec, before);
  const sources = parseField(ADDRESS_FIELD, () => parseAddressSources(label));
  const unclaimed = new Set(before.addresses);
  const claimed: FloatingEntry[] = [];
  // Pools come last, so that they do not choose an address that the label names.
  for (const source of sources.toSorted((a, b) => Number(isPoolName(a)) - Number(isPoolName(b)))) {
    const kept = [...unclaimed].find(
      ({ address }) => address === source || poolAround(view, address)?.id === source,
    );
    if (kept !== undefined) unclaimed.delete(kept);
    const { pool: _, ...entry } = kept ?? chooseAddress(view, source, ADDRESS_FIELD, claimed);
    claimed.push({ ...entry, ...(isPoolName(source) && { pool: source }), isFromLabel: true });
  }
  // Keep the oldest address first, so that a pool's name keeps it after a rollback.
  const order = [...(before.addresses ?? []), ...claimed].map(({ address }) => address);
  claimed.sort((a, b) => order.indexOf(a.address) - order.indexOf(b.address));
  const addresses = [...claimed, ...[...unclaimed].filter((entry) => entry.isFromLabel !== true)];
  return addresses.length === 0 ? {} : { addresses };
}

/**
 * Checks that a service's ingress ports can answer at its own addresses.
 *
 * @throws {ManagerError} INVALID if the service has too many addresses, if an IPv6 address cannot
 *   reach the tasks, or if a port is restricted to other addresses
 */
export function checkOwnAddresses(
  view: StateView,
  service: Pick<ServiceRecord, 'spec' | 'ports' | 'networkIds' | 'addresses'>,
  field: string,
): void {
  if (service.addresses === undefined) return;
  const own = service.addresses.map(({ address }) => address);
  const refuse = (reason: string) =>
    invalid(`Cannot publish service ${service.spec.Name} at ${own.join(', ')}: ${reason}`, field);
  if (own.length > SERVICE_ADDRESSES_MAX) {
    throw refuse(`expected ${SERVICE_ADDRESSES_MAX} addresses at most`);
  }
  const ports = service.ports.filter(isIngressPort);
  const network = view.find('networks', service.networkIds[0] ?? '');
  if (ports.length > 0 && network?.subnet6 === undefined && own.map(parseIp).some(isIpv6)) {
    throw refuse('its first network has no IPv6, expected a network with --ipv6');
  }
  const restrictionOf = restrictionFinder(service.spec);
  for (const port of ports) {
    const on = restrictionOf(port)?.on ?? [];
    if (on.length === 0 || on.some((place) => own.includes(place) || !isIpAddress(place))) continue;
    throw refuse(
      `port ${restrictionKey(port)} is restricted to ${on.join(', ')}, expected an interface or a floating address of the service`,
    );
  }
}
