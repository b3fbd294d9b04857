import { fenceBeforeWrites, loadAfterReads } from '../core/memory-order.ts';
import { AddressWords } from '../core/net/address-words.ts';
import type { Ip } from '../core/net/ip.ts';
import { ETHERTYPE_IPV4, ETHERTYPE_IPV6 } from '../core/net/packet.ts';
import { NO_SLOT } from '../routing-mesh/flow-entry.ts';
import { FlowKey, packOwner, packPorts, protocolOf, scopeOf } from '../routing-mesh/flow-key.ts';
import { TICK_MS, ticksBetween, toTicks } from '../routing-mesh/ticks.ts';
import { LAYOUT } from './bytecode.ts';

/** Number of sets in the entry table. The hash of a flow selects a set. */
export const ENTRY_SETS: number = 1 << LAYOUT.setBits;
export const ENTRY_TABLE_BYTES: number = ENTRY_SETS * LAYOUT.setBytes;
/** Size of the destination MAC and the source MAC at the start of a frame. */
const MACS_BYTES = 12;
const WAYS = LAYOUT.ways;

/** Receiver of an entry's packets: a task's veth, the host interface or a VTEP. */
export const TO_TASK: number = LAYOUT.toTask;
export const TO_HOST: number = LAYOUT.toHost;
export const TO_VTEP: number = LAYOUT.toVtep;

/** Headers of a packet on one side of the switch. The object is reused. */
export class EntrySide {
  /** Scope, protocol, addresses and ports of the packet. */
  readonly key: FlowKey = new FlowKey();
  /** Destination MAC and source MAC, as in the frame. */
  readonly macs: DataView = new DataView(new ArrayBuffer(MACS_BYTES));
  /** Interface index of the switch port, or 0 if the side is a VTEP. */
  ifindex = 0;
  /** Address of the VTEP. Meaningless if the side is a switch port. */
  readonly vtep: AddressWords = new AddressWords();

  /** Copies the MACs of the frame at `start`. */
  readMacs(view: DataView, start: number): void {
    copyMacs(view, start, this.macs, 0);
  }
}

/** Forwarding decision for one direction of a flow. The object is reused. */
export class Entry {
  /** Packet as it arrives. Only packets with exactly these headers and this sender match. */
  readonly from: EntrySide = new EntrySide();
  /** Packet as it leaves. */
  readonly to: EntrySide = new EntrySide();
  /** ICMP type of a ping, else 0. */
  icmpType = 0;
  /** Kind of receiver, as one of the `TO_` constants. */
  target = 0;
  /** Fast path port of the receiving VTEP, and the maximum size of an inner IP packet to it. */
  vtepPort = 0;
  mtuBytes = 0;
}

/** Traffic of an entry. Each segment of a superframe counts, with its headers. */
export class EntryCounts {
  packets = 0;
  bytes = 0;
}

/** Copy of an entry for listings. */
export interface EntryRecord {
  /** Position in the table, which stays the same while the entry exists. */
  readonly slot: number;
  readonly protocol: number;
  /** ICMP type of a ping, else 0. */
  readonly icmpType: number;
  /** VNI or HOST_SCOPE, addresses and ports of an arriving packet. */
  readonly scope: number;
  readonly source: Ip;
  readonly sourcePort: number;
  readonly destination: Ip;
  readonly destinationPort: number;
  /** VNI or HOST_SCOPE, addresses and ports of a leaving packet. */
  readonly outScope: number;
  readonly newSource: Ip;
  readonly newSourcePort: number;
  readonly newDestination: Ip;
  readonly newDestinationPort: number;
  readonly packets: number;
  readonly bytes: number;
  /** Time since the last packet. The value can be too small by up to a second. */
  readonly idleMs: number;
}

/**
 * Entries of the fast path: a set-associative hash table in a BPF array that is mapped into the
 * agent. Adding, removing and reading an entry therefore needs no system call.
 *
 * The table is BOUNDED by its capacity. Writers must exclude each other. The BPF programs take no
 * lock, and read an entry's tag before and after the entry. Only {@link list} allocates.
 */
export class EntryTable {
  readonly capacity: number = ENTRY_SETS * WAYS;
  readonly #view: DataView;
  readonly #words: Int32Array;
  /** Encoded form of the entry that {@link add} stores. */
  readonly #encoded = new DataView(new ArrayBuffer(LAYOUT.entryBytes));
  readonly #key = new FlowKey();

  /** @param memory - {@link ENTRY_TABLE_BYTES} bytes that are zero or hold an entry table. */
  constructor({ buffer, byteOffset }: Uint8Array) {
    this.#view = new DataView(buffer, byteOffset, ENTRY_TABLE_BYTES);
    this.#words = new Int32Array(buffer, byteOffset, ENTRY_TABLE_BYTES / 4);
  }

  /** Number of entries. Reading it scans the table. */
  get size(): number {
    let size = 0;
    for (let slot = this.next(0); slot !== NO_SLOT; slot = this.next(slot + 1)) size += 1;
    return size;
  }

  /** Returns the first used slot at or after `first`, or {@link NO_SLOT}. */
  next(first: number): number {
    for (let slot = first; slot < this.capacity; slot++) if (this.isUsed(slot)) return slot;
    return NO_SLOT;
  }

  isUsed(slot: number): boolean {
    return (this.#tag(slot) & LAYOUT.tagUsed) !== 0;
  }

  /** Returns the slot of the entry for arriving packets with `key`, or {@link NO_SLOT}. */
  find(key: FlowKey): number {
    const hash = hashOf(key);
    const first = firstSlotOf(hash);
    for (let slot = first; slot < first + WAYS; slot++) {
      if ((this.#tag(slot) & ~LAYOUT.tagSequence) !== tagOf(hash)) continue;
      this.#readKey(entryAt(slot), LAYOUT.scope, LAYOUT.matchTuple, this.#key);
      if (this.#key.owner === key.owner && hasSameTuple(this.#key, key)) return slot;
    }
    return NO_SLOT;
  }

  /**
   * Returns the slot that a new entry would take: the slot with the same key, a free slot, or the
   * least recently used slot of the set.
   */
  slotFor(key: FlowKey, now: number): number {
    const known = this.find(key);
    if (known !== NO_SLOT) return known;
    const first = firstSlotOf(hashOf(key));
    let oldest = first;
    for (let slot = first; slot < first + WAYS; slot++) {
      if (!this.isUsed(slot)) return slot;
      if (this.idleTicks(slot, now) > this.idleTicks(oldest, now)) oldest = slot;
    }
    return oldest;
  }

  /** Checks whether a slot holds exactly this entry. */
  holds(slot: number, entry: Entry): boolean {
    if (!this.isUsed(slot)) return false;
    const encoded = this.#encode(entry);
    const at = entryAt(slot);
    for (let offset = 0; offset < LAYOUT.isFromSocket; offset += 2) {
      if (this.#view.getUint16(at + offset) !== encoded.getUint16(offset)) return false;
    }
    return true;
  }

  /** Stores an entry with zeroed counters in the slot from {@link slotFor}, replacing any other. */
  add(slot: number, entry: Entry, now: number): void {
    this.remove(slot);
    fenceBeforeWrites();
    const encoded = this.#encode(entry);
    encoded.setInt32(LAYOUT.lastUsed, now, true);
    const at = entryAt(slot);
    for (let offset = 0; offset < LAYOUT.entryBytes; offset += 4) {
      this.#view.setInt32(at + offset, encoded.getInt32(offset, true), true);
    }
    const sequence = (this.#tag(slot) + 2) & LAYOUT.tagSequence;
    Atomics.store(this.#words, tagAt(slot), tagOf(hashOf(entry.from.key)) | sequence);
  }

  remove(slot: number): void {
    Atomics.and(this.#words, tagAt(slot), ~LAYOUT.tagUsed);
  }

  clear(): void {
    for (let slot = this.next(0); slot !== NO_SLOT; slot = this.next(slot + 1)) this.remove(slot);
  }

  /** Copies the entry of a used slot. */
  read(slot: number, entry: Entry): void {
    const view = this.#view;
    const at = entryAt(slot);
    const { from, to } = entry;
    this.#readKey(at, LAYOUT.scope, LAYOUT.matchTuple, from.key);
    from.readMacs(view, at + LAYOUT.matchMacs);
    from.ifindex = view.getInt32(at + LAYOUT.matchIfindex, true);
    from.vtep.read(view, at + LAYOUT.matchVtep, 6);
    entry.icmpType = view.getUint8(at + LAYOUT.matchIcmpType);
    entry.target = view.getUint8(at + LAYOUT.actionTarget);
    this.#readKey(at, LAYOUT.outScope, LAYOUT.actionTuple, to.key);
    to.readMacs(view, at + LAYOUT.actionMacs);
    to.ifindex = entry.target === TO_VTEP ? 0 : view.getInt32(at + LAYOUT.actionId, true);
    to.vtep.read(view, at + LAYOUT.actionVtep, 6);
    entry.vtepPort = view.getUint16(at + LAYOUT.actionVtepPort);
    entry.mtuBytes = view.getUint16(at + LAYOUT.actionMtu, true);
  }

  /**
   * Reads an entry's traffic since the previous call, which may have been another agent's. Traffic
   * sets the time of last use to `now`, so the programs need no clock.
   *
   * @returns true if the entry had traffic
   */
  takeCounts(slot: number, now: number, counts: EntryCounts): boolean {
    const view = this.#view;
    const at = entryAt(slot);
    const packets = this.#unreportedPackets(at);
    if (packets === 0) return false;
    const reported = view.getInt32(at + LAYOUT.reportedPackets, true);
    const bytes = this.#counter(at + LAYOUT.bytes);
    counts.packets = packets >>> 0;
    counts.bytes = bytes - view.getFloat64(at + LAYOUT.reportedBytes, true);
    view.setInt32(at + LAYOUT.reportedPackets, reported + packets, true);
    view.setFloat64(at + LAYOUT.reportedBytes, bytes, true);
    view.setInt32(at + LAYOUT.lastUsed, now, true);
    return true;
  }

  /** Returns the time since an entry's last use, in ticks of the flow table. */
  idleTicks(slot: number, now: number): number {
    const at = entryAt(slot);
    if (this.#unreportedPackets(at) !== 0) return 0;
    // The absolute value lets entries expire after the wall clock was set back.
    return Math.abs(ticksBetween(this.#view.getInt32(at + LAYOUT.lastUsed, true), now));
  }

  /**
   * Returns copies of all entries in slot order. Needs no lock, and omits an entry that changes
   * during the copy. `nowMs` is wall-clock time.
   */
  list(nowMs: number): EntryRecord[] {
    const records: EntryRecord[] = [];
    const entry = new Entry();
    for (let slot = this.next(0); slot !== NO_SLOT; slot = this.next(slot + 1)) {
      const tag = Atomics.load(this.#words, tagAt(slot));
      this.read(slot, entry);
      const record = this.#record(slot, entry, nowMs);
      const isWhole = loadAfterReads(this.#words, tagAt(slot)) === (tag | LAYOUT.tagUsed);
      if (isWhole) records.push(record);
    }
    return records;
  }

  #record(slot: number, { from, to, icmpType }: Entry, nowMs: number): EntryRecord {
    return {
      slot,
      protocol: protocolOf(from.key.owner),
      icmpType,
      scope: scopeOf(from.key.owner),
      source: from.key.source.toIp(),
      sourcePort: from.key.ports >>> 16,
      destination: from.key.destination.toIp(),
      destinationPort: from.key.ports & 0xffff,
      outScope: scopeOf(to.key.owner),
      newSource: to.key.source.toIp(),
      newSourcePort: to.key.ports >>> 16,
      newDestination: to.key.destination.toIp(),
      newDestinationPort: to.key.ports & 0xffff,
      packets: this.#counter(entryAt(slot) + LAYOUT.packets),
      bytes: this.#counter(entryAt(slot) + LAYOUT.bytes),
      idleMs: this.idleTicks(slot, toTicks(nowMs)) * TICK_MS,
    };
  }

  #tag(slot: number): number {
    return this.#words[tagAt(slot)] ?? 0;
  }

  /** Returns the number of packets since the last report, modulo 2^32. */
  #unreportedPackets(at: number): number {
    const packets = this.#view.getInt32(at + LAYOUT.packets, true);
    return (packets - this.#view.getInt32(at + LAYOUT.reportedPackets, true)) | 0;
  }

  /** Reads a 64-bit counter that a program may be increasing. A BigInt would be an allocation. */
  #counter(at: number): number {
    for (;;) {
      const high = Atomics.load(this.#words, at / 4 + 1);
      const low = Atomics.load(this.#words, at / 4) >>> 0;
      if (Atomics.load(this.#words, at / 4 + 1) === high) return high * 2 ** 32 + low;
    }
  }

  #readKey(at: number, scopeField: number, tupleField: number, key: FlowKey): void {
    const view = this.#view;
    const protocol = view.getUint8(at + LAYOUT.matchProtocol);
    const tuple = at + tupleField;
    key.owner = packOwner(view.getInt32(at + scopeField, true), protocol);
    key.source.read(view, tuple, 6);
    key.destination.read(view, tuple + LAYOUT.tupleDestination, 6);
    const ports = tuple + LAYOUT.tuplePorts;
    key.ports = packPorts(view.getUint16(ports), view.getUint16(ports + 2));
  }

  #encode({ from, to, icmpType, target, vtepPort, mtuBytes }: Entry): DataView {
    const view = this.#encoded;
    const scope = scopeOf(from.key.owner);
    const outScope = scopeOf(to.key.owner);
    for (let at = 0; at < LAYOUT.entryBytes; at += 4) view.setInt32(at, 0);
    view.setInt32(LAYOUT.scope, scope, true);
    view.setInt32(LAYOUT.outScope, outScope, true);
    view.setInt32(LAYOUT.matchIfindex, from.ifindex, true);
    if (from.ifindex === 0) {
      view.setInt32(LAYOUT.matchVni, scope, true);
      writeAddress(view, LAYOUT.matchVtep, from.vtep);
    }
    copyMacs(from.macs, 0, view, LAYOUT.matchMacs);
    view.setUint16(LAYOUT.matchEtherType, from.key.source.isIpv4 ? ETHERTYPE_IPV4 : ETHERTYPE_IPV6);
    view.setUint8(LAYOUT.matchProtocol, protocolOf(from.key.owner));
    view.setUint8(LAYOUT.matchIcmpType, icmpType);
    writeTuple(view, LAYOUT.matchTuple, from.key);
    copyMacs(to.macs, 0, view, LAYOUT.actionMacs);
    view.setUint8(LAYOUT.actionTarget, target);
    view.setUint8(LAYOUT.actionHasNat, hasSameTuple(from.key, to.key) ? 0 : 1);
    view.setInt32(LAYOUT.actionId, target === TO_VTEP ? outScope : to.ifindex, true);
    writeTuple(view, LAYOUT.actionTuple, to.key);
    if (target === TO_VTEP) {
      writeAddress(view, LAYOUT.actionVtep, to.vtep);
      view.setUint16(LAYOUT.actionVtepPort, vtepPort);
      view.setUint16(LAYOUT.actionMtu, mtuBytes, true);
    }
    return view;
  }
}

/**
 * Hashes a flow as `hash_of` in programs.bpf.c does. The programs do not know the scope of a switch
 * port, so the hash omits the scope. A crowded set only leaves flows on the userspace path, so the
 * hash needs no secret.
 */
export function hashOf({ owner, source, destination, ports }: FlowKey): number {
  return mix(mixAddress(mixAddress(protocolOf(owner), source), destination), ports);
}

/** Returns the packed ports with which the protocol and addresses of a key have a given hash. */
export function portsForHash({ owner, source, destination }: FlowKey, hash: number): number {
  const product = hash ^ (hash >>> 15) ^ (hash >>> 30);
  const inverseMultiplier = 0x0e8b_2f51;
  const before = mixAddress(mixAddress(protocolOf(owner), source), destination);
  return before ^ Math.imul(product, inverseMultiplier);
}

function mixAddress(hash: number, { w0, w1, w2, w3 }: AddressWords): number {
  return mix(mix(mix(mix(hash, w0), w1), w2), w3);
}

function mix(hash: number, word: number): number {
  const product = Math.imul(hash ^ word, 0x9e37_79b1);
  return product ^ (product >>> 15);
}

function firstSlotOf(hash: number): number {
  return (hash >>> (32 - LAYOUT.setBits)) * WAYS;
}

/** Returns the tag of a used slot, without its sequence number. */
function tagOf(hash: number): number {
  return (hash << 8) | LAYOUT.tagUsed;
}

/** Returns the position of a slot's tag, in 32-bit words. */
function tagAt(slot: number): number {
  return ((slot / WAYS) | 0) * (LAYOUT.setBytes / 4) + (slot % WAYS);
}

/** Returns the position of a slot's entry, in bytes. */
function entryAt(slot: number): number {
  const set = (slot / WAYS) | 0;
  return set * LAYOUT.setBytes + LAYOUT.setEntries + (slot % WAYS) * LAYOUT.entryBytes;
}

function hasSameTuple(one: FlowKey, other: FlowKey): boolean {
  return (
    one.ports === other.ports &&
    one.source.equals(other.source) &&
    one.destination.equals(other.destination)
  );
}

function copyMacs(from: DataView, start: number, to: DataView, offset: number): void {
  for (let at = 0; at < MACS_BYTES; at += 4) to.setInt32(offset + at, from.getInt32(start + at));
}

function writeTuple(view: DataView, at: number, { source, destination, ports }: FlowKey): void {
  writeAddress(view, at, source);
  writeAddress(view, at + LAYOUT.tupleDestination, destination);
  view.setInt32(at + LAYOUT.tuplePorts, ports);
}

function writeAddress(view: DataView, at: number, { w0, w1, w2, w3 }: AddressWords): void {
  view.setInt32(at, w0);
  view.setInt32(at + 4, w1);
  view.setInt32(at + 8, w2);
  view.setInt32(at + 12, w3);
}
