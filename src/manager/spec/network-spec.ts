import { z } from 'zod';
import type { Ipam, IpamConfig, NetworkCreateRequest } from '../../core/docker-api.ts';
import {
  ENCRYPTED_OPTION,
  ENCRYPTED_VALUES,
  HOST_REACH_OPTION,
  HOST_REACH_VALUES,
  MTU_OPTION,
  NETWORK_OPTIONS,
  VNI_OPTION,
} from '../../core/network-options.ts';
import { closedObject } from './closed-object.ts';
import { cStringSchema, flagSchema, labelsSchema, nameSchema } from './common-spec.ts';
import { refusedAs } from './engine-messages.ts';

/** Body of `POST /networks/create`, narrowed to the values that weft accepts. */
export interface NetworkCreate extends NetworkCreateRequest {
  readonly Driver?: 'overlay' | 'weft' | '';
  readonly Scope?: 'swarm' | '';
  readonly EnableIPv4?: true;
  readonly IPAM?: Ipam & { readonly Driver?: 'default' | '' };
  readonly Options?: {
    readonly [VNI_OPTION]?: string;
    readonly [ENCRYPTED_OPTION]?: '' | 'true';
    readonly [MTU_OPTION]?: string;
    readonly [HOST_REACH_OPTION]?: 'true' | 'false';
  };
}

/**
 * Returns a network's IPAM configurations by address family. A configuration without a subnet
 * counts as IPv4.
 *
 * @throws {RangeError} if a configuration is a duplicate or unusable
 */
export function ipamConfigsOf(spec: Pick<NetworkCreate, 'EnableIPv6' | 'IPAM'>): {
  readonly ipv4: IpamConfig;
  readonly ipv6: IpamConfig | undefined;
} {
  let ipv4: IpamConfig | undefined;
  let ipv6: IpamConfig | undefined;
  for (const [index, config] of (spec.IPAM?.Config ?? []).entries()) {
    const isIpv6 = config.Subnet?.includes(':') === true;
    const refuse = (reason: string) => new RangeError(`Invalid IPAM.Config[${index}]: ${reason}`);
    if (!config.Subnet && (config.Gateway || config.IPRange)) {
      throw refuse('a gateway or an IP range needs a subnet');
    }
    if (isIpv6 && spec.EnableIPv6 !== true) {
      throw refuse(`${config.Subnet} is an IPv6 subnet, expected EnableIPv6 (--ipv6) with it`);
    }
    if ((isIpv6 ? ipv6 : ipv4) !== undefined) {
      throw refuse(`expected one ${isIpv6 ? 'IPv6' : 'IPv4'} subnet at most`);
    }
    if (isIpv6) ipv6 = config;
    else ipv4 = config;
  }
  return { ipv4: ipv4 ?? {}, ipv6: spec.EnableIPv6 === true ? (ipv6 ?? {}) : undefined };
}

/** Maximum length of an address or subnet string. Every valid value is shorter. */
const ADDRESS_LENGTH_MAX = 64;

const addressSchema = cStringSchema.max(ADDRESS_LENGTH_MAX, 'expected an address').exactOptional();

const subnetSchema = cStringSchema
  .max(ADDRESS_LENGTH_MAX, 'expected a subnet')
  .refine((text) => text === '' || text.includes('/'), {
    error: 'expected an address and the length of its prefix, such as 192.0.2.0/24,',
    params: refusedAs(
      'MALFORMED',
      (given) => `Invalid subnet ${given} : invalid CIDR address: ${given}`,
    ),
  })
  .exactOptional();

const ipamConfigSchema = z.strictObject({
  Subnet: subnetSchema,
  Gateway: addressSchema,
  IPRange: addressSchema,
  AuxiliaryAddresses: z
    .record(
      z.string(),
      z.string('expected an IP address').max(ADDRESS_LENGTH_MAX, 'expected an IP address'),
    )
    .exactOptional(),
});

/** Schema of a {@link NetworkCreate} request. */
export const networkCreateSchema: z.ZodType<NetworkCreate> = z.strictObject(
  {
    Name: nameSchema,
    Driver: z.enum(['overlay', 'weft', ''], 'expected "overlay"').exactOptional(),
    Scope: z.enum(['swarm', ''], 'expected "swarm"').exactOptional(),
    CheckDuplicate: flagSchema.exactOptional(), // Docker ignores the CheckDuplicate field too.
    EnableIPv4: z.literal(true, 'expected true: an overlay always carries IPv4').exactOptional(),
    EnableIPv6: flagSchema.exactOptional(),
    Internal: flagSchema.exactOptional(),
    Attachable: flagSchema.exactOptional(),
    Ingress: flagSchema.exactOptional(),
    ConfigOnly: flagSchema.exactOptional(),
    ConfigFrom: z.strictObject({ Network: cStringSchema.exactOptional() }).exactOptional(),
    IPAM: z
      .strictObject({
        Driver: z.enum(['default', ''], 'expected "default"').exactOptional(),
        Config: z
          .array(ipamConfigSchema)
          .max(2, 'expected one subnet of each family at most')
          .exactOptional(),
      })
      .exactOptional(),
    Options: closedObject(
      {
        [VNI_OPTION]: z
          .string('expected a VXLAN network identifier as a string')
          .regex(/^\d{1,8}$/, 'expected one VXLAN network identifier, such as "4100"')
          .exactOptional(),
        [ENCRYPTED_OPTION]: z.enum(ENCRYPTED_VALUES, 'expected "" or "true"').exactOptional(),
        [MTU_OPTION]: z.string('expected a string').exactOptional(),
        [HOST_REACH_OPTION]: z
          .enum(HOST_REACH_VALUES, 'expected "true" or "false"')
          .exactOptional(),
      },
      NETWORK_OPTIONS,
    ).exactOptional(),
    Labels: labelsSchema.exactOptional(),
  },
  'expected a JSON object',
);

/** Checks whether the network's traffic must be encrypted on the underlay. */
export function isEncrypted({ Options }: Pick<NetworkCreate, 'Options'>): boolean {
  return Options?.[ENCRYPTED_OPTION] !== undefined;
}

/**
 * Checks whether hosts can reach the network's endpoints.
 *
 * @param clusterDefault - Cluster-wide setting, which applies if the network lacks the option.
 */
export function isReachedByHosts(
  { Options }: Pick<NetworkCreate, 'Options'>,
  clusterDefault: boolean,
): boolean {
  const requested = Options?.[HOST_REACH_OPTION];
  return requested === undefined ? clusterDefault : requested === 'true';
}
