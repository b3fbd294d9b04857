import type { Random } from '../core/capabilities.ts';
import { type AddressData, EndpointEntry, type ServiceEntry } from './index-entries.ts';
import type { Question } from './message-reader.ts';
import type { NewRecord, RecordContent } from './message-writer.ts';
import { isName, nameKey, reverseAddress } from './name.ts';
import { RCODE, TYPE } from './protocol.ts';
import { WEFT_DOMAIN, type ZonePort } from './zone.ts';
import { type Match, type Scope, SUFFIX, type Zones } from './zones.ts';

/** TTL of the DNS responses for weft's own names, both positive and negative. */
export const LOCAL_TTL_SECONDS = 5;
/** Maximum number of addresses in a response. 2,000 compressed AAAA records take 56 KB. */
export const ADDRESSES_MAX = 2_000;
/** Maximum number of SRV records. With 100-byte targets and two addresses each, 256 take 48 KB. */
export const SERVICES_MAX = 256;

/** Authoritative response from this node, split into the sections of a DNS message. */
export interface LocalAnswer {
  readonly rcode: number;
  readonly answers: readonly NewRecord[];
  readonly authorities: readonly NewRecord[];
  readonly additionals: readonly NewRecord[];
  /** Names of the services whose tasks the response names, instead of a VIP. */
  readonly tasksOf?: readonly string[];
}

export interface Client {
  readonly scope: Scope;
  /** IP address of the client, in canonical text form. */
  readonly address: string;
  /** True for a container of the Docker Engine. */
  readonly isContainer?: boolean;
}

/** Returns the tasks of a service that the client of a query gets. */
type VisibleTasks = (service: ServiceEntry) => readonly EndpointEntry[];

/**
 * Answers a question of class IN, or returns undefined for a name outside weft's zones. Shuffles
 * the records, which spreads the load of clients that use the first address.
 */
export function answerLocally(
  zones: Zones,
  question: Question,
  client: Client,
  random: Random,
): LocalAnswer | undefined {
  const key = nameKey(question.name);
  const visible = zones.visible(client.scope, client.address);
  const address = key.endsWith('.arpa') ? reverseAddress(key) : undefined;
  if (address !== undefined) {
    const owned = zones.owner(address, visible);
    if (owned === 'foreign') return undefined;
    if (owned === 'absent') return negativeAnswer(question, RCODE.nxDomain);
    // Docker's own servers name an endpoint without weft's domain, and a VIP not at all.
    const isDockers = client.isContainer === true && owned.owner instanceof EndpointEntry;
    const target = nameIn(owned.owner, owned.network, isDockers ? '' : SUFFIX);
    if (target === undefined) return negativeAnswer(question, RCODE.nxDomain);
    return records(question, TYPE.ptr, [{ kind: 'name', name: target }]);
  }
  const resolved = zones.resolve(key, client.scope, visible);
  switch (resolved.kind) {
    case 'foreign':
      return undefined;
    case 'absent':
      return negativeAnswer(question, RCODE.nxDomain);
    case 'empty':
      return key === WEFT_DOMAIN && question.type === TYPE.soa
        ? answer([zoneRecord(question.name)])
        : negativeAnswer(question, RCODE.noError);
    case 'node':
      return addresses(question, resolved.addresses, random);
    case 'found': {
      const local = found(question, resolved.matches, tasksFor(zones, client), random);
      const tasksOf = local.answers.length === 0 ? [] : ofEach(resolved.matches, bypassedServices);
      return tasksOf.length === 0 ? local : { ...local, tasksOf };
    }
  }
}

/**
 * Gives every client the tasks that take new connections. A service's own tasks also get its
 * starting ones, because the members of a cluster look for each other before they listen.
 */
function tasksFor(zones: Zones, { scope, address }: Client): VisibleTasks {
  return ({ serving, starting, head }) => {
    const sender = starting.length === 0 ? undefined : zones.sender(scope, address);
    // A one-off task neither serves nor starts to, and so is a client like any other.
    const isMember =
      sender?.service === head.name && (sender.endpoint.serves || sender.endpoint.isStarting);
    return isMember ? [...serving, ...starting] : serving;
  };
}

/** Returns the names of the services whose tasks a DNS name resolves to. */
function bypassedServices({ named }: Match): readonly string[] {
  if (named.kind === 'endpoints') return named.endpoints.flatMap(({ service }) => service ?? []);
  return ofEach(named.services, ({ head }) =>
    named.kind === 'services' && head.vips.length > 0 ? [] : [head.name],
  );
}

function found(
  question: Question,
  matches: readonly Match[],
  visibleTasks: VisibleTasks,
  random: Random,
): LocalAnswer {
  if (matches.every(({ named }) => named.kind === 'ports')) {
    const ports = matches.flatMap((match) => portsOf(match, visibleTasks));
    const isEmptyNonTerminal = matches.some(
      ({ named }) => named.kind === 'ports' && named.port === undefined,
    );
    if (ports.length === 0)
      return negativeAnswer(question, isEmptyNonTerminal ? RCODE.noError : RCODE.nxDomain);
    if (question.type === TYPE.srv) return serviceRecords(question, ports, random);
    return negativeAnswer(question, RCODE.noError);
  }
  const all = ofEach(matches, (match) => addressesOf(match, visibleTasks));
  return addresses(question, all, random);
}

/** A service resolves to its VIPs or, without any, to its tasks. */
function addressesOf({ named }: Match, visibleTasks: VisibleTasks): readonly AddressData[] {
  if (named.kind === 'ports') return [];
  if (named.kind === 'endpoints') {
    return ofEach(holdersOf(named.endpoints), (entry) => entry.addresses);
  }
  return ofEach(named.services, (service) =>
    named.kind === 'services' && service.head.vips.length > 0
      ? service.vips
      : ofEach(visibleTasks(service), (entry) => entry.addresses),
  );
}

/**
 * Selects among the endpoints that share a name, such as a host name during an update: those that
 * serve, or else those that will. A task's own name also resolves while it stops.
 */
function holdersOf(endpoints: readonly EndpointEntry[]): readonly EndpointEntry[] {
  const serving = endpoints.filter(({ endpoint }) => endpoint.serves);
  if (serving.length > 0) return serving;
  const starting = endpoints.filter(({ endpoint }) => endpoint.isStarting);
  return starting.length > 0 ? starting : endpoints;
}

/** Works like `flatMap`, but avoids the copy in the common case of a single item. */
function ofEach<Item, Result>(
  items: readonly Item[],
  resultsOf: (item: Item) => readonly Result[],
): readonly Result[] {
  const [first] = items;
  return items.length === 1 && first !== undefined ? resultsOf(first) : items.flatMap(resultsOf);
}

function addresses(question: Question, all: readonly AddressData[], random: Random): LocalAnswer {
  const { type } = question;
  if (type !== TYPE.a && type !== TYPE.aaaa) return negativeAnswer(question, RCODE.noError);
  const ofType = all.filter((address) => address.type === type);
  const contents = randomSample(ofType, ADDRESSES_MAX, random).map(
    ({ bytes }): RecordContent => ({ kind: 'bytes', bytes }),
  );
  return records(question, type, contents);
}

/** Data for one SRV record: a backend's port, and its name as the target. */
interface ServingPort {
  readonly port: number;
  readonly target: string;
  readonly entry: EndpointEntry;
}

function portsOf({ network, named }: Match, visibleTasks: VisibleTasks): readonly ServingPort[] {
  if (named.kind !== 'ports' || named.port === undefined) return [];
  const { port, protocol } = named;
  const matchesQuery = (one: ZonePort): boolean =>
    one.protocol === protocol && (nameKey(one.name ?? '') === port || String(one.port) === port);
  return named.services.flatMap((service) => {
    const numbers = new Set(service.head.ports.filter(matchesQuery).map((one) => one.port));
    return visibleTasks(service).flatMap((entry) => {
      const target = nameIn(entry, network, SUFFIX);
      return target === undefined
        ? []
        : [...numbers].map((number) => ({ port: number, target, entry }));
    });
  });
}

function serviceRecords(
  question: Question,
  ports: readonly ServingPort[],
  random: Random,
): LocalAnswer {
  const some = randomSample(ports, SERVICES_MAX, random);
  const contents = some.map(
    ({ port, target }): RecordContent => ({
      kind: 'service',
      priority: 0,
      weight: 1,
      port,
      target,
    }),
  );
  const additionals = some.flatMap(({ target, entry }) =>
    entry.addresses.map(({ type, bytes }) => record(target, type, { kind: 'bytes', bytes })),
  );
  return { ...records(question, TYPE.srv, contents), additionals };
}

/** Returns `NAME.NETWORK` with a suffix for an endpoint or service, if that name is valid. */
function nameIn(
  owner: ServiceEntry | EndpointEntry,
  network: { readonly domain: string | undefined },
  suffix: string,
): string | undefined {
  const { mainName } = owner;
  if (mainName === undefined || network.domain === undefined) return undefined;
  const name = `${mainName}.${network.domain}${suffix}`;
  return isName(name) ? name : undefined;
}

function records(
  question: Question,
  type: number,
  contents: readonly RecordContent[],
): LocalAnswer {
  if (question.type !== type || contents.length === 0)
    return negativeAnswer(question, RCODE.noError);
  return answer(contents.map((content) => record(question.name, type, content)));
}

function answer(answers: readonly NewRecord[]): LocalAnswer {
  return { rcode: RCODE.noError, answers, authorities: [], additionals: [] };
}

/** Builds an NXDOMAIN or NODATA response. Its SOA record limits how long it is cached. */
function negativeAnswer(question: Question, rcode: number): LocalAnswer {
  return { rcode, answers: [], authorities: [zoneRecord(zoneOf(question.name))], additionals: [] };
}

/** Returns the owner of a negative response's SOA (RFC 2308 section 3): `weft`, or the name. */
function zoneOf(name: string): string {
  return nameKey(name).endsWith(SUFFIX) ? WEFT_DOMAIN : name;
}

function zoneRecord(name: string): NewRecord {
  const numbers = [1, 3_600, 600, 86_400, LOCAL_TTL_SECONDS] as const;
  return record(name, TYPE.soa, {
    kind: 'zone',
    primary: WEFT_DOMAIN,
    mailbox: `hostmaster.${WEFT_DOMAIN}`,
    numbers,
  });
}

function record(name: string, type: number, content: RecordContent): NewRecord {
  return { name, type, ttl: LOCAL_TTL_SECONDS, content };
}

/** Answers an ANY query with a single synthesized HINFO record (RFC 8482 section 4.2). */
export function answerAny(question: Question): LocalAnswer {
  const text = new TextEncoder().encode('RFC8482');
  const bytes = Uint8Array.of(text.length, ...text, 0);
  return answer([record(question.name, TYPE.hinfo, { kind: 'bytes', bytes })]);
}

/** Returns a uniform sample of at most `count` items, in random order (Fisher-Yates). */
export function randomSample<Item>(
  items: readonly Item[],
  count: number,
  random: Random,
): readonly Item[] {
  if (items.length <= 1) return items.slice(0, count);
  const rest = [...items];
  const some: Item[] = [];
  while (some.length < count && rest.length > 0) {
    const index = Math.floor(random.next() * rest.length);
    const picked = rest[index];
    const last = rest.pop();
    if (picked === undefined || last === undefined) break;
    if (index < rest.length) rest[index] = last;
    some.push(picked);
  }
  return some;
}
