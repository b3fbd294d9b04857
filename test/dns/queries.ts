import type { Random } from '../../src/core/capabilities.ts';
import { parseCidr } from '../../src/core/net/address.ts';
import { parseIpv6Cidr } from '../../src/core/net/cidr.ts';
import { formatIp, type Ip, parseIp } from '../../src/core/net/ip.ts';
import {
  type Message,
  type RecordView,
  readMessage,
  readRecordData,
} from '../../src/dns/message-reader.ts';
import { MessageWriter } from '../../src/dns/message-writer.ts';
import { FLAG, MESSAGE_BYTES_MAX, rcodeOf, TYPE } from '../../src/dns/protocol.ts';
import type { ZoneEndpoint, ZoneNetwork, ZoneService } from '../../src/dns/zone.ts';
import { makeRandom } from '../dataplane/frames.ts';

/** Optional fields of a test query. */
export interface QueryShape {
  readonly id?: number;
  readonly type?: keyof typeof TYPE | number;
  readonly flags?: number;
  /** UDP payload size in the OPT record. If undefined, the query has no OPT record. */
  readonly edns?: number;
}

/** Writer of all queries. Each new one would allocate 64 KiB. */
const writer = new MessageWriter();

/** Builds a client query in wire format. */
export function query(name: string, shape: QueryShape = {}): Uint8Array {
  const { id = 7, type = 'a', flags = FLAG.recursionDesired, edns } = shape;
  writer.begin(id, flags, MESSAGE_BYTES_MAX);
  writer.question(name, typeof type === 'number' ? type : TYPE[type]);
  if (edns !== undefined) writer.edns(edns, 0);
  return writer.finish();
}

/** Summary of a response, with its records as sorted strings. */
export interface ResponseSummary {
  readonly rcode: number;
  readonly isTruncated: boolean;
  readonly answers: readonly string[];
  readonly authorities: readonly string[];
  readonly additionals: readonly string[];
}

/**
 * Summarizes a response for assertions.
 *
 * @throws {Error} if the message is malformed
 */
export function summarize(bytes: Uint8Array): ResponseSummary {
  const message = parseMessage(bytes);
  const words = (records: readonly RecordView[]): readonly string[] =>
    records.map((record) => wordsOf(bytes, record)).sort();
  return {
    rcode: rcodeOf(message.header.flags),
    isTruncated: (message.header.flags & FLAG.truncated) !== 0,
    answers: words(message.answers),
    authorities: words(message.authorities),
    additionals: words(message.additionals.filter(({ type }) => type !== TYPE.opt)),
  };
}

/**
 * Parses a message that must be well-formed.
 *
 * @throws {Error} if the message is malformed
 */
export function parseMessage(bytes: Uint8Array): Message {
  const message = readMessage(bytes);
  if (message === undefined)
    throw new Error(`malformed message: ${Buffer.from(bytes).toString('hex')}`);
  return message;
}

function wordsOf(bytes: Uint8Array, record: RecordView): string {
  const data = readRecordData(bytes, record);
  const type = Object.entries(TYPE).find(([, number]) => number === record.type)?.[0] ?? 'other';
  const about = `${record.name} ${type}`;
  if (data?.kind === 'address') return `${about} ${formatIp(data.address)}`;
  if (data?.kind === 'name') return `${about} ${data.name}`;
  if (data?.kind === 'service') {
    return `${about} ${data.priority} ${data.weight} ${data.port} ${data.target}`;
  }
  if (data?.kind === 'zone') return `${about} ${data.minimum}`;
  return about;
}

/** Returns a deterministic random source for `seed`. */
export function seeded(seed: number): Random {
  const below = makeRandom(seed);
  return {
    next: () => below(1_000_003) / 1_000_003,
    bytes: (length) => Uint8Array.from({ length }, () => below(256)),
  };
}

/** Parses space-separated addresses such as `10.0.1.2 fd00::2`. */
export function ips(text: string): readonly Ip[] {
  return text.split(' ').filter(Boolean).map(parseIp);
}

export function endpoint(names: string, addresses: string, serves = true): ZoneEndpoint {
  return { names: names.split(' ').filter(Boolean), addresses: ips(addresses), serves };
}

export function service(
  name: string,
  rest: Partial<Omit<ZoneService, 'name' | 'vips'>> & { readonly vips?: string } = {},
): ZoneService {
  const { vips = '', aliases = [], endpoints = [], ports = [] } = rest;
  return { name, aliases, endpoints, ports, vips: ips(vips) };
}

export function network(
  name: string,
  subnets: string,
  services: readonly ZoneService[],
  endpoints: readonly ZoneEndpoint[] = [],
): ZoneNetwork {
  const [subnet = '', subnet6] = subnets.split(' ');
  return {
    id: `id-${name}`,
    name,
    subnet: parseCidr(subnet),
    ...(subnet6 !== undefined && { subnet6: parseIpv6Cidr(subnet6) }),
    services,
    endpoints,
  };
}
