import type { Hono } from 'hono';
import { isIpAddress } from '../../../core/net/ip.ts';
import { compareRanges, parseRange } from '../../../ipam/address-range.ts';
import type { ApiContext } from '../../../manager/api/api-context.ts';
import { restrictionsOf } from '../../../manager/objects/access-limits.ts';
import {
  constraintsOf,
  deviceOf,
  floatingAddressesOf,
  type OwnedAddress,
  poolAround,
} from '../../../manager/objects/floating-index.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { FloatingPoolRecord } from '../../../manager/state/floating-records.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import { type AddressHolder, VACANCY_REASONS } from '../../../protocol/address-holders.ts';
import { isIngressPort } from '../../../protocol/docker/service-spec.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import {
  FLOATING_ROUTES,
  type FloatingAddress,
  type FloatingPool,
} from '../../../protocol/messages/floating-messages.ts';
import {
  formatPortRestrictions,
  restrictionKey,
} from '../../../protocol/options/port-restrictions.ts';
import { candidatesOf } from './floating-assignments.ts';
import {
  addAddress,
  createPool,
  findAddress,
  findPool,
  removeAddress,
  removePool,
} from './floating-changes.ts';

export function addressRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock } = context;
  const describer = (): ((owned: OwnedAddress) => FloatingAddress) => {
    const holders = new Map(context.addressHolders?.().map((holder) => [holder.address, holder]));
    return (owned) => ({
      ...addressObject(state, owned),
      ...describeHolder(state, owned, holders.get(owned.address)),
    });
  };

  serveRoutes(app, FLOATING_ROUTES, {
    AddressList: () => sortedAddresses(state).map(describer()),
    AddressInspect: ({ id }) => describer()(findAddress(state, id)),
    AddressCreate: async ({ body }) => ({
      Address: await writer.write((draft) => addAddress(draft, body, clock.epochMs())),
    }),
    AddressDelete: ({ id }) =>
      writer.write((draft) => removeAddress(draft, findAddress(draft, id), clock.epochMs())),
    AddressPoolList: () =>
      [...state.all('address-pools')]
        .sort((a, b) => (a.id < b.id ? -1 : 1))
        .map(poolDescriber(state)),
    AddressPoolInspect: ({ id }) => poolDescriber(state)(findPool(state, id)),
    AddressPoolCreate: async ({ body }) => ({
      Name: (await writer.write((draft) => createPool(draft, body))).id,
    }),
    AddressPoolDelete: ({ id }) => writer.write((draft) => removePool(draft, findPool(draft, id))),
  });
}

function sortedAddresses(view: StateView): OwnedAddress[] {
  return floatingAddressesOf(view)
    .map((owned) => ({ owned, range: parseRange(owned.address) }))
    .sort((a, b) => compareRanges(a.range, b.range))
    .map(({ owned }) => owned);
}

function addressObject(view: StateView, owned: OwnedAddress): FloatingAddress {
  const { address, service } = owned;
  const pool = poolAround(view, address);
  const device = deviceOf(view, owned);
  const answering = service
    ? [service]
    : [...view.all('services')].filter(({ addresses }) => addresses === undefined);
  return {
    Address: address,
    ...(service && { Service: { ID: service.id, Name: service.spec.Name ?? '' } }),
    ...(pool && { Pool: pool.id }),
    ...(device !== undefined && { Interface: device }),
    Constraints: constraintsOf(view, owned),
    ...portsAt(address, answering),
  };
}

/** Lists the ports that answer at an address, with what restricts them there. */
function portsAt(
  address: string,
  services: readonly ServiceRecord[],
): Pick<FloatingAddress, 'Ports' | 'Restrictions'> {
  const open = services.flatMap((service) => {
    const restrictionOf = restrictionsOf(service);
    return service.ports.filter(isIngressPort).flatMap((port) => {
      const { from = [], on = [] } = restrictionOf(port) ?? {};
      const isEverywhere = on.length === 0 || on.includes(address);
      const interfaces = isEverywhere ? [] : on.filter((place) => !isIpAddress(place));
      return isEverywhere || interfaces.length > 0 ? [{ port, from, on: interfaces }] : [];
    });
  });
  const text = formatPortRestrictions(new Map(open.map((one) => [restrictionKey(one.port), one])));
  return {
    Ports: open.map(({ port }) => port).sort((a, b) => a.PublishedPort - b.PublishedPort),
    ...(text !== '' && { Restrictions: text }),
  };
}

/** Names the node that announces an address, or the reason why no node does. */
function describeHolder(
  view: StateView,
  owned: OwnedAddress,
  { nodeId, reason = 'pending' }: Partial<AddressHolder> = {},
): Pick<FloatingAddress, 'Node' | 'Message'> {
  const node = nodeId === undefined ? undefined : view.find('nodes', nodeId);
  if (node !== undefined) return { Node: { ID: node.id, Hostname: node.description.hostname } };
  return { Message: candidatesOf(view, owned).reason ?? VACANCY_REASONS[reason] };
}

function poolDescriber(view: StateView): (pool: FloatingPoolRecord) => FloatingPool {
  const addresses = sortedAddresses(view).map(({ address }) => address);
  const byPool = Map.groupBy(addresses, (address) => poolAround(view, address));
  return (pool) => ({
    Name: pool.id,
    Ranges: pool.ranges,
    ...(pool.device !== undefined && { Interface: pool.device }),
    Constraints: pool.constraints,
    Addresses: byPool.get(pool) ?? [],
  });
}
