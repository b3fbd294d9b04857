import { formatIp, formatIpPort, type Ip, parseIp } from '../../../core/net/ip.ts';
import { type RecordView, readRecordData } from '../../../dns/message-reader.ts';
import { nameOf, reverseName } from '../../../dns/name.ts';
import { FLAG, RCODE, rcodeOf, TYPE } from '../../../dns/protocol.ts';
import type { ZoneNetwork, ZoneNode } from '../../../dns/zone.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { HostResolver } from '../../../node/dns/host-resolver.ts';
import type { NameListen, Names } from '../../../node/dns/names.ts';
import { type Asked, queryServer } from '../../../node/dns/server/dns-client.ts';
import type {
  LookupRecord,
  LookupReport,
  LookupRequest,
  NamesAddress,
  NamesReport,
} from '../../../protocol/messages/diagnostic-messages.ts';

/** Data for choosing the server's address, and for naming the owners of returned addresses. */
export interface LookupSources {
  readonly listening: readonly NameListen[];
  readonly networks: Iterable<ZoneNetwork>;
  readonly nodes: readonly ZoneNode[];
}

/** Names of DNS response codes (`RESULTS`) and record types (`TYPES`), as dig(1) prints them. */
const RESULTS = new Map<number, string>(
  Object.entries(RCODE).map(([name, code]) => [code, name.toUpperCase()]),
);
const TYPES = new Map<number, string>(
  Object.entries(TYPE).map(([name, type]) => [type, name.toUpperCase()]),
);

/** Asks as an ordinary client. Throws a `LocalApiError` for an unknown network or silence. */
export async function lookUp(
  request: LookupRequest,
  sources: LookupSources,
): Promise<readonly LookupReport[]> {
  const server = serverFor(request.network, sources.listening);
  const { name, types } = questionsOf(request);
  const owners = ownersOf(sources);
  return await Promise.all(
    types.map(async (type) => {
      const response = await queryServer(server, { name, type: typeNumber(type) });
      return report({ server, name, type, response, owners });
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
        ? 'This host has no DNS stub: the agent runs without --dns-stub. Use --network to query from a network'
        : `Cannot query from the network ${network}: this node does not know it, or serves no DNS on it`,
    );
  }
  const open = candidates.find(({ failure }) => failure === undefined);
  if (open !== undefined) return open;
  throw new LocalApiError(503, `Cannot query the DNS server: ${first.failure}`);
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
  readonly response: Asked;
  readonly owners: ReadonlyMap<string, Pick<LookupRecord, 'network' | 'of'>>;
}): LookupReport {
  const { server, name, type, response, owners } = found;
  const { header, answers, additionals } = response.message;
  const rcode = rcodeOf(header.flags);
  const records = [...answers, ...additionals.filter((one) => one.type !== TYPE.opt)];
  return {
    server: formatIpPort(server.address, server.port),
    ...(server.network === undefined ? {} : { from: server.network }),
    name,
    type,
    result: RESULTS.get(rcode) ?? `RCODE${rcode}`,
    isOwn: (header.flags & FLAG.authoritative) !== 0,
    records: records.map((one) => recordOf(response.bytes, one, owners)),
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

/** Names the owner of each address, unless it is ambiguous, as on two equal subnets. */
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

/** Builds the response of `GET /names`. */
export function namesReport(names: Names, host: HostResolver): NamesReport {
  return { addresses: namesAddresses(names), host };
}

/** Lists the DNS server's addresses, with the host's stub last. */
export function namesAddresses(names: Names): NamesAddress[] {
  return names.listening().map(({ address, port, network, failure }) => ({
    address: formatIpPort(address, port),
    ...(network === undefined ? {} : { network }),
    ...(failure === undefined ? {} : { failure }),
  }));
}
