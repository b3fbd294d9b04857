import { z } from 'zod';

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

/** Pool that libnetwork obtained from an IPAM driver (libnetwork `driverapi/ipamdata.go`). */
export interface IpamData {
  readonly AddressSpace: string;
  /** Subnet in CIDR notation. {@link Gateway} uses the same notation. */
  readonly Pool: string;
  readonly Gateway: string;
}

const ipamData = z
  .array(z.object({ AddressSpace: text, Pool: text, Gateway: text }))
  .nullish()
  .transform((value): readonly IpamData[] => value ?? []);

/**
 * Base type of libnetwork's request bodies (libnetwork `drivers/remote/api`, `ipams/remote/api`).
 * Absent strings are empty.
 */
export interface NetworkRequestBody {
  readonly NetworkID: string;
}
export interface CreateNetworkRequest extends NetworkRequestBody {
  readonly Options: Readonly<Record<string, unknown>>;
  readonly IPv4Data: readonly IpamData[];
  readonly IPv6Data: readonly IpamData[];
}
export interface EndpointRequest extends NetworkRequestBody {
  readonly EndpointID: string;
}
export interface CreateEndpointRequest extends EndpointRequest {
  readonly Interface: {
    /** IPv4 address with its prefix length. `AddressIPv6` also has a prefix length. */
    readonly Address: string;
    readonly AddressIPv6: string;
    readonly MacAddress: string;
  };
}
export interface JoinRequest extends EndpointRequest {
  /** Path of the network namespace as dockerd sees it. The namespace may not exist yet. */
  readonly SandboxKey: string;
}
export interface RequestPoolRequest {
  readonly Pool: string;
  readonly SubPool: string;
  readonly Options: Readonly<Record<string, unknown>>;
  readonly V6: boolean;
}
export interface PoolRequest {
  readonly PoolID: string;
}
export interface ReleaseAddressRequest extends PoolRequest {
  readonly Address: string;
}
export interface RequestAddressRequest extends ReleaseAddressRequest {
  readonly Options: Readonly<Record<string, unknown>>;
}

export const createNetworkSchema: z.ZodType<CreateNetworkRequest> = z.object({
  NetworkID: id,
  Options: optionsSchema,
  IPv4Data: ipamData,
  IPv6Data: ipamData,
});
export const networkIdSchema: z.ZodType<NetworkRequestBody> = z.object({ NetworkID: id });
export const endpointIdSchema: z.ZodType<EndpointRequest> = z.object({
  NetworkID: id,
  EndpointID: id,
});
export const createEndpointSchema: z.ZodType<CreateEndpointRequest> = z.object({
  NetworkID: id,
  EndpointID: id,
  Interface: z
    .object({ Address: text, AddressIPv6: text, MacAddress: text })
    .nullish()
    .transform((value) => value ?? { Address: '', AddressIPv6: '', MacAddress: '' }),
});
export const joinSchema: z.ZodType<JoinRequest> = z.object({
  NetworkID: id,
  EndpointID: id,
  SandboxKey: text,
});
export const requestPoolSchema: z.ZodType<RequestPoolRequest> = z.object({
  Pool: text,
  SubPool: text,
  Options: optionsSchema,
  V6: z
    .boolean()
    .nullish()
    .transform((value) => value ?? false),
});
export const poolIdSchema: z.ZodType<PoolRequest> = z.object({ PoolID: id });
export const requestAddressSchema: z.ZodType<RequestAddressRequest> = z.object({
  PoolID: id,
  Address: text,
  Options: optionsSchema,
});
export const releaseAddressSchema: z.ZodType<ReleaseAddressRequest> = z.object({
  PoolID: id,
  Address: text,
});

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
