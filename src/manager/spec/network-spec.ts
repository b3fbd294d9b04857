import * as z from 'zod';
import { cStringSchema, flagSchema, labelsSchema, nameSchema } from '../../protocol/common-spec.ts';
import type {
  DriverOptions,
  Ipam,
  IpamConfig,
  NetworkCreateRequest,
} from '../../protocol/docker/docker-api.ts';
import { refusedAs } from '../../protocol/http/engine-messages.ts';
import {
  ENCRYPTED_OPTION,
  ENCRYPTED_VALUES,
  FAST_PATH_OPTION,
  HOST_REACH_OPTION,
  isMistypedOption,
  MTU_OPTION,
  NETWORK_OPTION_ROWS,
  NETWORK_OPTIONS,
  networkOptionProblem,
  VNI_OPTION,
} from '../../protocol/options/network-options.ts';

/** Body of `POST /networks/create`, narrowed to the values that weft accepts. */
export interface NetworkCreate extends NetworkCreateRequest {
  readonly Driver?: 'overlay' | 'weft' | '';
  readonly Scope?: 'swarm' | 'global' | 'local' | '';
  readonly EnableIPv4?: true;
  readonly IPAM?: Ipam & { readonly Driver?: 'default' | '' };
  readonly Options?: DriverOptions;
}

/**
 * Returns the IPAM configurations by family. One without a subnet counts as IPv4.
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

/** As in Swarm, a network stores unknown options. Only a mistyped one of weft is refused. */
const optionsSchema = z
  .object(
    {
      [VNI_OPTION]: z
        .string('expected a VXLAN network identifier as a string')
        .regex(/^(?:\d{1,8}(?:,\d{1,8})*)?$/, 'expected a VXLAN network identifier, such as "4100"')
        .exactOptional(),
      // Only a listed name matches in any letter case.
      [ENCRYPTED_OPTION]: z.string('expected a string').exactOptional(),
      ...Object.fromEntries(
        NETWORK_OPTION_ROWS.flatMap(({ label, choices, expected }) =>
          choices ? [[label, z.enum(choices, `expected ${expected}`).exactOptional()]] : [],
        ),
      ),
    },
    'expected a JSON object',
  )
  .catchall(z.string('expected a string'))
  .superRefine((options, context) => {
    for (const [name, input] of Object.entries(options)) {
      const message = networkOptionProblem(name, input, options);
      if (message !== undefined) context.addIssue({ code: 'custom', path: [name], message, input });
    }
    for (const name of Object.keys(options).filter(isMistypedOption)) {
      context.addIssue({
        code: 'custom',
        path: [name],
        message: `expected one of ${NETWORK_OPTIONS.join(', ')}`,
        params: { isUnknownKey: true },
      });
    }
  });

export const networkCreateSchema: z.ZodType<NetworkCreate> = z.strictObject(
  {
    Name: nameSchema,
    Driver: z.enum(['overlay', 'weft', ''], 'expected "overlay"').exactOptional(),
    Scope: z.enum(['swarm', 'global', 'local', ''], 'expected "swarm"').exactOptional(),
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
        Options: labelsSchema.exactOptional(),
        Config: z
          .array(ipamConfigSchema)
          .max(2, 'expected one subnet of each family at most')
          .exactOptional(),
      })
      .exactOptional(),
    Options: optionsSchema.exactOptional(),
    Labels: labelsSchema.exactOptional(),
  },
  'expected a JSON object',
);

/** Returns the VNI that a request asks for. Swarm uses the first of a list, and 0 means any VNI. */
export function requestedVni({ Options }: NetworkCreate): string | undefined {
  const [first] = Options?.[VNI_OPTION]?.split(',') ?? [];
  return Number(first) > 0 ? first : undefined;
}

/** Drops the IPv6 subnets of a request without `EnableIPv6`, which Swarm's nodes ignore. */
export function withoutUnusedSubnets(spec: NetworkCreate): NetworkCreate {
  const unused = unusedSubnets(spec);
  if (unused.length === 0) return spec;
  const Config = (spec.IPAM?.Config ?? []).filter((config) => !unused.includes(config));
  return { ...spec, IPAM: { ...spec.IPAM, Config } };
}

function unusedSubnets({ EnableIPv6, IPAM }: NetworkCreate): readonly IpamConfig[] {
  if (EnableIPv6 === true) return [];
  return (IPAM?.Config ?? []).filter(({ Subnet }) => Subnet?.includes(':'));
}

/** Describes the settings of a request that have no effect, or another effect than users expect. */
export function networkWarnings(spec: NetworkCreate): string[] {
  const { Options = {}, IPAM, Ingress, Internal } = spec;
  const quote = (text: string | undefined): string => JSON.stringify(text);
  const warnings = [
    ...Object.keys(Options)
      .filter((name) => !NETWORK_OPTIONS.includes(name))
      .map((name) =>
        name === MTU_OPTION
          ? `option ${name} has no effect: weft derives the MTU from the network between the hosts`
          : `option ${quote(name)} has no effect`,
      ),
    ...Object.keys(IPAM?.Options ?? {}).map((name) => `IPAM option ${quote(name)} has no effect`),
    ...unusedSubnets(spec).map(
      ({ Subnet }) => `subnet ${quote(Subnet)} is not used without EnableIPv6 (--ipv6)`,
    ),
  ];
  const encrypted = Options[ENCRYPTED_OPTION];
  if (encrypted !== undefined && !ENCRYPTED_VALUES.includes(encrypted)) {
    warnings.push(`option encrypted turns encryption on, even with the value ${quote(encrypted)}`);
  }
  if (encrypted !== undefined && Options[FAST_PATH_OPTION] === 'auto') {
    warnings.push('option fast-path has no effect: an encrypted network takes the userspace path');
  }
  if (Ingress === true && Internal === true) {
    warnings.push('Internal (--internal) has no effect on the ingress network');
  }
  if (Ingress === true && encrypted !== undefined) {
    warnings.push(
      "option encrypted covers only services without a network: other published ports use the service's first network",
    );
  }
  return warnings;
}

/** Checks whether the network's traffic must be encrypted on the underlay. */
export function isEncrypted({ Options }: Pick<NetworkCreate, 'Options'>): boolean {
  return Options?.[ENCRYPTED_OPTION] !== undefined;
}

/** Checks whether the network's options keep its packets off the fast path. */
export function isFastPathOff({ Options }: Pick<NetworkCreate, 'Options'>): boolean {
  return Options?.[FAST_PATH_OPTION] === 'off';
}

/** Checks whether hosts can reach the endpoints. Without the option, the default applies. */
export function isReachedByHosts(
  { Options }: Pick<NetworkCreate, 'Options'>,
  clusterDefault: boolean,
): boolean {
  const requested = Options?.[HOST_REACH_OPTION];
  return requested === undefined ? clusterDefault : requested === 'true';
}
