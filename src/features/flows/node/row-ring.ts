import type { AddressWords } from '../../../core/net/address-words.ts';
import type { FlowRow } from './flow-row.ts';
import type { Party } from './party-directory.ts';

// Positions of a row's 64-bit numbers.
const START_MS = 0;
const TIME_MS = 1;
const SENT_BYTES = 2;
const RECEIVED_BYTES = 3;
const NUMBERS = 4;
// Positions of a row's 32-bit words.
const CLIENT = 0;
const SERVER = 4;
/** Word with the client's port and the server's port. */
const PORTS = 8;
/** Word with the published port, the protocol, the refusal and the end. */
const CODES = 9;
/** Word with the slot and the flag of the fast path. */
const SLOT = 10;
const CONNECT_US = 11;
const RULE = 12;
const TRIAL_RULE = 13;
const WORDS = 14;
/** Number of parties of a row: source, destination and VIP. */
const PARTIES = 3;

/**
 * Ring of flow rows with 112 bytes each. A row refers to its parties, so their names live as long
 * as the row. Memory is BOUNDED by the capacity, and unused rows take none.
 */
export class RowRing {
  readonly #capacity: number;
  readonly #numbers: Float64Array;
  readonly #words: Int32Array;
  #parties: (Party | undefined)[] | undefined;
  #written = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
    this.#numbers = new Float64Array(capacity * NUMBERS);
    this.#words = new Int32Array(capacity * WORDS);
  }

  /** Position of the next row. Positions never repeat. */
  get end(): number {
    return this.#written;
  }

  /** Position of the oldest row. */
  get start(): number {
    return Math.max(0, this.#written - this.#capacity);
  }

  /** Appends a row, and overwrites the oldest row of a full ring. */
  push(row: FlowRow): void {
    const index = this.#written % this.#capacity;
    this.#written += 1;
    const numbers = this.#numbers;
    const words = this.#words;
    const at = index * WORDS;
    numbers[index * NUMBERS + START_MS] = row.startMs;
    numbers[index * NUMBERS + TIME_MS] = row.timeMs;
    numbers[index * NUMBERS + SENT_BYTES] = row.sentBytes;
    numbers[index * NUMBERS + RECEIVED_BYTES] = row.receivedBytes;
    writeAddress(words, at + CLIENT, row.client);
    writeAddress(words, at + SERVER, row.server);
    words[at + PORTS] = (row.clientPort << 16) | row.serverPort;
    words[at + CODES] =
      (row.publishedPort << 16) | (row.protocol << 8) | (row.refusalCode << 4) | row.endCode;
    words[at + SLOT] = (row.slot << 1) | (row.usedFastPath ? 1 : 0);
    words[at + CONNECT_US] = row.connectUs;
    words[at + RULE] = row.rule;
    words[at + TRIAL_RULE] = row.trialRule;
    this.#parties ??= new Array(this.#capacity * PARTIES);
    this.#parties[index * PARTIES] = row.source;
    this.#parties[index * PARTIES + 1] = row.destination;
    this.#parties[index * PARTIES + 2] = row.vip;
  }

  /** Copies the row at a position from `start` to before `end` into `row`. */
  load(position: number, row: FlowRow): void {
    const index = position % this.#capacity;
    const numbers = this.#numbers;
    const words = this.#words;
    const at = index * WORDS;
    row.startMs = numbers[index * NUMBERS + START_MS] ?? 0;
    row.timeMs = numbers[index * NUMBERS + TIME_MS] ?? 0;
    row.sentBytes = numbers[index * NUMBERS + SENT_BYTES] ?? 0;
    row.receivedBytes = numbers[index * NUMBERS + RECEIVED_BYTES] ?? 0;
    readAddress(words, at + CLIENT, row.client);
    readAddress(words, at + SERVER, row.server);
    const ports = words[at + PORTS] ?? 0;
    row.clientPort = ports >>> 16;
    row.serverPort = ports & 0xffff;
    const codes = words[at + CODES] ?? 0;
    row.publishedPort = codes >>> 16;
    row.protocol = (codes >>> 8) & 0xff;
    row.refusalCode = (codes >>> 4) & 0xf;
    row.endCode = codes & 0xf;
    const slot = words[at + SLOT] ?? 0;
    row.slot = slot >>> 1;
    row.usedFastPath = (slot & 1) === 1;
    row.connectUs = words[at + CONNECT_US] ?? 0;
    row.rule = words[at + RULE] ?? 0;
    row.trialRule = words[at + TRIAL_RULE] ?? 0;
    row.source = this.#parties?.[index * PARTIES] ?? row.source;
    row.destination = this.#parties?.[index * PARTIES + 1] ?? row.destination;
    row.vip = this.#parties?.[index * PARTIES + 2];
  }
}

function writeAddress(words: Int32Array, at: number, address: AddressWords): void {
  words[at] = address.w0;
  words[at + 1] = address.w1;
  words[at + 2] = address.w2;
  words[at + 3] = address.w3;
}

function readAddress(words: Int32Array, at: number, address: AddressWords): void {
  address.set(words[at] ?? 0, words[at + 1] ?? 0, words[at + 2] ?? 0, words[at + 3] ?? 0);
}
