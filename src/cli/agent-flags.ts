import { z } from 'zod';
import {
  type AgentOptions,
  type DnsOptions,
  type ListenAddress,
  LOG_LEVELS,
  type NodeResource,
} from '../agent-options.ts';
import { parseIp } from '../core/ip.ts';
import { usageError } from './cli-error.ts';
import { type Pair, PORT_MAX, parseHostAndPort } from './values.ts';

/** Name of a socket within the run directory when `--socket` is not given. */
const SOCKET_NAME = 'weft.sock';
/** sun_path of unix(7), less its terminating zero. */
const SOCKET_PATH_BYTES_MAX = 107;
/** Where a Docker engine is, unless it was told otherwise. */
const ENGINE_SOCKET_PATH = '/var/run/docker.sock';
/** RFC 1123 section 2.1: labels of letters, digits and hyphens, joined by dots. */
const HOSTNAME_LABEL = '[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?';
const HOSTNAME = new RegExp(`^(?=.{1,253}$)${HOSTNAME_LABEL}(\\.${HOSTNAME_LABEL})*$`);
/** An address of either family, or an interface name: at most 15 bytes (IFNAMSIZ), no slash. */
const IP_OR_INTERFACE = /^([0-9a-fA-F:.]{2,39}|[^\s/:]{1,15})$/;
/** A sender spreads its flows four ways: more threads than that serve hosts with many peers. */
const PACKET_THREADS_MAX = 8;
/** weft touches only namespaces that start so; with a task's id after it, it stays readable. */
const NETNS_PREFIX = /^weft-[a-z0-9-]{0,20}$/;

/** Kinds and names of generic resources: such as NVIDIA-GPU and GPU-4be8. */
const RESOURCE_WORD = /^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$/;
/** Labels and resources travel with each description of the node. */
const LABELS_MAX = 256;

const pair: z.ZodType<Pair> = z.tuple([z.string(), z.string()]);
const absolutePath = z
  .string()
  .refine((text) => text.startsWith('/'), { error: 'an absolute path' });
const socketPath = absolutePath.refine(
  (text) => new TextEncoder().encode(text).length <= SOCKET_PATH_BYTES_MAX,
  { error: `a path of at most ${SOCKET_PATH_BYTES_MAX} bytes` },
);
const portNumber = z
  .string()
  .refine((text) => /^\d+$/.test(text) && Number(text) >= 1 && Number(text) <= PORT_MAX, {
    error: `a port from 1 to ${PORT_MAX}`,
  })
  .transform(Number);
const listenAddress = z.string().transform((text, context): ListenAddress => {
  const address = parseHostAndPort(text);
  if (address !== undefined) return address;
  context.addIssue({ code: 'custom', message: 'host:port, such as 0.0.0.0:2377' });
  return z.NEVER;
});

/** The port of DNS (RFC 1035, section 4.2). */
const DNS_PORT = 53;
/** Resolvers know a few: glibc asks three. */
const UPSTREAMS_MAX = 8;

const dnsAddress = z.string().transform((text, context): ListenAddress => {
  const address = parseDnsAddress(text);
  if (address !== undefined) return address;
  context.addIssue({ code: 'custom', message: 'an IP address, or ip:port, such as 192.0.2.53:53' });
  return z.NEVER;
});

const agentFlags = z.object({
  stateDir: absolutePath,
  runDir: absolutePath,
  socket: socketPath,
  engineSocket: z
    .string()
    .refine((text) => ['auto', 'none'].includes(text) || socketPath.safeParse(text).success, {
      error: `auto, none, or an absolute path of at most ${SOCKET_PATH_BYTES_MAX} bytes`,
    })
    .transform((text) => (text === 'auto' ? ENGINE_SOCKET_PATH : text)),
  dockerPluginSocket: z
    .string()
    .refine((text) => text === 'none' || socketPath.safeParse(text).success, {
      error: `none, or an absolute path of at most ${SOCKET_PATH_BYTES_MAX} bytes`,
    }),
  advertiseAddr: z
    .string()
    .regex(IP_OR_INTERFACE, { error: 'an IP address or the name of an interface' })
    .optional(),
  listenAddr: listenAddress,
  gossipPort: portNumber,
  dataPathPort: portNumber,
  packetThreads: z
    .string()
    .refine(
      (text) => /^\d+$/.test(text) && Number(text) >= 1 && Number(text) <= PACKET_THREADS_MAX,
      {
        error: `a number from 1 to ${PACKET_THREADS_MAX}`,
      },
    )
    .transform(Number)
    .optional(),
  udpSegmentation: z.enum(['auto', 'off'], { error: 'auto or off' }),
  metricsAddr: z.union([z.literal('none').transform(() => undefined), listenAddress], {
    error: 'host:port, or none',
  }),
  dns: z.enum(['on', 'off'], { error: 'on or off' }),
  dnsStub: z.union([z.literal('none').transform(() => undefined), dnsAddress], {
    error: 'an IP address, ip:port, or none',
  }),
  dnsUpstream: z
    .array(dnsAddress)
    .max(UPSTREAMS_MAX, { error: `${UPSTREAMS_MAX} at most` })
    .default([]),
  logLevel: z.enum(LOG_LEVELS, { error: `one of ${LOG_LEVELS.join(', ')}` }),
  hostname: z.string().regex(HOSTNAME, { error: 'a host name of letters, digits, - and .' }),
  netnsPrefix: z
    .string()
    .regex(NETNS_PREFIX, { error: '"weft-", then up to 20 letters, digits and -' }),
  label: z
    .array(pair)
    .max(LABELS_MAX, { error: `${LABELS_MAX} at most` })
    .default([]),
  genericResource: z
    .array(
      pair.refine(([kind, value]) => RESOURCE_WORD.test(kind) && isResource(value), {
        error: 'kind=number or kind=name, such as gpu=2',
      }),
    )
    .max(LABELS_MAX, { error: `${LABELS_MAX} at most` })
    .transform((pairs, context) => {
      const resources = toResources(pairs);
      if (resources !== undefined) return resources;
      context.addIssue({
        code: 'custom',
        message: 'one number for each kind, or names that differ',
      });
      return z.NEVER;
    })
    .default([]),
});

function parseDnsAddress(text: string): ListenAddress | undefined {
  const isBare = isIp(text);
  const address = isBare ? { host: text, port: DNS_PORT } : parseHostAndPort(text);
  return address !== undefined && isIp(address.host) ? address : undefined;
}

function isIp(text: string): boolean {
  try {
    parseIp(text);
    return true;
  } catch {
    return false;
  }
}

function isResource(value: string): boolean {
  return /^\d+$/.test(value) ? Number.isSafeInteger(Number(value)) : RESOURCE_WORD.test(value);
}

/**
 * Checks the flags of `weft agent`.
 *
 * @param flags - Texts under the flags' names in camel case, with the defaults of those not given.
 * @throws {CliError} naming every flag that is wrong, what was given and what is expected
 */
export function toAgentOptions(flags: Readonly<Record<string, unknown>>): AgentOptions {
  const socket = flags.socket ?? `${String(flags.runDir).replace(/\/+$/, '')}/${SOCKET_NAME}`;
  const given: Readonly<Record<string, unknown>> = { ...flags, socket };
  const checked = agentFlags.safeParse(given);
  if (!checked.success) {
    const lines = checked.error.issues.map(({ path: [name], message }) => {
      const value = JSON.stringify(asGiven(given[String(name)]));
      return `Cannot use ${flagOf(String(name))} ${value}: expected ${message}`;
    });
    throw usageError(lines.join('\n'));
  }
  const { data } = checked;
  if (flags.engineSocket === data.socket) {
    throw usageError(
      `Cannot use --engine-socket ${JSON.stringify(data.socket)}: expected another socket than the agent's own`,
    );
  }
  return {
    stateDirectory: data.stateDir,
    runDirectory: data.runDir,
    socketPath: data.socket,
    ...(data.engineSocket === 'none' ? {} : { engineSocketPath: data.engineSocket }),
    ...(data.dockerPluginSocket === 'none'
      ? {}
      : { dockerPluginSocketPath: data.dockerPluginSocket }),
    ...(data.advertiseAddr === undefined ? {} : { advertiseAddress: data.advertiseAddr }),
    listenAddress: data.listenAddr,
    gossipPort: data.gossipPort,
    dataPathPort: data.dataPathPort,
    ...(data.packetThreads === undefined ? {} : { packetThreads: data.packetThreads }),
    udpSegmentation: data.udpSegmentation === 'auto',
    ...(data.metricsAddr === undefined ? {} : { metricsAddress: data.metricsAddr }),
    ...(data.dns === 'off' ? {} : { dns: dnsOptions(data) }),
    logLevel: data.logLevel,
    hostname: data.hostname,
    netnsPrefix: data.netnsPrefix,
    labels: Object.fromEntries(data.label),
    genericResources: data.genericResource,
  };
}

function dnsOptions(flags: {
  readonly dnsStub?: ListenAddress | undefined;
  readonly dnsUpstream: readonly ListenAddress[];
}): DnsOptions {
  const { dnsStub: stub, dnsUpstream: upstreams } = flags;
  return { ...(stub === undefined ? {} : { stub }), upstreams };
}

/**
 * Reads resources as dockerd's `node-generic-resources` has them (swarmkit
 * `api/genericresource/parse.go`): one `kind=number`, or any number of `kind=name`.
 *
 * @returns undefined if one kind is given as both, as two numbers, or as one name twice
 */
function toResources(pairs: readonly Pair[]): readonly NodeResource[] | undefined {
  const resources = pairs.map(([kind, value]): NodeResource => {
    return /^\d+$/.test(value) ? { kind, count: Number(value) } : { kind, name: value };
  });
  const counted = resources.filter((resource) => 'count' in resource);
  const isTwofold = counted.some(({ kind }) => pairs.filter(([one]) => one === kind).length > 1);
  const distinct = new Set(pairs.map(([kind, value]) => `${kind}=${value}`));
  return isTwofold || distinct.size < pairs.length ? undefined : resources;
}

/** A flag's value as it was on the command line. */
function asGiven(value: unknown): unknown {
  if (!Array.isArray(value)) return value ?? '';
  return value.map((one) => (Array.isArray(one) ? one.join('=') : one)).join(' ');
}

function flagOf(name: string): string {
  return `--${name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}
