import { z } from 'zod';
import {
  formatIpv4,
  formatMac,
  type Ipv4,
  isInterfaceMac,
  type Mac,
  parseIpv4,
  parseMac,
} from '../../core/address.ts';
import { formatIp, type Ip, type Ipv6, parseIp, parseIpv6 } from '../../core/ip.ts';
import type { PortRange } from '../../core/port-ranges.ts';
import type { Json } from '../../core/store.ts';

/** Key of the entry by which a node announces its VTEP. */
export const VTEP_KEY = 'vtep';

/** A node's VXLAN tunnel endpoint. */
export interface VtepRecord {
  readonly address: Ip;
  readonly port: number;
  /** Name of the node's machine, for people. */
  readonly hostname?: string;
}

/**
 * A backend's way: `warm` is reachable but gets no flows yet, `active` gets new flows, `draining` keeps
 * those it has.
 */
export type EndpointState = 'warm' | 'active' | 'draining';

/** A task's attachment to a network, as its node announces it. */
export interface EndpointRecord {
  readonly networkId: string;
  readonly address: Ipv4;
  /** On a dual-stack network. */
  readonly address6?: Ipv6;
  readonly mac: Mac;
  readonly serviceId: string;
  readonly taskId: string;
  readonly state: EndpointState;
  /** Whether this is the task's first network: the one that its published ports are served on. */
  readonly primary: boolean;
  /** Of a draining one: it takes new flows as long as no task of its service is active. */
  readonly reserve?: true;
  /**
   * What it is called besides its service: a task's name, a container's name and aliases. BOUNDED to
   * {@link ENDPOINT_NAMES_MAX}.
   */
  readonly names?: readonly string[];
  /** Its share of its service's new flows, in proportion to the others'; 1 if absent, and with 0 it gets none. */
  readonly weight?: number;
  /**
   * TCP ports on which it does not listen, of those that its service publishes; absent if there are none.
   * Agents of before per-port readiness ignore the field, and send such flows to it as well. BOUNDED to
   * {@link CLOSED_RANGES_MAX}.
   */
  readonly closedPorts?: readonly PortRange[];
}

/** Names of one endpoint; what there are more is not announced. */
export const ENDPOINT_NAMES_MAX = 16;
/** Maximum number of announced ranges of closed ports; further ports count as open. */
export const CLOSED_RANGES_MAX = 64;
/** Largest weight of an endpoint. */
export const ENDPOINT_WEIGHT_MAX = 65_535;

/** An IPv6 address in its longest form, with an embedded IPv4 one. */
const ADDRESS_CHARS_MAX = 45;
const addressText = z.string().max(ADDRESS_CHARS_MAX);

/** RFC 1123; it is shown on terminals, so nothing else passes. */
const HOSTNAME = /^[A-Za-z0-9._-]{1,253}$/;
const portSchema = z.int().min(1).max(65_535);
const vtepSchema = z.object({
  address: addressText,
  port: z.number().int().min(1).max(65_535),
  hostname: z.string().regex(HOSTNAME).optional().catch(undefined),
});
const endpointSchema = z.object({
  networkId: z.string(),
  address: addressText,
  address6: addressText.exactOptional(), // announced by no node of before IPv6
  mac: z.string(),
  serviceId: z.string(),
  taskId: z.string(),
  state: z.enum(['warm', 'active', 'draining']),
  primary: z.boolean(),
  reserve: z.literal(true).exactOptional(),
  // What a later version may say otherwise must not hide the endpoint.
  names: z.array(z.string().regex(HOSTNAME)).max(ENDPOINT_NAMES_MAX).optional().catch(undefined),
  weight: z.int().min(0).max(ENDPOINT_WEIGHT_MAX).optional().catch(undefined),
  closedPorts: z
    .array(z.tuple([portSchema, portSchema]))
    .max(CLOSED_RANGES_MAX)
    .optional()
    .catch(undefined),
});

/** Whether an endpoint can get new flows at all, whatever becomes of the others of its service. */
export function hasWeight({ weight }: EndpointRecord): boolean {
  return weight !== 0;
}

/** The key of an endpoint's entry in its node's table. @param address - The IPv4 one. */
export function endpointKey(networkId: string, address: string): string {
  return `endpoint/${networkId}/${address}`;
}

/** Reads another node's announcement; `undefined` if it is not one: it came over the network. */
export function readVtepRecord(value: Json): VtepRecord | undefined {
  const parsed = vtepSchema.safeParse(value);
  if (!parsed.success) return undefined;
  const { address, port, hostname } = parsed.data;
  return guard(() => ({
    address: parseIp(address),
    port,
    ...(hostname === undefined ? {} : { hostname }),
  }));
}

/** Reads another node's announcement; `undefined` if it is not one. */
export function readEndpointRecord(value: Json): EndpointRecord | undefined {
  const parsed = endpointSchema.safeParse(value);
  if (!parsed.success) return undefined;
  const { address, address6, mac, names, weight, closedPorts = [], ...rest } = parsed.data;
  return guard(() => ({
    ...rest,
    address: parseIpv4(address),
    ...(address6 === undefined ? {} : { address6: parseIpv6(address6) }),
    mac: interfaceMac(mac),
    ...(names === undefined ? {} : { names }),
    ...(weight === undefined ? {} : { weight }),
    ...(closedPorts.length === 0 ? {} : { closedPorts }),
  }));
}

/** What announces a VTEP: {@link readVtepRecord} reads it. */
export function writeVtepRecord({ address, port, hostname }: VtepRecord): Json {
  return { address: formatIp(address), port, ...(hostname === undefined ? {} : { hostname }) };
}

/** What announces an endpoint: {@link readEndpointRecord} reads it. */
export function writeEndpointRecord(record: EndpointRecord): Json {
  const { networkId, address, address6, mac, serviceId, taskId, state, primary, reserve } = record;
  const { names, weight, closedPorts = [] } = record;
  return {
    networkId,
    address: formatIpv4(address),
    ...(address6 === undefined ? {} : { address6 }),
    mac: formatMac(mac),
    serviceId,
    taskId,
    state,
    primary,
    ...(reserve === undefined ? {} : { reserve }),
    ...(names === undefined ? {} : { names: usable(names) }),
    ...(weight === undefined ? {} : { weight }),
    ...(closedPorts.length === 0
      ? {}
      : { closedPorts: closedPorts.slice(0, CLOSED_RANGES_MAX).map((range) => [...range]) }),
  };
}

/** One that is no name would keep all others from being read. */
function usable(names: readonly string[]): string[] {
  return names.filter((name) => HOSTNAME.test(name)).slice(0, ENDPOINT_NAMES_MAX);
}

/** The text of an endpoint, equal for equal ones. */
export function endpointText(record: EndpointRecord): string {
  return JSON.stringify(writeEndpointRecord(record));
}

/** A node that claimed the gateway's MAC for an endpoint would speak for all that come by other nodes. */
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
