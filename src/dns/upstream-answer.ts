import {
  type Message,
  type Question,
  type RecordView,
  readMessage,
  readRecordData,
} from './message-reader.ts';
import { nameKey } from './name.ts';
import { FLAG, HEADER_BYTES, OPCODE_QUERY, opcodeOf, RCODE, rcodeOf, TYPE } from './protocol.ts';
import { answerFlags, EDNS_BYTES, type Query, writeEdns } from './query.ts';

/** Maximum cache time of a positive DNS response, and of a negative DNS response (RFC 2308). */
const TTL_SECONDS_MAX = 3_600;
const NEGATIVE_TTL_SECONDS_MAX = 300;
/** Maximum valid TTL. A TTL with the highest bit set counts as 0 (RFC 2181 section 8). */
const TTL_SECONDS_VALID = 0x7fff_ffff;

/** Response from an upstream resolver, reusable for every client with the same question. */
export interface UpstreamAnswer {
  /** Upstream DNS response without its OPT record, because EDNS applies to a single hop. */
  readonly bytes: Uint8Array;
  readonly rcode: number;
  readonly isTruncated: boolean;
  readonly ttlSeconds: number;
  readonly records: readonly RecordView[];
  readonly questionsEnd: number;
  /** Sizes of the answer and authority sections, which precede the additionals in `records`. */
  readonly answers: number;
  readonly authorities: number;
}

/** Checks whether two DNS questions have the same name, type and class, ignoring letter case. */
function isSameQuestion(a: Question, b: Question): boolean {
  return a.type === b.type && a.class === b.class && nameKey(a.name) === nameKey(b.name);
}

/**
 * Parses an upstream response and matches it to its query (RFC 5452 section 9.1). The random ID and
 * source port protect against spoofing. The response must also repeat the question, but an error
 * response may omit it.
 *
 * @returns undefined if the message is malformed or does not match the query
 */
export function readUpstreamAnswer(
  bytes: Uint8Array,
  id: number,
  question: Question,
): UpstreamAnswer | undefined {
  const message = readMessage(bytes);
  if (message === undefined) return undefined;
  const { flags } = message.header;
  const isAnswer =
    message.header.id === id &&
    (flags & FLAG.response) !== 0 &&
    opcodeOf(flags) === OPCODE_QUERY &&
    (message.questions.length === 0
      ? rcodeOf(flags) !== RCODE.noError && rcodeOf(flags) !== RCODE.nxDomain
      : message.questions.length === 1 &&
        message.questions.every((one) => isSameQuestion(one, question)));
  return isAnswer ? toAnswer(bytes, message, question) : undefined;
}

function toAnswer(bytes: Uint8Array, message: Message, question: Question): UpstreamAnswer {
  const { header, answers, authorities, additionals, questionsEnd } = message;
  const opt = additionals.findIndex(({ type }) => type === TYPE.opt);
  const optRecord = additionals[opt];
  // Also drop the records after OPT. Their offsets would shift, and clients do not need them.
  const kept = optRecord === undefined ? additionals : additionals.slice(0, opt);
  const extended = optRecord === undefined ? 0 : (optRecord.ttl >>> 24) << 4;
  const records = [...answers, ...authorities, ...kept];
  return {
    bytes: bytes.slice(0, records.at(-1)?.end ?? questionsEnd),
    rcode: rcodeOf(header.flags) | extended,
    isTruncated: (header.flags & FLAG.truncated) !== 0,
    ttlSeconds: ttlOf(bytes, message, question),
    records,
    questionsEnd,
    answers: answers.length,
    authorities: authorities.length,
  };
}

/** Returns the cache time of a DNS response in seconds, or 0 if the response must not be cached. */
function ttlOf(bytes: Uint8Array, message: Message, question: Question): number {
  const { header, answers, authorities } = message;
  const rcode = rcodeOf(header.flags);
  if ((header.flags & FLAG.truncated) !== 0) return 0;
  if (rcode !== RCODE.noError && rcode !== RCODE.nxDomain) return 0;
  const isFound = rcode === RCODE.noError && answers.some(({ type }) => type === question.type);
  const ttls = answers.map(validTtl);
  if (isFound) return Math.min(TTL_SECONDS_MAX, ...ttls);
  // The SOA record sets the negative TTL. Without a SOA record, do not cache (RFC 2308 section 5).
  const soa = authorities.find(({ type }) => type === TYPE.soa);
  const data = soa && readRecordData(bytes, soa);
  if (soa === undefined || data?.kind !== 'zone') return 0;
  return Math.min(NEGATIVE_TTL_SECONDS_MAX, validTtl(soa), data.minimum, ...ttls);
}

function validTtl({ ttl }: RecordView): number {
  return ttl > TTL_SECONDS_VALID ? 0 : ttl;
}

/**
 * Rewrites an upstream response with a client's query ID, letter case and size limit. Drops records
 * from the end until the response fits. Sets the TC bit if that drops answer records, or the
 * authority records of a negative response.
 *
 * @param ttl - Maps each upstream TTL to the TTL for the client, in seconds.
 */
export function answerFor(
  answer: UpstreamAnswer,
  query: Query,
  ttl: (seconds: number) => number,
): Uint8Array {
  const roomBytes = query.answerBytesMax - (query.hasEdns ? EDNS_BYTES : 0);
  const isFitting = (count: number): boolean => endOf(answer, count) <= roomBytes;
  const needed = answer.answers + answer.authorities;
  let count = answer.records.length;
  if (!isFitting(count)) count = needed;
  while (count > 0 && !isFitting(count)) count -= 1;
  const isTruncated =
    answer.isTruncated ||
    (count < needed && count < answer.answers) ||
    (count < needed && answer.answers === 0);
  const end = endOf(answer, count);
  const bytes = new Uint8Array(end + (query.hasEdns ? EDNS_BYTES : 0));
  bytes.set(answer.bytes.subarray(0, end));
  const view = new DataView(bytes.buffer);
  const flags =
    answerFlags(query.flags) | (answer.rcode & 0xf) | (isTruncated ? FLAG.truncated : 0);
  const answers = Math.min(count, answer.answers);
  const authorities = Math.min(count - answers, answer.authorities);
  const counts = [query.id, flags, 1, answers, authorities, count - answers - authorities];
  for (const [index, value] of counts.entries()) view.setUint16(2 * index, value);
  bytes.set(query.questionBytes, HEADER_BYTES);
  for (const record of answer.records.slice(0, count)) {
    view.setUint32(record.ttlAt, ttl(validTtl(record)));
  }
  if (query.hasEdns) writeEdns(view, end, answer.rcode);
  return bytes;
}

/** Returns the byte offset after the first `count` resource records of a DNS response. */
function endOf(answer: UpstreamAnswer, count: number): number {
  return answer.records[count - 1]?.end ?? answer.questionsEnd;
}
