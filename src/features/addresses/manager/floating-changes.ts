// Changes of floating addresses and their pools through `weft address`.

import { isSameFamily } from '../../../core/net/cidr.ts';
import { formatIp, isIpAddress, parseIp } from '../../../core/net/ip.ts';
import { parseRange } from '../../../ipam/address-range.ts';
import {
  floatingAddressesOf,
  type OwnedAddress,
  poolRanges,
} from '../../../manager/objects/floating-index.ts';
import { requireManagerFeature } from '../../../manager/objects/node-features.ts';
import { claimPorts, portOwner } from '../../../manager/objects/port-allocation.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { FloatingEntry, FloatingPoolRecord } from '../../../manager/state/floating-records.ts';
import { findService } from '../../../manager/state/lookup.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import {
  invalid,
  ManagerError,
  notFound,
  preconditionFailed,
} from '../../../protocol/http/manager-error.ts';
import type {
  AddressPoolRequest,
  AddressRequest,
} from '../../../protocol/messages/floating-messages.ts';
import { ADDRESS_LABEL, parseAddressSource } from '../../../protocol/options/floating-addresses.ts';
import {
  checkOwnAddresses,
  chooseAddress,
  inUseMessage,
  parseField,
  refuseOverlap,
  unusableRanges,
} from './floating-allocation.ts';

const POOLS_MAX = 64;

/** Finds a floating address in any spelling, or throws NOT_FOUND. */
export function findAddress(view: StateView, text: string): OwnedAddress {
  const wanted = isIpAddress(text) ? formatIp(parseIp(text)) : text;
  const found = floatingAddressesOf(view).find(({ address }) => address === wanted);
  if (found === undefined) throw notFound('address', text);
  return found;
}

/** @throws {ManagerError} NOT_FOUND if the cluster has no such pool */
export function findPool(view: StateView, name: string): FloatingPoolRecord {
  const pool = view.find('address-pools', name);
  if (pool === undefined) throw notFound('address pool', name);
  return pool;
}

/**
 * Adds an address and returns it. A service's first one takes its ingress ports off the nodes.
 *
 * @throws {ManagerError} INVALID if unusable, NAME_CONFLICT if in use, NOT_FOUND without the
 *   service
 */
export function addAddress(draft: Draft, request: AddressRequest, nowMs: number): string {
  const { Service, Constraints: constraints = [] } = request;
  const source = parseField('Address', () => parseAddressSource(request.Address));
  const existing = floatingAddressesOf(draft).find(({ address }) => address === source);
  if (existing !== undefined) {
    const detail = { code: 'NAME_CONFLICT', kind: 'address', name: source } as const;
    throw new ManagerError(detail, inUseMessage(existing));
  }
  const entry = {
    ...chooseAddress(draft, source, 'Address'),
    ...(constraints.length > 0 && { constraints }),
    ...namedDevice(draft, request),
  };
  if (Service === undefined) {
    draft.save('addresses', { id: entry.address, ...entry });
  } else {
    const service = findService(draft, Service);
    saveAddresses(draft, service, [...(service.addresses ?? []), entry], nowMs);
  }
  return entry.address;
}

/** Returns the stored form of a request's interface, which an older leader would ignore. */
function namedDevice(
  view: StateView,
  { Interface: device }: Pick<AddressRequest, 'Interface'>,
): Pick<FloatingEntry, 'device'> {
  if (device === undefined) return {};
  requireManagerFeature(view, 'address-interfaces', `announce addresses on ${device}`);
  return { device };
}

/**
 * Removes an address. Without its last one, a service's ingress ports return to the nodes.
 *
 * @throws {ManagerError} PRECONDITION if the label requests it, or another service has such a port
 */
export function removeAddress(draft: Draft, owned: OwnedAddress, nowMs: number): void {
  const { address, service, pool } = owned;
  if (service === undefined) {
    draft.drop('addresses', address);
    return;
  }
  const action = `Cannot remove floating address ${address}`;
  const { Name } = service.spec;
  if (owned.isFromLabel === true) {
    throw preconditionFailed(
      `${action}: the label ${ADDRESS_LABEL} of service ${Name} requests it: use weft service update --address-rm ${pool ?? address} ${Name}`,
    );
  }
  const remaining = service.addresses?.filter((entry) => entry.address !== address) ?? [];
  for (const port of remaining.length === 0 ? service.ports : []) {
    const owner = portOwner(draft, port, service.id);
    if (owner === undefined) continue;
    throw preconditionFailed(
      `${action}: port ${port.PublishedPort}/${port.Protocol} of service ${Name} would return to the nodes' addresses, where service ${owner.service.spec.Name} publishes it: remove one of the two ports first`,
    );
  }
  saveAddresses(draft, service, remaining, nowMs);
}

/** Replaces a service's addresses. The spec, the tasks and an update in progress are not affected. */
function saveAddresses(
  draft: Draft,
  service: ServiceRecord,
  addresses: readonly FloatingEntry[],
  nowMs: number,
): void {
  const { addresses: _, ...kept } = service;
  const record = { ...kept, ...(addresses.length > 0 && { addresses }), updatedAtMs: nowMs };
  checkOwnAddresses(draft, record, 'Address');
  claimPorts(draft, record, service);
  draft.save('services', record);
}

/** Creates a pool, which may contain existing addresses. Throws NAME_CONFLICT or INVALID. */
export function createPool(draft: Draft, request: AddressPoolRequest): FloatingPoolRecord {
  const { Name: name, Constraints: constraints = [] } = request;
  const action = `create address pool ${name}`;
  requireManagerFeature(draft, 'floating-addresses', action);
  if (draft.find('address-pools', name) !== undefined) {
    throw new ManagerError(
      { code: 'NAME_CONFLICT', kind: 'address pool', name },
      `address pool ${name} already exists`,
    );
  }
  if ([...draft.all('address-pools')].length >= POOLS_MAX) {
    throw invalid(`Cannot ${action}: the cluster has ${POOLS_MAX} already, which is the maximum`);
  }
  const ranges = parseField('Ranges', () => request.Ranges.map(parseRange));
  const occupied = [...unusableRanges(draft), ...poolRanges(draft)];
  for (const range of ranges) {
    if (ranges.some(({ start }) => !isSameFamily(start, range.start))) {
      throw invalid(`Cannot ${action} with IPv4 and IPv6: expected one pool per family`, 'Ranges');
    }
    refuseOverlap(range, occupied, 'Ranges');
    occupied.push({ range, holder: `range ${range.text} of the same pool` });
  }
  const pool = {
    id: name,
    ranges: ranges.map(({ text }) => text),
    constraints,
    ...namedDevice(draft, request),
  };
  draft.save('address-pools', pool);
  return pool;
}

/** @throws {ManagerError} PRECONDITION while an address that the pool chose is in use */
export function removePool(draft: Draft, { id }: FloatingPoolRecord): void {
  const used = floatingAddressesOf(draft).find(({ pool }) => pool === id);
  if (used !== undefined) {
    const user = used.service === undefined ? '' : ` by service ${used.service.spec.Name}`;
    throw preconditionFailed(
      `Cannot remove address pool ${id}: its address ${used.address} is in use${user}`,
    );
  }
  draft.drop('address-pools', id);
}
