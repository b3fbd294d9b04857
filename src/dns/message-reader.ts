import { type Ip, ipFromWords } from '../core/net/ip.ts';
import { readName } from './name.ts';
import { HEADER_BYTES, type NamingData, TYPE } from './protocol.ts';

/** Header of a DNS message (RFC 1035 section 4.1.1). */
export interface Header {
  readonly id: number;
  /** Second 16-bit word of the DNS header: flags, OPCODE and RCODE. */
  readonly flags: number;
  readonly questions: number;
  readonly answers: number;
  readonly authorities: number;
  readonly additionals: number;
}

/** Entry in the question section of a DNS message (RFC 1035 section 4.1.2). */
export interface Question {
  /** QNAME, with the letter case that it has in the message. */
  readonly name: string;
  readonly type: number;
  readonly class: number;
}

/** DNS resource record, with its byte offsets in the DNS message. */
export interface RecordView {
  readonly name: string;
  readonly type: number;
  readonly class: number;
  /** Seconds. In an OPT record: extended RCODE, version and flags (RFC 6891 section 6.1.3). */
  readonly ttl: number;
  /** Offsets of the record's start, its TTL, its RDATA, and the first byte after it. */
  readonly start: number;
  readonly ttlAt: number;
  readonly dataAt: number;
  readonly end: number;
}

export interface Message {
  readonly header: Header;
  readonly questions: readonly Question[];
  /** Byte offset of the answer section in the DNS message. */
  readonly questionsEnd: number;
  readonly answers: readonly RecordView[];
  readonly authorities: readonly RecordView[];
  readonly additionals: readonly RecordView[];
}

/** Decoded RDATA of a record. Unsupported types keep their raw bytes. */
export type RecordData =
  | { readonly kind: 'address'; readonly address: Ip }
  | NamingData
  | { readonly kind: 'zone'; readonly minimum: number }
  | { readonly kind: 'texts'; readonly texts: readonly Uint8Array[] }
  | { readonly kind: 'unknown'; readonly bytes: Uint8Array };

/** Reads the header of a DNS message. Returns undefined if the message is too short. */
export function readHeader(bytes: Uint8Array): Header | undefined {
  if (bytes.length < HEADER_BYTES) return undefined;
  return {
    id: word(bytes, 0),
    flags: word(bytes, 2),
    questions: word(bytes, 4),
    answers: word(bytes, 6),
    authorities: word(bytes, 8),
    additionals: word(bytes, 10),
  };
}

/** Returns the question at `offset` and its end, or undefined if it is malformed. */
export function readQuestion(
  bytes: Uint8Array,
  offset: number,
): { readonly question: Question; readonly end: number } | undefined {
  const read = readName(bytes, offset);
  if (read === undefined || read.end + 4 > bytes.length) return undefined;
  const { name, end } = read;
  const question = { name, type: word(bytes, end), class: word(bytes, end + 2) };
  return { question, end: end + 4 };
}

/** Reads the resource record at `offset`. Returns undefined if the record is malformed. */
export function readRecord(bytes: Uint8Array, offset: number): RecordView | undefined {
  const read = readName(bytes, offset);
  if (read === undefined || read.end + 10 > bytes.length) return undefined;
  const { name, end } = read;
  const dataAt = end + 10;
  const recordEnd = dataAt + word(bytes, end + 8);
  if (recordEnd > bytes.length) return undefined;
  return {
    name,
    type: word(bytes, end),
    class: word(bytes, end + 2),
    ttl: word(bytes, end + 4) * 0x1_0000 + word(bytes, end + 6),
    start: offset,
    ttlAt: end + 4,
    dataAt,
    end: recordEnd,
  };
}

/**
 * Parses a DNS message. The message must match its header's counts and have no trailing bytes. The
 * result is BOUNDED by the message size, because each question or record takes at least 5 bytes.
 *
 * @returns undefined if the message is malformed
 */
export function readMessage(bytes: Uint8Array): Message | undefined {
  const header = readHeader(bytes);
  if (header === undefined) return undefined;
  const questions: Question[] = [];
  let at = HEADER_BYTES;
  for (let count = 0; count < header.questions; count += 1) {
    const read = readQuestion(bytes, at);
    if (read === undefined) return undefined;
    questions.push(read.question);
    at = read.end;
  }
  const questionsEnd = at;
  const answers = readRecords(bytes, at, header.answers);
  at = answers?.at(-1)?.end ?? at;
  const authorities = answers && readRecords(bytes, at, header.authorities);
  at = authorities?.at(-1)?.end ?? at;
  const additionals = authorities && readRecords(bytes, at, header.additionals);
  at = additionals?.at(-1)?.end ?? at;
  if (!answers || !authorities || !additionals || at !== bytes.length) return undefined;
  return { header, questions, questionsEnd, answers, authorities, additionals };
}

function readRecords(bytes: Uint8Array, offset: number, count: number): RecordView[] | undefined {
  const records: RecordView[] = [];
  let at = offset;
  for (let index = 0; index < count; index += 1) {
    const record = readRecord(bytes, at);
    if (record === undefined) return undefined;
    records.push(record);
    at = record.end;
  }
  return records;
}

/** Returns undefined if the RDATA is malformed for the record's type. */
export function readRecordData(bytes: Uint8Array, record: RecordView): RecordData | undefined {
  const { type, dataAt, end } = record;
  switch (type) {
    case TYPE.a:
      if (end - dataAt !== 4) return undefined;
      return { kind: 'address', address: long(bytes, dataAt) };
    case TYPE.aaaa:
      return end - dataAt === 16 ? { kind: 'address', address: ipv6At(bytes, dataAt) } : undefined;
    case TYPE.ns:
    case TYPE.cname:
    case TYPE.ptr: {
      const read = readName(bytes, dataAt);
      return read?.end === end ? { kind: 'name', name: read.name } : undefined;
    }
    case TYPE.srv:
      return readService(bytes, dataAt, end);
    case TYPE.soa:
      return readZone(bytes, dataAt, end);
    case TYPE.txt:
    case TYPE.hinfo:
      return readTexts(bytes, dataAt, end);
    default:
      return { kind: 'unknown', bytes: bytes.slice(dataAt, end) };
  }
}

function readService(bytes: Uint8Array, at: number, end: number): RecordData | undefined {
  const target = at + 6 < end ? readName(bytes, at + 6) : undefined;
  if (target?.end !== end) return undefined;
  const [priority, weight, port] = [word(bytes, at), word(bytes, at + 2), word(bytes, at + 4)];
  return { kind: 'service', priority, weight, port, target: target.name };
}

function readZone(bytes: Uint8Array, at: number, end: number): RecordData | undefined {
  const primary = readName(bytes, at);
  const mailbox = primary && readName(bytes, primary.end);
  if (mailbox === undefined || mailbox.end + 20 !== end) return undefined;
  return { kind: 'zone', minimum: long(bytes, mailbox.end + 16) };
}

function readTexts(bytes: Uint8Array, offset: number, end: number): RecordData | undefined {
  const texts: Uint8Array[] = [];
  let at = offset;
  while (at < end) {
    const next = at + 1 + (bytes[at] ?? 0);
    if (next > end) return undefined;
    texts.push(bytes.slice(at + 1, next));
    at = next;
  }
  return { kind: 'texts', texts };
}

function ipv6At(bytes: Uint8Array, at: number): Ip {
  const [w0, w1, w2, w3] = [0, 4, 8, 12].map((offset) => long(bytes, at + offset));
  return ipFromWords(w0 ?? 0, w1 ?? 0, w2 ?? 0, w3 ?? 0);
}

function word(bytes: Uint8Array, at: number): number {
  return ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0);
}

function long(bytes: Uint8Array, at: number): number {
  return word(bytes, at) * 0x1_0000 + word(bytes, at + 2);
}
