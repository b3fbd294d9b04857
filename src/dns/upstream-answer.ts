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

/** Longest time that an answer is remembered, whatever its server says; and that there is none (RFC 2308). */
const TTL_SECONDS_MAX = 3_600;
const NEGATIVE_TTL_SECONDS_MAX = 300;
/** A TTL with the highest bit set is 0 (RFC 2181 section 8). */
const TTL_SECONDS_VALID = 0x7fff_ffff;

/** An answer of another server, as it can be given to any who ask the same. */
export interface UpstreamAnswer {
  /** Without the OPT record, which is between that server and us. */
  readonly bytes: Uint8Array;
  readonly rcode: number;
  readonly isTruncated: boolean;
  /** How long it may be given again. */
  readonly ttlSeconds: number;
  readonly records: readonly RecordView[];
  readonly questionsEnd: number;
  /** Records of the first two sections, which come first. */
  readonly answers: number;
  readonly authorities: number;
}

/** Whether two questions are the same, whatever their letters' case. */
function isSameQuestion(a: Question, b: Question): boolean {
  return a.type === b.type && a.class === b.class && nameKey(a.name) === nameKey(b.name);
}

/**
 * Reads what came back for a question. Only the server could know its id and port; it must repeat the
 * question, too, unless it could not read it (RFC 5452 section 9.1).
 *
 * @returns undefined if it is no answer to that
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
  // What comes behind it goes with it: its bytes would move, and nobody needs it.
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

/** How long an answer may be remembered; 0 if it may not be. */
function ttlOf(bytes: Uint8Array, message: Message, question: Question): number {
  const { header, answers, authorities } = message;
  const rcode = rcodeOf(header.flags);
  if ((header.flags & FLAG.truncated) !== 0) return 0;
  if (rcode !== RCODE.noError && rcode !== RCODE.nxDomain) return 0;
  const isFound = rcode === RCODE.noError && answers.some(({ type }) => type === question.type);
  const ttls = answers.map(validTtl);
  if (isFound) return Math.min(TTL_SECONDS_MAX, ...ttls);
  // RFC 2308 section 5: for as long as the SOA record says, and not without one.
  const soa = authorities.find(({ type }) => type === TYPE.soa);
  const data = soa && readRecordData(bytes, soa);
  if (soa === undefined || data?.kind !== 'zone') return 0;
  return Math.min(NEGATIVE_TTL_SECONDS_MAX, validTtl(soa), data.minimum, ...ttls);
}

function validTtl({ ttl }: RecordView): number {
  return ttl > TTL_SECONDS_VALID ? 0 : ttl;
}

/**
 * The answer for one who asked, with his id and letters, and no longer than he takes. What does not fit is
 * left out from the end; where that is more than additional records, the TC bit says so.
 *
 * @param ttl - Makes TTLs of those that came, in seconds.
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

/** Where the `count`th record ends. */
function endOf(answer: UpstreamAnswer, count: number): number {
  return answer.records[count - 1]?.end ?? answer.questionsEnd;
}
