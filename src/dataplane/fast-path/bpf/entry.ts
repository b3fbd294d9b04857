import { AddressWords } from '../../../core/net/address-words.ts';
import { ETHERTYPE_IPV4, ETHERTYPE_IPV6 } from '../../../core/net/packet.ts';
import {
  FlowKey,
  packOwner,
  packPorts,
  protocolOf,
  scopeOf,
} from '../../../routing-mesh/connections/flow-key.ts';
import { LAYOUT } from './bytecode.ts';

/** Size of the destination MAC and the source MAC at the start of a frame. */
const MACS_BYTES = 12;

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
  /** Fast path port of the receiving VTEP, and the maximum size of an IP packet to or from a VTEP. */
  vtepPort = 0;
  mtuBytes = 0;
  /** True unless the entry must follow a TCP handshake. */
  isOpen = true;
  /** Number of first packets that the recorder omits. */
  mutedPackets = 0;
}

/** Writes a whole `struct entry` that is unused, and has no traffic. */
export function encodeEntry(entry: Entry, view: DataView): void {
  const { from, to, icmpType, target, vtepPort, mtuBytes } = entry;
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
  }
  view.setUint16(LAYOUT.actionMtu, mtuBytes, true);
  view.setInt32(LAYOUT.muted, entry.mutedPackets, true);
}

/** Reads the match and the action of the `struct entry` at the offset `at`. */
export function decodeEntry(view: DataView, at: number, entry: Entry): void {
  const { from, to } = entry;
  readKey(view, at, LAYOUT.scope, LAYOUT.matchTuple, from.key);
  from.readMacs(view, at + LAYOUT.matchMacs);
  from.ifindex = view.getInt32(at + LAYOUT.matchIfindex, true);
  from.vtep.read(view, at + LAYOUT.matchVtep, 6);
  entry.icmpType = view.getUint8(at + LAYOUT.matchIcmpType);
  entry.target = view.getUint8(at + LAYOUT.actionTarget);
  readKey(view, at, LAYOUT.outScope, LAYOUT.actionTuple, to.key);
  to.readMacs(view, at + LAYOUT.actionMacs);
  to.ifindex = entry.target === TO_VTEP ? 0 : view.getInt32(at + LAYOUT.actionId, true);
  to.vtep.read(view, at + LAYOUT.actionVtep, 6);
  entry.vtepPort = view.getUint16(at + LAYOUT.actionVtepPort);
  entry.mtuBytes = view.getUint16(at + LAYOUT.actionMtu, true);
}

/**
 * Hashes a flow as `hash_of` in programs.bpf.c does. The programs do not know the scope of a switch
 * port, so the hash omits the scope. A full bucket only leaves flows on the userspace path, so the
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

function readKey(
  view: DataView,
  at: number,
  scopeField: number,
  tupleField: number,
  key: FlowKey,
): void {
  const protocol = view.getUint8(at + LAYOUT.matchProtocol);
  const tuple = at + tupleField;
  key.owner = packOwner(view.getInt32(at + scopeField, true), protocol);
  key.source.read(view, tuple, 6);
  key.destination.read(view, tuple + LAYOUT.tupleDestination, 6);
  const ports = tuple + LAYOUT.tuplePorts;
  key.ports = packPorts(view.getUint16(ports), view.getUint16(ports + 2));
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
