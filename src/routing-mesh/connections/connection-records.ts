import type { AddressWords } from '../../core/net/address-words.ts';
import {
  HAS_VIP,
  IS_FROM_HOST,
  IS_GUESSED,
  IS_HAIRPIN,
  IS_ORIGIN,
  IS_ROUTED,
  IS_SERVER_LOCAL,
  IS_TIMED,
  USED_FAST_PATH,
} from './connection-status.ts';
import { type FlowEvent, NO_CONNECT_TIME } from './flow-event.ts';
import type { FlowParties } from './flow-judge.ts';
import { type FlowKey, packPorts, protocolOf, scopeOf } from './flow-key.ts';
import { TICK_MS, ticksBetween } from './ticks.ts';

/** Size of a record. A change of the layout needs a new `CONNECTION_TABLE_VERSION`. */
export const CONNECTION_BYTES = 192;
const WORDS = CONNECTION_BYTES / 4;
const DOUBLES = CONNECTION_BYTES / 8;

// Positions of the key, in 32-bit words. The key is that of the client's packets after NAT.
export const OWNER = 0;
export const PORTS = 1;
export const CLIENT = 2;
export const SERVER = 6;
// Positions of the other fields, in 32-bit words.
export const STATUS = 10;
/** Position of the version of the rules that judged the connection last. */
export const JUDGED = 11;
/** Position of the time of the last packet, in ticks. */
export const LAST_SEEN = 12;
/** Position of the next link in the hash bucket. */
export const NEXT = 13;
export const RULE = 14;
export const TRIAL_RULE = 15;
/** Position of the first packet's time in microseconds, or 0. The connect time replaces that time. */
export const CONNECT = 26;
/** Position of the client's port before NAT. */
export const CLIENT_PORT = 27;
export const VIP = 28;
/** Number of words that describe a connection to the reader of its events. */
export const DESCRIPTION_WORDS = 32;
/** Position of the scope and protocol before NAT. */
export const ORIGINAL_OWNER = 32;
export const ORIGINAL_NEXT = 33;
export const BUCKET = 34;
export const ORIGINAL_BUCKET = 35;
/** Position of the number of the fast path's entries, or 0. */
export const ENTRY_PAIR = 36;
/** Positions of times in ticks: the end, the choice of the backend, and a UDP client's claim. */
export const CLOSED_AT = 37;
export const MADE = 38;
export const CLAIMED = 39;
/**
 * Position of the service's `backendsHash` at the choice of a TCP flow's backend. TCP has no claim, so
 * both share a word. An older agent leaves a time here, which costs one more round of tries.
 */
export const BACKENDS_HASH = 39;
/** Positions of the number of backends tried before the current one, and of their bit set. */
export const ATTEMPT = 40;
export const TRIED = 41;
/** Position of the six words of a `ClientSegment` with NAT, or of the entry node's VTEP without. */
export const SEGMENT = 42;
export const VTEP = 42;
export const VTEP_PORT = 46;
/** Position of the sequence number of a return flow's SYN, or 0. An older agent leaves 0 here. */
export const FIRST_SEQUENCE = 47;
// Positions of doubles. The server's packets and bytes follow those of the client.
const PACKETS = 8;
const BYTES = 9;
const START_MS = 12;

/** Value of {@link JUDGED} in a record that the routing mesh has made, until the rules allow it. */
export const NEVER_JUDGED = -2;

/** Time of the `TableClock` in two units. Passing milliseconds as a number would allocate. */
export interface Moment {
  readonly nowMs: number;
  readonly nowTicks: number;
}

/** Accessors for an array of connections: the records of the table, or their copies in events. */
export class ConnectionRecords {
  readonly #words: Int32Array;
  readonly #doubles: Float64Array;

  /** @param offset - Start of the array in `buffer`, a multiple of 8. */
  constructor(buffer: ArrayBufferLike, offset: number, count: number) {
    this.#words = new Int32Array(buffer, offset, count * WORDS);
    this.#doubles = new Float64Array(buffer, offset, count * DOUBLES);
  }

  get(slot: number, field: number): number {
    return this.#words[slot * WORDS + field] ?? 0;
  }

  set(slot: number, field: number, value: number): void {
    this.#words[slot * WORDS + field] = value;
  }

  protocol(slot: number): number {
    return protocolOf(this.get(slot, OWNER));
  }

  startMs(slot: number): number {
    return this.#doubles[slot * DOUBLES + START_MS] ?? 0;
  }

  /** Returns the time since a record's start, as a small integer. Returning a double would allocate. */
  ageMs(slot: number, { nowMs }: Moment): number {
    return Math.min(nowMs - (this.#doubles[slot * DOUBLES + START_MS] ?? 0), 2 ** 30) | 0;
  }

  /** Checks whether the client, or the server, of a connection sends packets with `key`. */
  matches(slot: number, key: FlowKey, isFromClient: boolean): boolean {
    const words = this.#words;
    const at = slot * WORDS;
    const { ports } = key;
    const client = isFromClient ? key.source : key.destination;
    const server = isFromClient ? key.destination : key.source;
    // The comparison is written out, because every packet pays for a call that V8 does not inline.
    return (
      words[at + PORTS] === (isFromClient ? ports : (ports << 16) | (ports >>> 16)) &&
      words[at + OWNER] === key.owner &&
      words[at + CLIENT + 3] === client.w3 &&
      words[at + SERVER + 3] === server.w3 &&
      words[at + CLIENT + 2] === client.w2 &&
      words[at + SERVER + 2] === server.w2 &&
      words[at + CLIENT + 1] === client.w1 &&
      words[at + SERVER + 1] === server.w1 &&
      words[at + CLIENT] === client.w0 &&
      words[at + SERVER] === server.w0
    );
  }

  /** Checks whether the client sends packets with `key` before NAT. */
  hasOriginal(slot: number, key: FlowKey): boolean {
    const words = this.#words;
    const at = slot * WORDS;
    const client = ((words[at + STATUS] ?? 0) & IS_HAIRPIN) === 0 ? CLIENT : SERVER;
    return (
      packPorts(words[at + CLIENT_PORT] ?? 0, (words[at + PORTS] ?? 0) & 0xffff) === key.ports &&
      words[at + ORIGINAL_OWNER] === key.owner &&
      this.hasAddress(slot, client, key.source) &&
      this.hasAddress(slot, VIP, key.destination)
    );
  }

  hasAddress(slot: number, field: number, { w0, w1, w2, w3 }: AddressWords): boolean {
    const words = this.#words;
    const at = slot * WORDS + field;
    return words[at + 3] === w3 && words[at + 2] === w2 && words[at + 1] === w1 && words[at] === w0;
  }

  /** Checks whether NAT has only changed the source port of a task's direct flow. */
  isBetweenTasks(slot: number): boolean {
    return (this.get(slot, STATUS) & (HAS_VIP | IS_FROM_HOST)) === 0;
  }

  /** Checks whether NAT has changed the server's address or the client's port. */
  isTranslated(slot: number): boolean {
    const hasOtherPort = this.get(slot, CLIENT_PORT) !== this.get(slot, PORTS) >>> 16;
    return hasOtherPort || (this.get(slot, STATUS) & HAS_VIP) !== 0;
  }

  packets(slot: number, isFromClient: boolean): number {
    return this.#doubles[slot * DOUBLES + PACKETS + (isFromClient ? 0 : 2)] ?? 0;
  }

  clientBytes(slot: number): number {
    return this.#doubles[slot * DOUBLES + BYTES] ?? 0;
  }

  /** Accounts for one packet: does what {@link count} does, and notes the time. */
  touch(slot: number, isFromClient: boolean, bytes: number, nowTicks: number): void {
    const doubles = this.#doubles;
    const at = slot * DOUBLES + (isFromClient ? 0 : 2);
    doubles[at + PACKETS] = (doubles[at + PACKETS] ?? 0) + 1;
    doubles[at + BYTES] = (doubles[at + BYTES] ?? 0) + bytes;
    this.#words[slot * WORDS + LAST_SEEN] = nowTicks;
  }

  /** Starts a record without traffic or NAT. `key` is that of the client's packets. */
  start(slot: number, key: FlowKey, time: Moment): void {
    const at = slot * WORDS;
    for (let field = STATUS; field < WORDS; field++) this.#words[at + field] = 0;
    this.#words[at + JUDGED] = NEVER_JUDGED;
    this.setKey(slot, key);
    this.setOriginal(slot, key);
    this.restart(slot, time);
  }

  /** Resets the times and the counts. */
  restart(slot: number, { nowMs, nowTicks }: Moment): void {
    const at = slot * DOUBLES;
    for (let field = PACKETS; field < START_MS; field++) this.#doubles[at + field] = 0;
    this.#doubles[at + START_MS] = nowMs;
    this.#words[slot * WORDS + CONNECT] = 0;
    this.#words[slot * WORDS + LAST_SEEN] = nowTicks;
  }

  setKey(slot: number, key: FlowKey): void {
    const at = slot * WORDS;
    this.#words[at + OWNER] = key.owner;
    this.#words[at + PORTS] = key.ports;
    this.setAddress(slot, CLIENT, key.source);
    this.setAddress(slot, SERVER, key.destination);
  }

  /** Stores the key of the client's packets before NAT. {@link IS_HAIRPIN} tells its source. */
  setOriginal(slot: number, { owner, destination, ports }: FlowKey): void {
    this.set(slot, ORIGINAL_OWNER, owner);
    this.set(slot, CLIENT_PORT, ports >>> 16);
    this.setAddress(slot, VIP, destination);
  }

  readOriginal(slot: number, key: FlowKey): void {
    key.owner = this.get(slot, ORIGINAL_OWNER);
    key.ports = packPorts(this.get(slot, CLIENT_PORT), this.get(slot, PORTS) & 0xffff);
    const client = (this.get(slot, STATUS) & IS_HAIRPIN) === 0 ? CLIENT : SERVER;
    this.readAddress(slot, client, key.source);
    this.readAddress(slot, VIP, key.destination);
  }

  /** Adds traffic of one side. Two threads that count for the same side can lose an update. */
  count(slot: number, isFromClient: boolean, packets: number, bytes: number): void {
    const doubles = this.#doubles;
    const at = slot * DOUBLES + (isFromClient ? 0 : 2);
    doubles[at + PACKETS] = (doubles[at + PACKETS] ?? 0) + packets;
    doubles[at + BYTES] = (doubles[at + BYTES] ?? 0) + bytes;
  }

  /** Copies the first `count` words of a record. */
  copyTo(slot: number, target: ConnectionRecords, targetSlot: number, count: number): void {
    const from = slot * WORDS;
    const to = targetSlot * WORDS;
    const words = target.#words;
    for (let field = 0; field < count; field++) words[to + field] = this.#words[from + field] ?? 0;
  }

  /** Reads the key of the client's packets after NAT. */
  readKey(slot: number, key: FlowKey): void {
    key.owner = this.get(slot, OWNER);
    key.ports = this.get(slot, PORTS);
    this.readAddress(slot, CLIENT, key.source);
    this.readAddress(slot, SERVER, key.destination);
  }

  readParties(slot: number, flow: FlowParties): void {
    const status = this.get(slot, STATUS);
    flow.scope = scopeOf(this.get(slot, OWNER));
    flow.protocol = this.protocol(slot);
    this.readAddress(slot, (status & IS_HAIRPIN) === 0 ? CLIENT : SERVER, flow.client);
    flow.clientPort = this.get(slot, CLIENT_PORT);
    this.readAddress(slot, SERVER, flow.server);
    flow.serverPort = this.get(slot, PORTS) & 0xffff;
    this.readAddress(slot, VIP, flow.vip);
    flow.hasVip = (status & HAS_VIP) !== 0;
    flow.isOrigin = (status & IS_ORIGIN) !== 0;
    flow.isFromHost = (status & IS_FROM_HOST) !== 0;
    flow.isRouted = (status & IS_ROUTED) !== 0;
    flow.isGuessed = (status & IS_GUESSED) !== 0;
  }

  /** Fills `event`, except for the kind, the ID and the reasons. `event.timeMs` must be set. */
  readEvent(slot: number, event: FlowEvent): void {
    const doubles = this.#doubles;
    const at = slot * DOUBLES;
    const status = this.get(slot, STATUS);
    this.readParties(slot, event);
    event.startMs = doubles[at + START_MS] ?? 0;
    const idleTicks = ticksBetween(this.get(slot, LAST_SEEN), (event.timeMs / TICK_MS) | 0);
    event.idleMs = Math.max(0, idleTicks) * TICK_MS;
    event.rule = this.get(slot, RULE);
    event.trialRule = this.get(slot, TRIAL_RULE);
    event.clientPackets = doubles[at + PACKETS] ?? 0;
    event.clientBytes = doubles[at + BYTES] ?? 0;
    event.serverPackets = doubles[at + PACKETS + 2] ?? 0;
    event.serverBytes = doubles[at + BYTES + 2] ?? 0;
    event.connectUs = (status & IS_TIMED) !== 0 ? this.get(slot, CONNECT) : NO_CONNECT_TIME;
    event.usedFastPath = (status & USED_FAST_PATH) !== 0;
    event.isServerLocal = (status & IS_SERVER_LOCAL) !== 0;
  }

  setAddress(slot: number, field: number, { w0, w1, w2, w3 }: AddressWords): void {
    const at = slot * WORDS + field;
    const words = this.#words;
    words[at] = w0;
    words[at + 1] = w1;
    words[at + 2] = w2;
    words[at + 3] = w3;
  }

  readAddress(slot: number, field: number, address: AddressWords): void {
    const at = slot * WORDS + field;
    const words = this.#words;
    address.set(words[at] ?? 0, words[at + 1] ?? 0, words[at + 2] ?? 0, words[at + 3] ?? 0);
  }
}
