import { formatIp, formatIpPort, type Ip, parseIp } from '../../core/ip.ts';
import { type RecordView, readRecordData } from '../../dns/message-reader.ts';
import { nameOf, reverseName } from '../../dns/name.ts';
import { FLAG, RCODE, rcodeOf, TYPE } from '../../dns/protocol.ts';
import type { ZoneNetwork, ZoneNode } from '../../dns/zone.ts';
import { type Asked, askServer } from '../../io/dns/dns-client.ts';
import { LocalApiError } from '../common/local-api-error.ts';
import type { HostResolver } from '../names/host-resolver.ts';
import type { NameListen, Names } from '../names/names.ts';

/** The types of records that can be looked up. */
export const LOOKUP_TYPES = ['A', 'AAAA', 'PTR', 'SRV', 'CNAME', 'NS', 'SOA', 'TXT'] as const;

/** What is to be looked up. */
export interface LookupRequest {
  /** A name, or an address to find the name of. */
  readonly name: string;
  /** Name or id of the network to ask from; absent: as this host's own programs do. */
  readonly network?: string | undefined;
  /** Absent: the addresses of a name, the name of an address, or the places of a service. */
  readonly type?: (typeof LOOKUP_TYPES)[number] | undefined;
}

/** A record of an answer. */
export interface LookupRecord {
  readonly name: string;
  readonly type: string;
  readonly ttlSeconds: number;
  readonly data: string;
  /** The network that an address is on, and what has it there: a service, a task, a container, a node. */
  readonly network?: string;
  readonly of?: string;
}

/** What a question was answered by. */
export interface LookupReport {
  /** `address:port`. */
  readonly server: string;
  /** The network that was asked from; absent: this host. */
  readonly from?: string;
  readonly name: string;
  readonly type: string;
  /** Such as `NOERROR`. */
  readonly result: string;
  /** Whether it is this node's own knowledge, and not that of another server. */
  readonly isOwn: boolean;
  readonly records: readonly LookupRecord[];
}

/** What a lookup looks at. */
export interface LookupSources {
  readonly listening: readonly NameListen[];
  readonly networks: Iterable<ZoneNetwork>;
  readonly nodes: readonly ZoneNode[];
}

/** Names of results and types, as dig(1) prints them. */
const RESULTS = new Map<number, string>(
  Object.entries(RCODE).map(([name, code]) => [code, name.toUpperCase()]),
);
const TYPES = new Map<number, string>(
  Object.entries(TYPE).map(([name, type]) => [type, name.toUpperCase()]),
);

/**
 * Asks this node's own server as a program would.
 *
 * @throws {LocalApiError} if there is no such network, or nothing answers there
 */
export async function lookUp(
  request: LookupRequest,
  sources: LookupSources,
): Promise<readonly LookupReport[]> {
  const server = serverFor(request.network, sources.listening);
  const { name, types } = questionsOf(request);
  const owners = ownersOf(sources);
  return await Promise.all(
    types.map(async (type) => {
      const asked = await askServer(server, { name, type: typeNumber(type) });
      return report({ server, name, type, asked, owners });
    }),
  );
}

function serverFor(network: string | undefined, listening: readonly NameListen[]): NameListen {
  const candidates = listening.filter((one) =>
    network === undefined
      ? one.scope.kind === 'host'
      : one.scope.kind === 'network' && [one.network, one.scope.networkId].includes(network),
  );
  const [first] = candidates;
  if (first === undefined) {
    throw new LocalApiError(
      network === undefined ? 503 : 404,
      network === undefined
        ? 'This host asks nobody for names: the agent runs without --dns-stub. Use --network to ask as a network does'
        : `Cannot ask from the network ${network}: this node knows none of that name, or answers for none`,
    );
  }
  const open = candidates.find(({ failure }) => failure === undefined);
  if (open !== undefined) return open;
  throw new LocalApiError(503, `Nothing can be asked there: ${first.failure}`);
}

function questionsOf({ name, type }: LookupRequest): {
  readonly name: string;
  readonly types: readonly string[];
} {
  const address = addressOf(name);
  if (address !== undefined && (type === undefined || type === 'PTR')) {
    return { name: reverseName(address), types: ['PTR'] };
  }
  const read = nameOf(name.replace(/\.$/, ''));
  if (read === undefined) {
    throw new LocalApiError(
      400,
      `Invalid name: expected a name or an address, received ${JSON.stringify(name)}`,
    );
  }
  if (type !== undefined) return { name: read, types: [type] };
  return { name: read, types: read.startsWith('_') ? ['SRV'] : ['A', 'AAAA'] };
}

function addressOf(text: string): Ip | undefined {
  try {
    return parseIp(text);
  } catch {
    return undefined;
  }
}

function typeNumber(name: string): number {
  return TYPE[name.toLowerCase() as keyof typeof TYPE];
}

function report(found: {
  readonly server: NameListen;
  readonly name: string;
  readonly type: string;
  readonly asked: Asked;
  readonly owners: ReadonlyMap<string, Pick<LookupRecord, 'network' | 'of'>>;
}): LookupReport {
  const { server, name, type, asked, owners } = found;
  const { header, answers, additionals } = asked.message;
  const rcode = rcodeOf(header.flags);
  const records = [...answers, ...additionals.filter((one) => one.type !== TYPE.opt)];
  return {
    server: formatIpPort(server.address, server.port),
    ...(server.network === undefined ? {} : { from: server.network }),
    name,
    type,
    result: RESULTS.get(rcode) ?? `RCODE${rcode}`,
    isOwn: (header.flags & FLAG.authoritative) !== 0,
    records: records.map((one) => recordOf(asked.bytes, one, owners)),
  };
}

function recordOf(
  bytes: Uint8Array,
  record: RecordView,
  owners: ReadonlyMap<string, Pick<LookupRecord, 'network' | 'of'>>,
): LookupRecord {
  const data = dataText(bytes, record);
  return {
    name: record.name,
    type: TYPES.get(record.type) ?? `TYPE${record.type}`,
    ttlSeconds: record.ttl,
    data,
    ...owners.get(data),
  };
}

function dataText(bytes: Uint8Array, record: RecordView): string {
  const data = readRecordData(bytes, record);
  switch (data?.kind) {
    case 'address':
      return formatIp(data.address);
    case 'name':
      return data.name;
    case 'service':
      return `${data.priority} ${data.weight} ${data.port} ${data.target}`;
    case 'texts':
      return data.texts.map((text) => JSON.stringify(Buffer.from(text).toString())).join(' ');
    default:
      return Buffer.from(bytes.subarray(record.dataAt, record.end)).toString('hex');
  }
}

/** What has each address. Where several have it, as on networks of the same subnet, it is not said. */
function ownersOf({ networks, nodes }: LookupSources) {
  const owners = new Map<string, Pick<LookupRecord, 'network' | 'of'>>();
  const put = (addresses: readonly Ip[], owner: Pick<LookupRecord, 'network' | 'of'>): void => {
    for (const address of addresses) {
      const text = formatIp(address);
      owners.set(text, owners.has(text) ? {} : owner);
    }
  };
  for (const { name: network, services, endpoints } of networks) {
    for (const { name, vips } of services) put(vips, { network, of: `service ${name}` });
    for (const { names, addresses } of [
      ...services.flatMap((one) => one.endpoints),
      ...endpoints,
    ]) {
      put(addresses, { network, ...(names[0] === undefined ? {} : { of: names[0] }) });
    }
  }
  for (const { hostname, addresses } of nodes) put(addresses, { of: `node ${hostname}` });
  return owners;
}

/** An address where names are asked for. */
export interface NamesAddress {
  /** `address:port`. */
  readonly address: string;
  /** The network that asks there; absent: this host. */
  readonly network?: string;
  /** Why nobody answers there; absent if somebody does. */
  readonly failure?: string;
}

/** Where names are asked for on this host. */
export interface NamesReport {
  readonly addresses: readonly NamesAddress[];
  readonly host: HostResolver;
}

/** What there is of both. */
export function namesReport(names: Names, host: HostResolver): NamesReport {
  return { addresses: namesAddresses(names), host };
}

/** Where names are asked for: that of the host is the last. */
export function namesAddresses(names: Names): NamesAddress[] {
  return names.listening().map(({ address, port, network, failure }) => ({
    address: formatIpPort(address, port),
    ...(network === undefined ? {} : { network }),
    ...(failure === undefined ? {} : { failure }),
  }));
}
