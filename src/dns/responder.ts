import type { Random } from '../core/capabilities.ts';
import type { Ip } from '../core/net/ip.ts';
import { answerAny, answerLocally, type Client, type LocalAnswer } from './answers.ts';
import { readHeader, readQuestion, readRecord } from './message-reader.ts';
import { MessageWriter } from './message-writer.ts';
import {
  CLASS_IN,
  FLAG,
  HEADER_BYTES,
  MESSAGE_BYTES_MAX,
  OPCODE_QUERY,
  opcodeOf,
  RCODE,
  TYPE,
  UDP_BYTES_DEFAULT,
  UDP_BYTES_MAX,
} from './protocol.ts';
import { answerFlags, EDNS_BYTES, type Query } from './query.ts';
import type { Zones } from './zones.ts';

export interface Sender extends Client {
  readonly transport: 'udp' | 'tcp';
  readonly port: number;
  /** Selects names to forward even if weft's zones, which otherwise come first, contain them. */
  readonly isForeign?: (name: string) => boolean;
  /** True if its queries are forwarded from its own namespace, and so reach only what it can reach. */
  readonly hasOwnServers?: boolean;
}

export type DropReason = 'short' | 'response' | 'reflection';

/**
 * Action to take for a received DNS message:
 * - `answer`: send `bytes` to the client
 * - `foreign`: forward the query upstream
 * - `drop`: send nothing
 */
export type Reaction =
  | {
      readonly kind: 'answer';
      /** Encoded DNS response, in a reused buffer. The next response overwrites the buffer. */
      readonly bytes: Uint8Array;
      readonly rcode: number;
      /** QTYPE of the query, or 0 if the question was not parsed. */
      readonly type: number;
    }
  | { readonly kind: 'foreign'; readonly query: Query }
  | { readonly kind: 'drop'; readonly reason: DropReason };

/**
 * UDP source ports whose queries are dropped. Services on these ports reply to any datagram, which
 * could cause an endless loop. The list has port 0, echo, daytime, quote, chargen, time and DNS.
 * Real DNS clients use other ports (RFC 5452 section 9.2).
 */
const REFLECTING_PORTS: ReadonlySet<number> = new Set([0, 7, 13, 17, 19, 37, 53]);
interface Edns {
  readonly udpBytes: number;
  readonly version: number;
}

/** Authoritative responder for this node's zones. Never throws, even for a malformed message. */
export class Responder {
  /** True if unknown single-label names are forwarded upstream, as Docker's resolver does. */
  forwardsSingleLabels = true;
  /** Callback for each response that names the tasks of a service, instead of its VIP. */
  onTasks: (service: string) => void = () => {};
  /** Source of the gateways of a client's default routes, which reveal its networks beside weft's. */
  gatewaysOf: (client: string) => readonly Ip[] = () => [];
  readonly #zones: Zones;
  readonly #random: Random;
  readonly #writer = new MessageWriter();

  constructor(zones: Zones, random: Random) {
    this.#zones = zones;
    this.#random = random;
  }

  /** Parses a received DNS message and decides whether to answer, forward or drop it. */
  react(bytes: Uint8Array, from: Sender): Reaction {
    const header = readHeader(bytes);
    if (header === undefined) return { kind: 'drop', reason: 'short' };
    const { id, flags } = header;
    if ((flags & FLAG.response) !== 0) return { kind: 'drop', reason: 'response' };
    if (from.transport === 'udp' && REFLECTING_PORTS.has(from.port)) {
      return { kind: 'drop', reason: 'reflection' };
    }
    if (opcodeOf(flags) !== OPCODE_QUERY) return this.#bare(id, flags, RCODE.notImp);
    const isQuery = header.questions === 1 && header.answers === 0 && header.authorities === 0;
    const read = isQuery ? readQuestion(bytes, HEADER_BYTES) : undefined;
    const edns = read && readEdns(bytes, read.end, header.additionals);
    if (read === undefined || edns === 'malformed') return this.#bare(id, flags, RCODE.formErr);
    const udpBytes = Math.min(UDP_BYTES_MAX, Math.max(UDP_BYTES_DEFAULT, edns?.udpBytes ?? 0));
    return this.reactTo(from, edns?.version ?? 0, {
      id,
      flags,
      question: read.question,
      questionBytes: bytes.slice(HEADER_BYTES, read.end),
      hasEdns: edns !== undefined,
      answerBytesMax: from.transport === 'tcp' ? MESSAGE_BYTES_MAX : udpBytes,
    });
  }

  failure(query: Query, rcode: number): Uint8Array {
    return this.#write(query, emptyAnswer(rcode), 0).slice();
  }

  /** Decides whether to answer a parsed DNS query locally or to forward it upstream. */
  reactTo(from: Omit<Sender, 'port'>, ednsVersion: number, query: Query): Reaction {
    const { type, class: recordClass } = query.question;
    const fail = (rcode: number): Reaction => {
      return { kind: 'answer', bytes: this.#write(query, emptyAnswer(rcode), 0), rcode, type };
    };
    if (ednsVersion > 0) return fail(RCODE.badVers);
    if (recordClass !== CLASS_IN) return fail(RCODE.refused);
    // Refuse zone transfers and the meta-type OPT (RFC 6895 section 3.1).
    if (type === TYPE.axfr || type === TYPE.ixfr || type === TYPE.opt) return fail(RCODE.refused);
    const isRecursive = (query.flags & FLAG.recursionDesired) !== 0;
    const isForeign = isRecursive && from.isForeign?.(query.question.name) === true;
    const local = isForeign
      ? undefined
      : answerLocally(this.#zones, query.question, from, this.#random);
    if (type === TYPE.any && local?.rcode !== RCODE.nxDomain) {
      return this.#answer(query, answerAny(query.question));
    }
    if (local !== undefined) return this.#answer(query, local);
    // Forward only queries with the RD flag. Refusing the rest prevents cache snooping.
    if (!isRecursive) return fail(RCODE.refused);
    // Any other error would end a resolver's search list, and make musl wait for its timeout.
    if (!isForeign && from.hasOwnServers !== true && this.isConfined(from))
      return fail(RCODE.nxDomain);
    const { name } = query.question;
    const isSingle = name !== '' && !name.includes('.');
    return isSingle && !this.forwardsSingleLabels
      ? fail(RCODE.nxDomain)
      : { kind: 'foreign', query };
  }

  /** Checks for a client that is only on internal networks. A forwarded name would carry its data out. */
  isConfined({ scope, address }: Client): boolean {
    if (scope.kind === 'host') return false;
    const networks = this.#zones.visible(scope, address);
    return (
      networks.every(({ isInternal }) => isInternal) &&
      this.gatewaysOf(address).every((gateway) => networks.some((one) => one.contains(gateway)))
    );
  }

  #answer(query: Query, answer: LocalAnswer): Reaction {
    for (const service of answer.tasksOf ?? []) this.onTasks(service);
    const bytes = this.#write(query, answer, FLAG.authoritative);
    return { kind: 'answer', bytes, rcode: answer.rcode, type: query.question.type };
  }

  /** Encodes a DNS response, truncated to the client's size limit. */
  #write(query: Query, answer: LocalAnswer, flags: number): Uint8Array {
    const writer = this.#writer;
    const { question, answerBytesMax } = query;
    writer.begin(query.id, answerFlags(query.flags) | flags | (answer.rcode & 0xf), answerBytesMax);
    writer.reserve(answerBytesMax, query.hasEdns ? EDNS_BYTES : 0);
    writer.rawQuestion(query.questionBytes, question.name);
    // A truncated response has the TC bit and keeps the records that fit (RFC 2181 section 9). musl
    // before 1.2.4 does not retry over TCP and uses the partial list of addresses.
    const all = answer.answers.every((record) => writer.record('answer', record));
    const most = all && answer.authorities.every((record) => writer.record('authority', record));
    if (!most) writer.flag(FLAG.truncated);
    else answer.additionals.every((record) => writer.record('additional', record));
    writer.reserve(answerBytesMax, 0);
    if (query.hasEdns) writer.edns(UDP_BYTES_MAX, answer.rcode >>> 4);
    return writer.message();
  }

  /** Builds a header-only DNS error response for a query whose question section was not parsed. */
  #bare(id: number, flags: number, rcode: number): Reaction {
    this.#writer.begin(id, answerFlags(flags) | rcode, UDP_BYTES_DEFAULT);
    return { kind: 'answer', bytes: this.#writer.message(), rcode, type: 0 };
  }
}

function emptyAnswer(rcode: number): LocalAnswer {
  return { rcode, answers: [], authorities: [], additionals: [] };
}

/** Reads a query's OPT record, if any. Ignores other additional records, such as signatures. */
function readEdns(
  bytes: Uint8Array,
  offset: number,
  count: number,
): Edns | 'malformed' | undefined {
  let edns: Edns | undefined;
  let at = offset;
  for (let index = 0; index < count; index += 1) {
    const record = readRecord(bytes, at);
    if (record === undefined) return 'malformed';
    at = record.end;
    if (record.type !== TYPE.opt) continue;
    if (edns !== undefined || record.name !== '') return 'malformed';
    edns = { udpBytes: record.class, version: (record.ttl >>> 16) & 0xff };
  }
  return at === bytes.length ? edns : 'malformed';
}
