import { AddressWords } from '../core/net/address-words.ts';
import type { ClientSegment } from './client-segment.ts';
import { type FlowKey, scopeOf } from './flow-key.ts';
import { Rewrite } from './nat.ts';

/**
 * Size of a flow table entry: two cache lines, little-endian. An IPv4 flow needs only the first
 * line, which holds the last word of each address. The second line holds the upper words.
 *
 * The table may be a file that outlives the agent. Increment `FLOW_TABLE_VERSION` when an offset or
 * the meaning of a stored number changes.
 */
export const FLOW_ENTRY_BYTES = 128;

// Offsets of a flow table entry's key fields, which match the packets of one direction.
/** Word with the VNI or HOST_SCOPE (low 24 bits) and the IP protocol (high 8 bits). */
const OWNER = 0;
const SOURCE = 4;
const DESTINATION = 8;
/** Source port in the high 16 bits, destination port in the low 16 bits. */
const PORTS = 12;
// Offsets of a flow table entry's value fields, such as its state and NAT addresses.
/** Connection state in the low byte, `MARK_` flags in the high byte. */
const STATUS = 16;
const ACTION = 18;
const ATTEMPT = 19;
const OUT_SCOPE = 20;
const NEW_SOURCE = 24;
const NEW_DESTINATION = 28;
const NEW_PORTS = 32;
const VTEP = 36;
const VTEP_PORT = 40;
/** IP version of the flow. This field is part of the flow table's lookup key. */
const FAMILY = 42;
/** Flow table index of the entry for the flow's opposite direction, or {@link NO_SLOT}. */
const PAIR = 44;
/** Times of the last packet and of the creation. Wall-clock times stay valid across a restart. */
const LAST_SEEN = 48;
const MADE = 52;
// Offsets of the `ClientSegment` in the forward entry of a TCP flow. Such an entry has no VTEP.
const SEGMENT_SIZES = VTEP;
const SEGMENT_TRAITS = VTEP_PORT;
const SEGMENT_SEQUENCE = 56;
const SEGMENT_STAMP = 60;
/** Offset of the bit set of the backends that were tried, in a reverse entry. */
const TRIED = 56;
/** Offset of the time at which the client of a UDP flow began or resumed sending through a node. */
const CLAIMED = 60;
const FIRST_LINE_BYTES = 64;
// Offsets of the upper 96 bits of each address. An IPv4 flow uses them only for a VTEP.
const SOURCE_UPPER = 64;
const DESTINATION_UPPER = 76;
const NEW_SOURCE_UPPER = 88;
const NEW_DESTINATION_UPPER = 100;
const VTEP_UPPER = 112;
// Offsets of the rest of the `ClientSegment`. A SYN needs neither, and so stays in one cache line.
const SEGMENT_ACK_STAMP = VTEP_UPPER;
const SEGMENT_ACK_ECHO = VTEP_UPPER + 4;

/** Slot that means "no entry": a lookup failed, or a flow has no opposite direction. */
export const NO_SLOT = -1;

// Actions for a matching packet. The table stores these numbers: never renumber them.
/** Action for packets from a client to a VIP: DNAT to the backend. */
export const ACTION_FORWARD = 1;
/** Action for replies from the backend: undo the DNAT. Paired with a forward entry. */
export const ACTION_REVERSE = 2;
/** Action for replies to an outside client: send to the node where it entered. Has no pair. */
export const ACTION_RETURN = 3;

/** Names of the actions of flow table entries, indexed by `ACTION_` constant. */
export const FLOW_ACTION_NAMES = ['none', 'forward', 'reverse', 'return'] as const;
export type FlowActionName = (typeof FLOW_ACTION_NAMES)[number];

/** Snapshot of a flow table entry. The object is reused. */
export class Flow {
  /** Index of the entry in the flow table. If {@link NO_SLOT}, the other fields are invalid. */
  slot: number = NO_SLOT;
  action = 0;
  /** Connection state in the low byte, `MARK_` flags in the high byte. */
  status = 0;
  /** Number of backends that the load balancer tried for this flow before the current backend. */
  attempt = 0;
  /** Time at which the flow's backend was picked, in 10 ms ticks. */
  made = 0;
  /** VNI on which packets are forwarded after NAT, or HOST_SCOPE for the host interface. */
  outScope = 0;
  /** Addresses and ports after NAT. Unused for `ACTION_RETURN`, which does no NAT. */
  readonly rewrite: Rewrite = new Rewrite();
  /** VTEP through which an outside client entered. Used only for `ACTION_RETURN`. */
  readonly vtep: AddressWords = new AddressWords();
  vtepPort = 0;

  /** Checks whether this forward entry, with `key`, only changes the port of a task's direct flow. */
  isBetweenTasks({ owner, destination }: FlowKey): boolean {
    return scopeOf(owner) === this.outScope && destination.equals(this.rewrite.destination);
  }

  /** Checks whether another flow rewrites and forwards packets as this flow does. */
  hasSameEffect({ action, outScope, rewrite, vtep }: Flow): boolean {
    if (action !== this.action) return false;
    if (action === ACTION_RETURN) return vtep.equals(this.vtep);
    const own = this.rewrite;
    return (
      outScope === this.outScope &&
      rewrite.sourcePort === own.sourcePort &&
      rewrite.destinationPort === own.destinationPort &&
      rewrite.source.equals(own.source) &&
      rewrite.destination.equals(own.destination)
    );
  }
}

/**
 * Accessors for the fields of flow table entries, by index (slot). All numbers are signed 32-bit
 * integers, because V8 boxes other numbers across calls. Allocates nothing. Indexes are not
 * validated and must come from the same flow table.
 */
export class FlowEntries {
  readonly #view: DataView;
  readonly #start: number;

  /** @param start - Byte offset of the first flow table entry in `view`. */
  constructor(view: DataView, start: number) {
    this.#view = view;
    this.#start = start;
  }

  /** Initializes an entry with its key, action and timestamps. Clears the other fields. */
  write(slot: number, key: FlowKey, action: number, now: number): void {
    const view = this.#view;
    const at = this.#at(slot);
    const { isIpv4 } = key.source;
    const bytes = isIpv4 ? FIRST_LINE_BYTES : FLOW_ENTRY_BYTES;
    for (let offset = 0; offset < bytes; offset += 4) view.setInt32(at + offset, 0, true);
    view.setInt32(at + OWNER, key.owner, true);
    view.setInt32(at + SOURCE, key.source.w3, true);
    view.setInt32(at + DESTINATION, key.destination.w3, true);
    view.setInt32(at + PORTS, key.ports, true);
    view.setUint8(at + FAMILY, isIpv4 ? 4 : 6);
    view.setUint8(at + ACTION, action);
    view.setInt32(at + PAIR, NO_SLOT, true);
    view.setInt32(at + LAST_SEEN, now, true);
    view.setInt32(at + MADE, now, true);
    view.setInt32(at + CLAIMED, now, true);
    if (isIpv4) return;
    this.#writeUpper(at + SOURCE_UPPER, key.source);
    this.#writeUpper(at + DESTINATION_UPPER, key.destination);
  }

  hasKey(slot: number, key: FlowKey): boolean {
    const view = this.#view;
    const at = this.#at(slot);
    const isAlike =
      view.getInt32(at + PORTS, true) === key.ports &&
      view.getInt32(at + SOURCE, true) === key.source.w3 &&
      view.getInt32(at + DESTINATION, true) === key.destination.w3 &&
      view.getInt32(at + OWNER, true) === key.owner;
    if (!isAlike) return false;
    const { isIpv4 } = key.source;
    if (isIpv4 || this.#isIpv4(at)) return isIpv4 === this.#isIpv4(at);
    return (
      this.#hasUpper(at + SOURCE_UPPER, key.source) &&
      this.#hasUpper(at + DESTINATION_UPPER, key.destination)
    );
  }

  readKey(slot: number, key: FlowKey): void {
    const at = this.#at(slot);
    key.owner = this.#view.getInt32(at + OWNER, true);
    key.ports = this.#view.getInt32(at + PORTS, true);
    this.#readAddress(at, SOURCE, SOURCE_UPPER, key.source);
    this.#readAddress(at, DESTINATION, DESTINATION_UPPER, key.destination);
  }

  /** Copies the action, status and NAT fields of a flow table entry into `flow`. */
  read(slot: number, flow: Flow): void {
    const view = this.#view;
    const at = this.#at(slot);
    flow.slot = slot;
    flow.action = view.getUint8(at + ACTION);
    flow.status = view.getUint16(at + STATUS, true);
    flow.attempt = view.getUint8(at + ATTEMPT);
    flow.made = view.getInt32(at + MADE, true);
    flow.outScope = view.getInt32(at + OUT_SCOPE, true);
    const { rewrite } = flow;
    rewrite.sourcePort = view.getUint16(at + NEW_PORTS, true);
    rewrite.destinationPort = view.getUint16(at + NEW_PORTS + 2, true);
    this.#readAddress(at, NEW_SOURCE, NEW_SOURCE_UPPER, rewrite.source);
    this.#readAddress(at, NEW_DESTINATION, NEW_DESTINATION_UPPER, rewrite.destination);
    if (flow.action !== ACTION_RETURN) return;
    this.#readUpper(at + VTEP_UPPER, flow.vtep);
    flow.vtep.w3 = view.getInt32(at + VTEP, true);
    flow.vtepPort = view.getUint16(at + VTEP_PORT, true);
  }

  protocol(slot: number): number {
    return this.#view.getUint8(this.#at(slot) + OWNER + 3);
  }

  action(slot: number): number {
    return this.#view.getUint8(this.#at(slot) + ACTION);
  }

  /** Returns a flow's status: connection state in the low byte, `MARK_` flags in the high byte. */
  status(slot: number): number {
    return this.#view.getUint16(this.#at(slot) + STATUS, true);
  }

  /** Sets the status of both directions of a flow. */
  setStatus(slot: number, status: number): void {
    this.#view.setUint16(this.#at(slot) + STATUS, status, true);
    const pair = this.pair(slot);
    if (pair !== NO_SLOT) this.#view.setUint16(this.#at(pair) + STATUS, status, true);
  }

  /** Returns the slot of the opposite direction, or {@link NO_SLOT}. */
  pair(slot: number): number {
    return this.#view.getInt32(this.#at(slot) + PAIR, true);
  }

  /** Pairs the two directions of a flow, which then expire and are removed together. */
  link(slot: number, other: number): void {
    this.#view.setInt32(this.#at(slot) + PAIR, other, true);
    this.#view.setInt32(this.#at(other) + PAIR, slot, true);
  }

  /** Unlinks the two directions of a flow, so that each can be removed separately. */
  unlink(slot: number): void {
    const pair = this.pair(slot);
    this.#view.setInt32(this.#at(slot) + PAIR, NO_SLOT, true);
    this.#view.setInt32(this.#at(pair) + PAIR, NO_SLOT, true);
  }

  setAttempt(slot: number, attempt: number): void {
    this.#view.setUint8(this.#at(slot) + ATTEMPT, attempt);
  }

  /** Returns the bit set of the backends that a flow has tried. `slot` is the reverse entry. */
  tried(slot: number): number {
    return this.#view.getInt32(this.#at(slot) + TRIED, true);
  }

  setTried(slot: number, tried: number): void {
    this.#view.setInt32(this.#at(slot) + TRIED, tried, true);
  }

  setSegment(slot: number, segment: ClientSegment): void {
    const { sequence, stamp, sizes, traits } = segment;
    const at = this.#at(slot);
    this.#view.setInt32(at + SEGMENT_SEQUENCE, sequence, true);
    this.#view.setInt32(at + SEGMENT_STAMP, stamp, true);
    this.#view.setInt32(at + SEGMENT_SIZES, sizes, true);
    this.#view.setUint16(at + SEGMENT_TRAITS, traits, true);
    if (!segment.hasAckStamps) return;
    this.#view.setInt32(at + SEGMENT_ACK_STAMP, segment.ackStamp, true);
    this.#view.setInt32(at + SEGMENT_ACK_ECHO, segment.ackEcho, true);
  }

  readSegment(slot: number, segment: ClientSegment): void {
    const at = this.#at(slot);
    segment.sequence = this.#view.getInt32(at + SEGMENT_SEQUENCE, true);
    segment.stamp = this.#view.getInt32(at + SEGMENT_STAMP, true);
    segment.sizes = this.#view.getInt32(at + SEGMENT_SIZES, true);
    segment.traits = this.#view.getUint16(at + SEGMENT_TRAITS, true);
    if (!segment.hasAckStamps) return;
    segment.ackStamp = this.#view.getInt32(at + SEGMENT_ACK_STAMP, true);
    segment.ackEcho = this.#view.getInt32(at + SEGMENT_ACK_ECHO, true);
  }

  /** Returns the time of the last packet that matched this flow table entry, in 10 ms ticks. */
  lastSeen(slot: number): number {
    return this.#view.getInt32(this.#at(slot) + LAST_SEEN, true);
  }

  setLastSeen(slot: number, time: number): void {
    this.#view.setInt32(this.#at(slot) + LAST_SEEN, time, true);
  }

  claimed(slot: number): number {
    return this.#view.getInt32(this.#at(slot) + CLAIMED, true);
  }

  setClaimed(slot: number, time: number): void {
    this.#view.setInt32(this.#at(slot) + CLAIMED, time, true);
  }

  /** Sets the VTEP for replies: the node where the outside client entered. */
  setVtep(slot: number, vtep: AddressWords, vtepPort: number): void {
    const at = this.#at(slot);
    this.#view.setInt32(at + VTEP, vtep.w3, true);
    this.#view.setUint16(at + VTEP_PORT, vtepPort, true);
    this.#writeUpper(at + VTEP_UPPER, vtep);
  }

  /** Sets the addresses and ports after NAT, and the VNI (or HOST_SCOPE) to forward on. */
  setRewrite(slot: number, rewrite: Rewrite, outScope: number): void {
    const at = this.#at(slot);
    this.#view.setInt32(at + NEW_SOURCE, rewrite.source.w3, true);
    this.#view.setInt32(at + NEW_DESTINATION, rewrite.destination.w3, true);
    this.#view.setUint16(at + NEW_PORTS, rewrite.sourcePort, true);
    this.#view.setUint16(at + NEW_PORTS + 2, rewrite.destinationPort, true);
    this.#view.setInt32(at + OUT_SCOPE, outScope, true);
    if (this.#isIpv4(at)) return;
    this.#writeUpper(at + NEW_SOURCE_UPPER, rewrite.source);
    this.#writeUpper(at + NEW_DESTINATION_UPPER, rewrite.destination);
  }

  #isIpv4(at: number): boolean {
    return this.#view.getUint8(at + FAMILY) !== 6;
  }

  #readAddress(at: number, low: number, upper: number, address: AddressWords): void {
    const w3 = this.#view.getInt32(at + low, true);
    if (this.#isIpv4(at)) {
      address.setIpv4(w3);
      return;
    }
    this.#readUpper(at + upper, address);
    address.w3 = w3;
  }

  #readUpper(at: number, address: AddressWords): void {
    address.w0 = this.#view.getInt32(at, true);
    address.w1 = this.#view.getInt32(at + 4, true);
    address.w2 = this.#view.getInt32(at + 8, true);
  }

  #hasUpper(at: number, address: AddressWords): boolean {
    return (
      this.#view.getInt32(at + 8, true) === address.w2 &&
      this.#view.getInt32(at + 4, true) === address.w1 &&
      this.#view.getInt32(at, true) === address.w0
    );
  }

  #writeUpper(at: number, address: AddressWords): void {
    this.#view.setInt32(at, address.w0, true);
    this.#view.setInt32(at + 4, address.w1, true);
    this.#view.setInt32(at + 8, address.w2, true);
  }

  #at(slot: number): number {
    return this.#start + slot * FLOW_ENTRY_BYTES;
  }
}
