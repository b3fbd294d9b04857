// Bodies of libnetwork's requests (libnetwork `drivers/remote/api`, `ipams/remote/api`).
import * as z from 'zod';
import { type Infer, lazyObject } from '../../../core/schemas.ts';

/** Optional string. Go encodes nil values as null, and absent strings as empty strings. */
const text = z
  .string()
  .max(4_096)
  .nullish()
  .transform((value) => value ?? '');
const id = z.string().min(1).max(256);
const optionsSchema = z
  .record(z.string(), z.unknown())
  .nullish()
  .transform((value) => value ?? {});

/** Pool from an IPAM driver (libnetwork `driverapi/ipamdata.go`), in CIDR notation. */
export type IpamData = Infer<typeof ipamData>[number];
const ipamData = z
  .array(z.object({ AddressSpace: text, Pool: text, Gateway: text }))
  .nullish()
  .transform((value) => value ?? []);

export type CreateNetworkRequest = Infer<typeof createNetworkSchema>;
export const createNetworkSchema = lazyObject(() => ({
  NetworkID: id,
  Options: optionsSchema,
  IPv4Data: ipamData,
  IPv6Data: ipamData,
}));

export const networkIdSchema = lazyObject(() => ({ NetworkID: id }));

export type EndpointRequest = Infer<typeof endpointIdSchema>;
export const endpointIdSchema = lazyObject(() => ({
  NetworkID: id,
  EndpointID: id,
}));

export type CreateEndpointRequest = Infer<typeof createEndpointSchema>;
export const createEndpointSchema = lazyObject(() => ({
  NetworkID: id,
  EndpointID: id,
  /** Both addresses have a prefix length. */
  Interface: z
    .object({ Address: text, AddressIPv6: text, MacAddress: text })
    .nullish()
    .transform((value) => value ?? { Address: '', AddressIPv6: '', MacAddress: '' }),
}));

export type JoinRequest = Infer<typeof joinSchema>;
export const joinSchema = lazyObject(() => ({
  NetworkID: id,
  EndpointID: id,
  /** Path of the network namespace as dockerd sees it. The namespace may not exist yet. */
  SandboxKey: text,
}));

export type RequestPoolRequest = Infer<typeof requestPoolSchema>;
export const requestPoolSchema = lazyObject(() => ({
  Pool: text,
  SubPool: text,
  Options: optionsSchema,
  V6: z
    .boolean()
    .nullish()
    .transform((value) => value ?? false),
}));

export const poolIdSchema = lazyObject(() => ({ PoolID: id }));

export type RequestAddressRequest = Infer<typeof requestAddressSchema>;
export const requestAddressSchema = lazyObject(() => ({
  PoolID: id,
  Address: text,
  Options: optionsSchema,
}));

export const releaseAddressSchema = lazyObject(() => ({
  PoolID: id,
  Address: text,
}));

/** Keys in the `Options` field of libnetwork's requests (libnetwork `netlabel`, `ipamapi`). */
export const DRIVER_OPTIONS = 'com.docker.network.generic';
export const INTERNAL_OPTION = 'com.docker.network.internal';
export const IPV6_OPTION = 'com.docker.network.enable_ipv6';
export const MAC_OPTION = 'com.docker.network.endpoint.macaddress';
export const ADDRESS_TYPE_OPTION = 'RequestAddressType';
export const GATEWAY_OPTION = 'com.docker.network.gateway';

/** Returns the entries of an object that have string values. */
export function textsOf(value: unknown): Readonly<Record<string, string>> {
  if (typeof value !== 'object' || value === null) return {};
  return Object.fromEntries(
    Object.entries(value).filter(
      (entry): entry is [string, string] => typeof entry[1] === 'string',
    ),
  );
}
