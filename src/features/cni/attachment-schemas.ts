import { z } from 'zod';
import type {
  AttachmentKey,
  AttachmentSelector,
  AttachRequest,
  PortMapping,
  PruneRequest,
} from '../../cni/attachment-protocol.ts';
import { formatIp, isIpAddress, isIpv6, parseIp } from '../../core/net/ip.ts';
import { readContainerLabels } from '../../docker/container-labels.ts';
import { isUnspecified } from '../../io/nftables/published-port-elements.ts';
import { ENDPOINT_NAMES_MAX, HOSTNAME } from '../../node/gossip/announcements.ts';

/** Maximum number of port mappings per attachment. podman expands a range into single ports. */
const MAPPINGS_MAX = 4_096;
/** Maximum number of aliases. An endpoint also has the container's name and its short ID. */
const ALIASES_MAX = ENDPOINT_NAMES_MAX - 2;

function text(pattern: RegExp, expected: string): z.ZodString {
  return z.string(`expected ${expected}`).regex(pattern, `expected ${expected}`);
}

/** Schema of a container ID or a configuration's name, as in the CNI specification. */
export const identifierSchema: z.ZodString = text(
  /^[A-Za-z0-9][\w.-]{0,254}$/,
  'up to 255 letters, digits, "_", "." and "-", beginning with a letter or digit',
);
/** Schema of an interface name. Linux allows more characters, but `ip -batch` interprets some. */
const ifName = text(/^\w[\w.-]{0,14}$/, 'up to 15 letters, digits, "_", "." and "-"');
const dnsName = text(HOSTNAME, 'a DNS name of letters, digits, "_", "." and "-"');
const PORT = 'expected a port from 1 to 65535';
const port = z.int(PORT).min(1, PORT).max(65_535, PORT);
const ip = z
  .string('expected an IP address')
  .refine(isIpAddress, { error: 'expected an IP address', abort: true })
  .transform((address) => formatIp(parseIp(address)));

export const networkNameSchema: z.ZodString = text(
  /^[A-Za-z0-9][\w.-]{0,62}$/,
  'the name of a network',
);

const mappingSchema = z.strictObject(
  {
    protocol: z.enum(['tcp', 'udp'], 'expected tcp or udp'),
    hostPort: port,
    containerPort: port,
    hostIp: ip.exactOptional(),
  },
  'expected a port mapping',
);

/** Checks that no two mappings claim the same port on the same addresses of the host. */
function areDistinct(mappings: readonly PortMapping[]): boolean {
  const keys = mappings.flatMap(({ protocol, hostPort, hostIp }) =>
    (hostIp === undefined ? ['0.0.0.0', '::'] : [hostIp]).map(
      (address) => `${protocol} ${hostPort} ${address}`,
    ),
  );
  return new Set(keys).size === keys.length;
}

function haveDistinctFamilies(addresses: readonly string[]): boolean {
  const ips = addresses.map(parseIp);
  return !ips.some(isUnspecified) && new Set(ips.map(isIpv6)).size === ips.length;
}

/** Option that skips the check of a list while its items have errors. */
const IF_VALID = { when: ({ issues }: z.core.ParsePayload) => issues.length === 0 };

const labelsSchema = z
  .record(z.string(), z.string('expected a string'), 'expected an object of strings')
  .transform((labels, context) => {
    const read = readContainerLabels(labels);
    if (read !== undefined && 'problem' in read) context.addIssue(read.problem);
    return Object.fromEntries(Object.entries(labels).filter(([key]) => key.startsWith('weft.')));
  });

const key = { cniNetwork: identifierSchema, containerId: identifierSchema, ifName };
const container = { containerId: identifierSchema, ifName: ifName.exactOptional() };

export const keySchema: z.ZodType<AttachmentKey> = z.strictObject(key);

export const selectorSchema: z.ZodType<AttachmentSelector> = z.strictObject({
  ...key,
  ...container,
});

export const pruneSchema: z.ZodType<PruneRequest> = z.strictObject({
  cniNetwork: identifierSchema,
  keep: z.array(z.strictObject(container, 'expected a container'), 'expected a list'),
});

export const attachSchema: z.ZodType<AttachRequest> = z.strictObject({
  ...key,
  netnsPath: text(/^\/[^\p{Cc}]{1,1023}$/u, 'an absolute path'),
  network: networkNameSchema,
  name: dnsName.exactOptional(),
  aliases: z
    .array(dnsName, 'expected a list')
    .max(ALIASES_MAX, `expected ${ALIASES_MAX} names at most`)
    .exactOptional(),
  labels: labelsSchema.exactOptional(),
  portMappings: z
    .array(mappingSchema, 'expected a list')
    .max(MAPPINGS_MAX, `expected ${MAPPINGS_MAX} mappings at most`)
    .refine(areDistinct, { error: 'expected each port of the host once', ...IF_VALID })
    .exactOptional(),
  addresses: z
    .array(ip, 'expected a list')
    .refine(haveDistinctFamilies, { error: 'expected one address per family at most', ...IF_VALID })
    .exactOptional(),
  isChained: z.boolean('expected true or false').exactOptional(),
});
