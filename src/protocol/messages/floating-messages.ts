import * as z from 'zod';
import { isIpAddress } from '../../core/net/ip.ts';
import {
  component,
  type Infer,
  lazy,
  lazyObject,
  optional,
  port,
  text,
  texts,
} from '../../core/schemas.ts';
import { constraintProblem } from '../constraints.ts';
import type { PortConfig } from '../docker/service-spec.ts';
import { closedObject } from '../http/closed-object.ts';
import { POOL_NAME } from '../options/floating-addresses.ts';
import { isInterfaceName } from '../options/port-restrictions.ts';
import type { ApiRoutes, Routes } from '../route.ts';

/** Maximum number of ranges of a pool, and of constraints of a pool or address. */
const ITEMS_MAX = 16;
/** Maximum length of an address or range: two IPv6 addresses with embedded IPv4, and a hyphen. */
const RANGE_LENGTH_MAX = 91;
/** Maximum number of connections that one node reports. */
export const CONNECTIONS_MAX = 32_768;
/** Maximum number of earlier holders in a query. */
export const HOLDERS_MAX = 256;

const given = z.string('expected a string');
const range = given.max(RANGE_LENGTH_MAX, 'expected a shorter text');
const device = given.refine(isInterfaceName, 'expected an interface such as eth1');
export const constraint = given.superRefine((value, context) => {
  const problem = constraintProblem(value);
  if (problem !== undefined) context.addIssue({ code: 'custom', message: problem.expected });
});
const listOf = (item: z.ZodString) =>
  z.array(item, 'expected a list').max(ITEMS_MAX, `expected ${ITEMS_MAX} items at most`);
const constraints = () =>
  listOf(constraint).describe('Placement constraints for the nodes that may hold an address.');

export type AddressRequest = Infer<typeof addressRequestSchema>;
const addressRequestSchema = lazy(() =>
  closedObject({
    Address: range.describe('IPv4 or IPv6 address, or the name of a pool.'),
    Service: optional(
      given.min(1, 'expected a name or an ID'),
      'Name or ID of the service. Without a service, the address is shared.',
    ),
    Interface: optional(
      device,
      'Interface on which the holder announces the address. By default, subnets and on-link routes decide.',
    ),
    Constraints: constraints().optional(),
  }).meta({ id: 'AddressRequest' }),
);

export type FloatingAddress = Infer<typeof addressSchema>;
const addressSchema = component('FloatingAddress', () => ({
  Address: text,
  Service: optional(z.object({ ID: text, Name: text }), 'Owner. Absent for a shared address.'),
  Pool: optional(text, 'Pool that contains the address.'),
  Interface: optional(text, 'Interface that the address or its pool names.'),
  Constraints: texts.describe('Placement constraints of the address and of its pool.'),
  Ports: z
    .array(z.custom<PortConfig>().meta({ $ref: '#/components/schemas/EndpointPortConfig' }))
    .describe('Ingress ports that answer at the address.'),
  Restrictions: optional(text, 'Restrictions of these ports, as in the label `weft.publish`.'),
  Node: optional(z.object({ ID: text, Hostname: text }), 'Node that announces the address.'),
  Message: optional(text, 'Reason why no node announces the address.'),
}));

export type AddressPoolRequest = Infer<typeof poolRequestSchema>;
const poolRequestSchema = lazy(() =>
  closedObject({
    Name: given.regex(POOL_NAME, 'expected a letter, then up to 62 letters, digits, "-" or "_"'),
    Ranges: listOf(range)
      .min(1, 'expected a subnet or a range')
      .describe('Subnets, addresses, and ranges such as `192.0.2.10-192.0.2.19`, of one family.'),
    Interface: optional(device, 'Interface of the addresses that name none themselves.'),
    Constraints: constraints().optional(),
  }).meta({ id: 'AddressPoolRequest' }),
);

export type FloatingPool = Infer<typeof poolSchema>;
const poolSchema = component('FloatingPool', () => ({
  ...poolRequestSchema.unwrap().shape,
  Constraints: constraints(),
  Addresses: texts.describe('Addresses of the pool that are in use.'),
}));

export const FLOATING_ROUTES = {
  AddressList: {
    request: 'GET /weft/addresses',
    summary: 'List the floating addresses',
    output: z.array(addressSchema),
    returns: 'All floating addresses, sorted.',
    errors: ['NotAManager'],
  },
  AddressCreate: {
    request: 'POST /weft/addresses',
    summary: 'Add a floating address',
    body: addressRequestSchema,
    status: 201,
    output: lazyObject(() => ({ Address: text })),
    returns: 'The address is stored.',
    errors: ['NotFound', 'Conflict', 'NotAManager'],
  },
  AddressInspect: {
    request: 'GET /weft/addresses/:id',
    summary: 'Inspect a floating address',
    id: 'Floating address.',
    output: addressSchema,
    returns: 'The address.',
    errors: ['NotFound', 'NotAManager'],
  },
  AddressDelete: {
    request: 'DELETE /weft/addresses/:id',
    summary: 'Remove a floating address',
    id: 'Floating address.',
    returns: 'The address is removed.',
    errors: ['NotFound', 'NotAManager'],
  },
  AddressPoolList: {
    request: 'GET /weft/address-pools',
    summary: 'List the pools of floating addresses',
    output: z.array(poolSchema),
    returns: 'All pools of floating addresses, sorted.',
    errors: ['NotAManager'],
  },
  AddressPoolCreate: {
    request: 'POST /weft/address-pools',
    summary: 'Add a pool of floating addresses',
    body: poolRequestSchema,
    status: 201,
    output: lazyObject(() => ({ Name: text })),
    returns: 'The pool is stored.',
    errors: ['Conflict', 'NotAManager'],
  },
  AddressPoolInspect: {
    request: 'GET /weft/address-pools/:id',
    summary: 'Inspect a pool of floating addresses',
    id: 'Name of the pool.',
    output: poolSchema,
    returns: 'The pool.',
    errors: ['NotFound', 'NotAManager'],
  },
  AddressPoolDelete: {
    request: 'DELETE /weft/address-pools/:id',
    summary: 'Remove a pool of floating addresses',
    id: 'Name of the pool.',
    returns: 'The pool is removed.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;

const ip = text.max(45).refine(isIpAddress);

/** Client address, client port, backend address and target port. */
export type Connection = Infer<typeof connectionSchema>;
const connectionSchema = lazy(() => z.tuple([ip, port, ip, port]));

export const FLOATING_QUERIES = {
  /** Lists the connections whose replies still go to the earlier holders of an address. */
  connections: {
    request: 'POST /addresses/connections',
    body: lazyObject(() => ({ vteps: z.array(ip).max(HOLDERS_MAX) })),
    bodyError: 'Cannot use vteps: expected a list of addresses',
    output: z.array(connectionSchema).max(CONNECTIONS_MAX),
  },
} as const satisfies Routes;
