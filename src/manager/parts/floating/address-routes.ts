import type { Hono } from 'hono';
import { z } from 'zod';
import {
  type FloatingAddress,
  type FloatingPool,
  POOL_NAME,
} from '../../../core/options/floating-addresses.ts';
import { isInterfaceName } from '../../../core/options/port-restrictions.ts';
import { isIngressPort } from '../../../core/service-spec.ts';
import { compareRanges, parseRange } from '../../../ipam/address-range.ts';
import { type AddressHolder, VACANCY_REASONS } from '../../../protocol/address-holders.ts';
import { constraintProblem } from '../../../protocol/constraints.ts';
import { closedObject } from '../../../protocol/http/closed-object.ts';
import { parseBody } from '../../../protocol/http/request-body.ts';
import type { ApiContext } from '../../api/api-context.ts';
import {
  constraintsOf,
  deviceOf,
  floatingAddressesOf,
  type OwnedAddress,
  poolAround,
} from '../../objects/floating-index.ts';
import type { StateView } from '../../state/cluster-state.ts';
import type { FloatingPoolRecord } from '../../state/floating-records.ts';
import { candidatesOf } from './floating-assignments.ts';
import {
  addAddress,
  createPool,
  findAddress,
  findPool,
  removeAddress,
  removePool,
} from './floating-changes.ts';

/** Maximum number of ranges of a pool, and of constraints of a pool or address. */
const ITEMS_MAX = 16;
/** Maximum length of an address or range: two IPv6 addresses with embedded IPv4, and a hyphen. */
const RANGE_LENGTH_MAX = 91;

const textSchema = z.string('expected a string');
const rangeSchema = textSchema.max(RANGE_LENGTH_MAX, 'expected a shorter text');
const listOf = (item: z.ZodString) =>
  z.array(item, 'expected a list').max(ITEMS_MAX, `expected ${ITEMS_MAX} items at most`);

const constraintsSchema = listOf(
  textSchema.superRefine((text, context) => {
    const problem = constraintProblem(text);
    if (problem !== undefined) context.addIssue({ code: 'custom', message: problem.expected });
  }),
);

const interfaceSchema = textSchema.refine(isInterfaceName, 'expected an interface such as eth1');

const addressSchema = closedObject({
  Address: rangeSchema,
  Service: textSchema.min(1, 'expected a name or an ID').exactOptional(),
  Interface: interfaceSchema.exactOptional(),
  Constraints: constraintsSchema.exactOptional(),
});

const poolSchema = closedObject({
  Name: textSchema.regex(POOL_NAME, 'expected a letter, then up to 62 letters, digits, "-" or "_"'),
  Ranges: listOf(rangeSchema).min(1, 'expected a subnet or a range'),
  Interface: interfaceSchema.exactOptional(),
  Constraints: constraintsSchema.exactOptional(),
});

export function addressRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock } = context;
  const objectsOf = (addresses: readonly OwnedAddress[]): FloatingAddress[] => {
    const holders = new Map(context.addressHolders?.().map((holder) => [holder.address, holder]));
    return addresses.map((owned) => ({
      ...addressObject(state, owned),
      ...describeHolder(state, owned, holders.get(owned.address)),
    }));
  };

  app.get('/weft/addresses', (c) => c.json(objectsOf(sortedAddresses(state))));
  app.get('/weft/addresses/:id', (c) =>
    c.json(objectsOf([findAddress(state, c.req.param('id'))])[0]),
  );
  app.post('/weft/addresses', async (c) => {
    const request = parseBody(addressSchema, await c.req.text());
    const Address = await writer.write((draft) => addAddress(draft, request, clock.epochMs()));
    return c.json({ Address }, 201);
  });
  app.delete('/weft/addresses/:id', async (c) => {
    await writer.write((draft) =>
      removeAddress(draft, findAddress(draft, c.req.param('id')), clock.epochMs()),
    );
    return c.body(null, 204);
  });

  app.get('/weft/address-pools', (c) => {
    const pools = [...state.all('address-pools')].sort((a, b) => (a.id < b.id ? -1 : 1));
    return c.json(poolObjects(state, pools));
  });
  app.get('/weft/address-pools/:id', (c) =>
    c.json(poolObjects(state, [findPool(state, c.req.param('id'))])[0]),
  );
  app.post('/weft/address-pools', async (c) => {
    const request = parseBody(poolSchema, await c.req.text());
    const { id } = await writer.write((draft) => createPool(draft, request));
    return c.json({ Name: id }, 201);
  });
  app.delete('/weft/address-pools/:id', async (c) => {
    await writer.write((draft) => removePool(draft, findPool(draft, c.req.param('id'))));
    return c.body(null, 204);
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
    Ports: answering
      .flatMap(({ ports }) => ports.filter(isIngressPort))
      .sort((a, b) => a.PublishedPort - b.PublishedPort),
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

function poolObjects(view: StateView, pools: readonly FloatingPoolRecord[]): FloatingPool[] {
  const addresses = sortedAddresses(view).map(({ address }) => address);
  const byPool = Map.groupBy(addresses, (address) => poolAround(view, address));
  return pools.map((pool) => ({
    Name: pool.id,
    Ranges: pool.ranges,
    ...(pool.device !== undefined && { Interface: pool.device }),
    Constraints: pool.constraints,
    Addresses: byPool.get(pool) ?? [],
  }));
}
