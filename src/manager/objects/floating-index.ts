// Queries about the floating addresses of a cluster. A service's record holds the service's own
// addresses, so that both always change in one write. Shared addresses have their own table.

import {
  type AddressRange,
  type OccupiedRange,
  parseRange,
  rangesOverlap,
  subnetsOf,
} from '../../ipam/address-range.ts';
import type { HostRoute } from '../../ipam/address-space.ts';
import {
  isIngressPort,
  type PortConfig,
  type ServiceSpec,
} from '../../protocol/docker/service-spec.ts';
import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import { ADDRESS_LABEL } from '../../protocol/options/floating-addresses.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { FloatingEntry, FloatingPoolRecord } from '../state/floating-records.ts';
import { subsetOf } from '../state/record-indexes.ts';
import type { ServiceRecord } from '../state/records.ts';

/** A floating address with its service. A shared address has none. */
export interface OwnedAddress extends FloatingEntry {
  readonly service?: ServiceRecord;
}

const FLOATING_SERVICES = subsetOf('services', ({ addresses }) => addresses !== undefined);

/** Cache of the parsed ranges of each pool. Records are immutable. */
const RANGES = new WeakMap<FloatingPoolRecord, readonly AddressRange[]>();

/** Lists all floating addresses, in no particular order. */
export function floatingAddressesOf(view: StateView): OwnedAddress[] {
  const addresses: OwnedAddress[] = [...view.all('addresses')];
  for (const service of view.select(FLOATING_SERVICES)) {
    for (const entry of service.addresses ?? []) addresses.push({ ...entry, service });
  }
  return addresses;
}

/** Checks whether a port of a service answers at the nodes' own addresses. */
export function isNodePort(service: Pick<ServiceRecord, 'addresses'>, port: PortConfig): boolean {
  return service.addresses === undefined || !isIngressPort(port);
}

/** Lists the ports of a service that answer at the nodes' own addresses. */
export function nodePorts(service: ServiceRecord): PortConfig[] {
  return service.ports.filter((port) => isNodePort(service, port));
}

/**
 * Returns the label with which `spec` requests addresses. A label that an older version stored has
 * brought the service no address, and takes effect only when the label changes.
 */
export function addressLabelOf(spec: ServiceSpec, before: Partial<ServiceRecord> = {}): string {
  const label = spec.Labels?.[ADDRESS_LABEL] ?? '';
  const isInEffect = before.addresses?.some(({ isFromLabel }) => isFromLabel === true) === true;
  return isInEffect || label !== before.spec?.Labels?.[ADDRESS_LABEL] ? label : '';
}

/** Checks whether a service would have floating addresses with `spec`. Does not validate the label. */
export function wantsOwnAddresses(spec: ServiceSpec, before: ServiceRecord | undefined): boolean {
  const keepsOne = before?.addresses?.some(({ isFromLabel }) => isFromLabel !== true) === true;
  return keepsOne || /[^\s,]/.test(addressLabelOf(spec, before));
}

export function rangesOf(pool: FloatingPoolRecord): readonly AddressRange[] {
  const ranges = RANGES.get(pool) ?? pool.ranges.map(parseRange);
  RANGES.set(pool, ranges);
  return ranges;
}

export function poolAround(view: StateView, address: string): FloatingPoolRecord | undefined {
  const wanted = parseRange(address);
  return [...view.all('address-pools')].find((pool) =>
    rangesOf(pool).some((range) => rangesOverlap(range, wanted)),
  );
}

/** Lists the placement constraints of an address and of its pool. */
export function constraintsOf(view: StateView, entry: FloatingEntry): string[] {
  return [...(entry.constraints ?? []), ...(poolAround(view, entry.address)?.constraints ?? [])];
}

/** Returns the interface that an address or its pool names. */
export function deviceOf(view: StateView, entry: FloatingEntry): string | undefined {
  return entry.device ?? poolAround(view, entry.address)?.device;
}

export function poolRanges(view: StateView): OccupiedRange[] {
  return [...view.all('address-pools')].flatMap((pool) =>
    rangesOf(pool).map((range) => ({ range, holder: `address pool ${pool.id}` })),
  );
}

export function floatingRanges(view: StateView): OccupiedRange[] {
  const addresses = floatingAddressesOf(view).map(({ address }) => ({
    range: parseRange(address),
    holder: `floating address ${address}`,
  }));
  return [...addresses, ...poolRanges(view)];
}

/** Lists the floating addresses and pools as routes, which the subnet of a new network must avoid. */
export function floatingRoutes(view: StateView): HostRoute[] {
  return floatingRanges(view).flatMap(({ range, holder }) =>
    subnetsOf(range).map((destination) => ({ destination, holder })),
  );
}

/** @throws {ManagerError} PRECONDITION if a joining node's address floats, or is in a pool */
export function requireNotFloating(
  view: StateView,
  address: string,
  kind: 'advertised' | 'local',
): void {
  const own = parseRange(address);
  const taken = floatingRanges(view).find(({ range }) => rangesOverlap(range, own));
  if (taken === undefined) return;
  throw preconditionFailed(
    `Cannot join: the ${kind} address ${address} collides with ${taken.holder}, expected an address that only this node uses: use ${kind === 'local' ? '--listen-addr' : '--advertise-addr'}`,
  );
}
