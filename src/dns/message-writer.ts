import { labelBytes, splitName } from './name.ts';
import { CLASS_IN, HEADER_BYTES, MESSAGE_BYTES_MAX, type NamingData, TYPE } from './protocol.ts';

/** RDATA of a resource record for an outgoing DNS message. */
export type RecordContent =
  /** RDATA of any record type, already in wire format, such as the address of an A record. */
  | { readonly kind: 'bytes'; readonly bytes: Uint8Array }
  | NamingData
  | {
      readonly kind: 'zone';
      readonly primary: string;
      readonly mailbox: string;
      /** SOA fields SERIAL, REFRESH, RETRY, EXPIRE and MINIMUM (RFC 1035 section 3.3.13). */
      readonly numbers: readonly [number, number, number, number, number];
    };

export interface NewRecord {
  /** Owner name: the root (an empty string), or a name that {@link isName} accepts. */
  readonly name: string;
  readonly type: number;
  readonly ttl: number;
  readonly content: RecordContent;
}

/** Sections of a DNS message that hold resource records, in wire order. */
export type Section = 'answer' | 'authority' | 'additional';
const SECTION_AT = { answer: 6, authority: 8, additional: 10 } as const;

/** Maximum offset that a DNS name compression pointer can encode. */
const POINTER_MAX = 0x3fff;
const POINTER = 0xc000;

/**
 * Writer of DNS messages with name compression (RFC 1035 section 4.1.4). A record that would exceed
 * the message's size limit is omitted entirely. All messages reuse one buffer, which is BOUNDED by
 * {@link MESSAGE_BYTES_MAX}.
 */
export class MessageWriter {
  readonly #bytes = new Uint8Array(MESSAGE_BYTES_MAX);
  readonly #view = new DataView(this.#bytes.buffer);
  /** Offset of each name suffix written so far. BOUNDED by the labels of one message. */
  readonly #names = new Map<string, number>();
  /**
   * Name and offset of the DNS question that was copied from the query, kept for name compression.
   * The name is empty if no question was copied, or once the compression table has the name.
   */
  #questionName = '';
  #questionAt = 0;
  #limit = MESSAGE_BYTES_MAX;
  #at = 0;
  #isOver = false;

  /** Starts a message of at most `limitBytes`, and discards the previous one. */
  begin(id: number, flags: number, limitBytes: number): void {
    this.#names.clear();
    this.#questionName = '';
    this.#limit = Math.min(limitBytes, MESSAGE_BYTES_MAX);
    this.#bytes.fill(0, 0, HEADER_BYTES);
    this.#view.setUint16(0, id);
    this.#view.setUint16(2, flags);
    this.#at = HEADER_BYTES;
    this.#isOver = false;
  }

  flag(flags: number): void {
    this.#view.setUint16(2, this.#view.getUint16(2) | flags);
  }

  /** Reserves room within the size limit for a last record, such as OPT. 0 bytes release it. */
  reserve(limitBytes: number, reservedBytes: number): void {
    this.#limit = Math.min(limitBytes, MESSAGE_BYTES_MAX) - reservedBytes;
  }

  /** Writes a question of class IN. Returns false if it does not fit. */
  question(name: string, type: number): boolean {
    const start = this.#at;
    this.#name(name, true);
    this.#word(type);
    this.#word(CLASS_IN);
    return this.#done(start, 4);
  }

  /**
   * Copies a question in wire format into the message. Returns false if the question does not fit.
   *
   * @param name - Name in the question. It must be uncompressed in `bytes`, because later names
   *   point into it.
   */
  rawQuestion(bytes: Uint8Array, name: string): boolean {
    const start = this.#at;
    this.#all(bytes);
    const isDone = this.#done(start, 4);
    if (isDone) {
      this.#questionName = name;
      this.#questionAt = start;
    }
    return isDone;
  }

  /** Writes a record of class IN, or returns false if it does not fit. Sections go in order. */
  record(section: Section, record: NewRecord): boolean {
    const start = this.#at;
    this.#name(record.name, true);
    this.#word(record.type);
    this.#word(CLASS_IN);
    this.#long(record.ttl);
    const lengthAt = this.#at;
    this.#word(0);
    this.#content(record.content);
    if (!this.#isOver) this.#view.setUint16(lengthAt, this.#at - lengthAt - 2);
    return this.#done(start, SECTION_AT[section]);
  }

  /** Writes the OPT record (RFC 6891 section 6.1.2). Returns false if the record does not fit. */
  edns(udpBytes: number, extendedRcode: number): boolean {
    const start = this.#at;
    this.#byte(0);
    this.#word(TYPE.opt);
    this.#word(udpBytes);
    this.#long(extendedRcode * 0x100_0000);
    this.#word(0);
    return this.#done(start, SECTION_AT.additional);
  }

  /** Returns the message without copying. The bytes are valid until the next message starts. */
  message(): Uint8Array {
    return new Uint8Array(this.#bytes.buffer, 0, this.#at);
  }

  finish(): Uint8Array {
    return this.#bytes.slice(0, this.#at);
  }

  /** Counts the question or record just written, or discards it if it exceeds the size limit. */
  #done(start: number, countAt: number): boolean {
    if (!this.#isOver) {
      this.#view.setUint16(countAt, this.#view.getUint16(countAt) + 1);
      return true;
    }
    this.#isOver = false;
    this.#at = start;
    for (const [name, at] of this.#names) if (at >= start) this.#names.delete(name);
    return false;
  }

  #content(content: RecordContent): void {
    if (content.kind === 'bytes') this.#all(content.bytes);
    else if (content.kind === 'name') this.#name(content.name, true);
    else if (content.kind === 'service') {
      for (const number of [content.priority, content.weight, content.port]) this.#word(number);
      this.#name(content.target, false); // RFC 2782 forbids compressing an SRV record's target name.
    } else {
      this.#name(content.primary, true);
      this.#name(content.mailbox, true);
      for (const number of content.numbers) this.#long(number);
    }
  }

  #name(name: string, isCompressed: boolean): void {
    if (this.#questionName !== '') {
      // Most records repeat the query's name, so write a pointer without splitting the name.
      if (isCompressed && name === this.#questionName) {
        this.#word(POINTER | this.#questionAt);
        return;
      }
      this.#listQuestion();
    }
    let rest = name;
    for (const label of splitName(name)) {
      const known = isCompressed ? this.#names.get(rest) : undefined;
      if (known !== undefined) {
        this.#word(POINTER | known);
        return;
      }
      if (this.#at <= POINTER_MAX && !this.#names.has(rest)) this.#names.set(rest, this.#at);
      this.#label(label);
      rest = rest.slice(label.length + 1);
    }
    this.#byte(0);
  }

  #listQuestion(): void {
    let at = this.#questionAt;
    let rest = this.#questionName;
    this.#questionName = '';
    for (const label of splitName(rest)) {
      this.#names.set(rest, at);
      at += 1 + (label.includes('\\') ? labelBytes(label).length : label.length);
      rest = rest.slice(label.length + 1);
    }
  }

  #label(label: string): void {
    if (label.includes('\\')) {
      const bytes = labelBytes(label);
      this.#byte(bytes.length);
      this.#all(bytes);
      return;
    }
    // Fast path: a DNS label without escape sequences is written without allocating a buffer.
    this.#byte(label.length);
    for (let index = 0; index < label.length; index += 1) this.#byte(label.charCodeAt(index));
  }

  #all(bytes: Uint8Array): void {
    if (this.#hasRoom(bytes.length)) this.#bytes.set(bytes, this.#at);
    this.#at += bytes.length;
  }

  #byte(value: number): void {
    if (this.#hasRoom(1)) this.#bytes[this.#at] = value;
    this.#at += 1;
  }

  #word(value: number): void {
    if (this.#hasRoom(2)) this.#view.setUint16(this.#at, value);
    this.#at += 2;
  }

  #long(value: number): void {
    if (this.#hasRoom(4)) this.#view.setUint32(this.#at, value);
    this.#at += 4;
  }

  #hasRoom(bytes: number): boolean {
    if (this.#at + bytes > this.#limit) this.#isOver = true;
    return !this.#isOver;
  }
}
