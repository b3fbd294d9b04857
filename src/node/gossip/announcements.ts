import * as z from 'zod';
import {
  formatIpv4,
  formatMac,
  type Ipv4,
  isInterfaceMac,
  type Mac,
  parseIpv4,
  parseMac,
} from '../../core/net/address.ts';
import { formatIp, type Ip, type Ipv6, parseIp, parseIpv6 } from '../../core/net/ip.ts';
import type { PortRange } from '../../core/net/port-ranges.ts';
import type { Json } from '../../core/store.ts';
import { ENDPOINT_NAMES_MAX, HOSTNAME } from '../../protocol/gossip-protocol.ts';

/** Key under which a node announces its VTEP in the gossiped endpoint table. */
export const VTEP_KEY = 'vtep';
/**
 * Entry that exceeds a gossip packet. Agents of every version send a record with such an entry over
 * TCP, and therefore in one piece. See {@link VtepRecord.awaitsParts}.
 */
export const PADDING: { readonly key: string; readonly value: string } = {
  key: 'padding',
  value: ' '.repeat(1_400), // Size of the packets of older agents, which are the largest.
};

/** A node's VXLAN tunnel endpoint. */
export interface VtepRecord {
  readonly address: Ip;
  readonly port: number;
  /** Host name of the node, for display. */
  readonly hostname?: string;
  /** UDP port of the fast path, if the node has one. Older agents ignore it. */
  readonly fastPathPort?: number;
  /**
   * True if the node keeps a restarted peer's endpoints until all parts of the new record have
   * arrived. Older agents drop the endpoints at the first part.
   */
  readonly awaitsParts?: true;
  /** Set if the node resends a returned datagram with another source port. Older agents drop it. */
  readonly changesUdpPorts?: true;
  /** Set if the fast path port answers the probes of offloads. Older agents drop them. */
  readonly answersOffloadProbes?: true;
}

/** State of a backend. Only an `active` one gets new flows; a `draining` one keeps open flows. */
export type EndpointState = 'warm' | 'active' | 'draining';

/** Network attachment of a task, as the task's node announces it through gossip. */
export interface EndpointRecord {
  readonly networkId: string;
  readonly address: Ipv4;
  readonly address6?: Ipv6;
  readonly mac: Mac;
  readonly serviceId: string;
  /** Service of a container that is not a backend on this network. Traffic rules use the field. */
  readonly memberOf?: string;
  readonly taskId: string;
  readonly state: EndpointState;
  /** True on the task's first network, which carries its published ports. */
  readonly primary: boolean;
  /** True if this draining endpoint still gets new flows while its service has no active task. */
  readonly reserve?: true;
  /** Names besides the service's, with aliases. BOUNDED by {@link ENDPOINT_NAMES_MAX}. */
  readonly names?: readonly string[];
  /** Relative share of the service's new flows. Defaults to 1; 0 gets none. */
  readonly weight?: number;
  /** Percentage of its weight during slow start, from 1 to 99. Older agents ignore it. */
  readonly ramp?: number;
  /**
   * Published TCP ports on which the endpoint does not listen, if any. Older agents still send
   * flows to them. BOUNDED to {@link CLOSED_RANGES_MAX} ranges.
   */
  readonly closedPorts?: readonly PortRange[];
  /**
   * TCP ports on which the task listens for other endpoints, announced with its first network. A
   * starting task waits for them. Older agents ignore them. BOUNDED by {@link LISTENS_MAX}.
   */
  readonly listens?: readonly number[];
}

/** Maximum number of closed port ranges of an endpoint. Further ports count as open. */
export const CLOSED_RANGES_MAX = 64;
export const LISTENS_MAX = 16;
export const ENDPOINT_WEIGHT_MAX = 65_535;

/** Maximum length of an IP address as text: an IPv6 address with an embedded IPv4 address. */
const ADDRESS_CHARS_MAX = 45;
const addressText = z.string().max(ADDRESS_CHARS_MAX);

const portSchema = z.int().min(1).max(65_535);
const vtepSchema = z.object({
  address: addressText,
  port: z.number().int().min(1).max(65_535),
  hostname: z.string().regex(HOSTNAME).optional().catch(undefined),
  fastPathPort: portSchema.optional().catch(undefined),
  awaitsParts: z.literal(true).optional().catch(undefined),
  changesUdpPorts: z.literal(true).optional().catch(undefined),
  answersOffloadProbes: z.literal(true).optional().catch(undefined),
});
const endpointSchema = z.object({
  networkId: z.string(),
  address: addressText,
  address6: addressText.exactOptional(), // Agents without IPv6 support omit `address6`.
  mac: z.string(),
  serviceId: z.string(),
  memberOf: z.string().exactOptional(),
  taskId: z.string(),
  state: z.enum(['warm', 'active', 'draining']),
  primary: z.boolean(),
  reserve: z.literal(true).exactOptional(),
  // Ignore invalid names, weights and closed ports. A later weft version may change their format,
  // and older agents must still accept the endpoint.
  names: z.array(z.string().regex(HOSTNAME)).max(ENDPOINT_NAMES_MAX).optional().catch(undefined),
  weight: z.int().min(0).max(ENDPOINT_WEIGHT_MAX).optional().catch(undefined),
  ramp: z.int().min(1).max(99).optional().catch(undefined),
  listens: z.array(portSchema).max(LISTENS_MAX).optional().catch(undefined),
  closedPorts: z
    .array(z.tuple([portSchema, portSchema]))
    .max(CLOSED_RANGES_MAX)
    .optional()
    .catch(undefined),
});

/** An endpoint with weight 0 gets no new flows, even as a last resort. */
export function hasWeight({ weight }: EndpointRecord): boolean {
  return weight !== 0;
}

/** Returns an endpoint's key in the endpoint table. `address` is its IPv4 address. */
export function endpointKey(networkId: string, address: string): string {
  return `endpoint/${networkId}/${address}`;
}

/** Parses untrusted input. Returns undefined if it is invalid. */
export function readVtepRecord(value: Json): VtepRecord | undefined {
  const parsed = vtepSchema.safeParse(value);
  if (!parsed.success) return undefined;
  const { address, port, hostname, fastPathPort, awaitsParts, changesUdpPorts } = parsed.data;
  return guard(() => ({
    address: parseIp(address),
    port,
    ...(hostname === undefined ? {} : { hostname }),
    ...(fastPathPort === undefined ? {} : { fastPathPort }),
    ...(awaitsParts && { awaitsParts }),
    ...(changesUdpPorts && { changesUdpPorts }),
    ...(parsed.data.answersOffloadProbes && { answersOffloadProbes: true as const }),
  }));
}

/** Parses a peer's endpoint announcement. Returns undefined if the value is invalid. */
export function readEndpointRecord(value: Json): EndpointRecord | undefined {
  const parsed = endpointSchema.safeParse(value);
  if (!parsed.success) return undefined;
  const {
    address,
    address6,
    mac,
    names,
    weight,
    ramp,
    closedPorts = [],
    listens = [],
    ...rest
  } = parsed.data;
  return guard(() => ({
    ...rest,
    address: parseIpv4(address),
    ...(address6 === undefined ? {} : { address6: parseIpv6(address6) }),
    mac: interfaceMac(mac),
    ...(names === undefined ? {} : { names }),
    ...(weight === undefined ? {} : { weight }),
    ...(ramp === undefined ? {} : { ramp }),
    ...(closedPorts.length === 0 ? {} : { closedPorts }),
    ...(listens.length === 0 ? {} : { listens }),
  }));
}

export function writeVtepRecord(record: VtepRecord): Json {
  const { address, port, hostname, fastPathPort, awaitsParts, changesUdpPorts } = record;
  return {
    address: formatIp(address),
    port,
    ...(hostname === undefined ? {} : { hostname }),
    ...(fastPathPort === undefined ? {} : { fastPathPort }),
    ...(awaitsParts && { awaitsParts }),
    ...(changesUdpPorts && { changesUdpPorts }),
    ...(record.answersOffloadProbes && { answersOffloadProbes: true }),
  };
}

export function writeEndpointRecord(record: EndpointRecord): Json {
  const { networkId, address, address6, mac, serviceId, taskId, state, primary, reserve } = record;
  const { names, weight, ramp, closedPorts = [], listens = [], memberOf } = record;
  return {
    networkId,
    address: formatIpv4(address),
    ...(address6 === undefined ? {} : { address6 }),
    mac: formatMac(mac),
    serviceId,
    ...(memberOf === undefined ? {} : { memberOf }),
    taskId,
    state,
    primary,
    ...(reserve === undefined ? {} : { reserve }),
    ...(names === undefined ? {} : { names: usable(names) }),
    ...(weight === undefined ? {} : { weight }),
    ...(ramp === undefined ? {} : { ramp }),
    ...(closedPorts.length === 0
      ? {}
      : { closedPorts: closedPorts.slice(0, CLOSED_RANGES_MAX).map((range) => [...range]) }),
    ...(listens.length === 0 ? {} : { listens: listens.slice(0, LISTENS_MAX) }),
  };
}

/** Drops invalid and excess names, because one would make peers discard the whole list. */
function usable(names: readonly string[]): string[] {
  return names.filter((name) => HOSTNAME.test(name)).slice(0, ENDPOINT_NAMES_MAX);
}

/** Serializes an endpoint as canonical JSON, so that equal endpoints yield equal text. */
export function endpointText(record: EndpointRecord): string {
  return JSON.stringify(writeEndpointRecord(record));
}

/** Rejects MACs that no interface may have. The gateway's could impersonate routed traffic. */
function interfaceMac(text: string): Mac {
  const mac = parseMac(text);
  if (!isInterfaceMac(mac)) throw new RangeError(`Cannot use ${text} as the MAC of an endpoint`);
  return mac;
}

function guard<Value>(read: () => Value): Value | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
