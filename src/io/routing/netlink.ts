import { read as readCallback, readSync, write as writeCallback } from 'node:fs';
import { promisify } from 'node:util';
import { IPV6_BYTES, type Ip, ipFromWords, isIpv6, writeIp16 } from '../../core/net/ip.ts';
import { bind, check, close, SyscallError, setsockopt, socket, writeBuffer } from '../linux/ffi.ts';
import {
  AF_INET,
  AF_INET6,
  AF_NETLINK,
  NLM_F_REQUEST,
  NLMSG_HEADER_BYTES,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
  SOL_SOCKET,
} from '../linux/kernel-constants.ts';
import { type Lend, lendOnce } from '../linux/netns-descriptors.ts';

// Constants from linux/netlink.h and sys/socket.h.
const SO_RCVTIMEO = 20;
export const SOL_NETLINK = 270;
const NETLINK_CAP_ACK = 10;
const NETLINK_EXT_ACK = 11;
const NETLINK_GET_STRICT_CHK = 12;
const NLM_F_ACK = 0x04;
const NLM_F_DUMP_INTR = 0x10;
const NLM_F_DUMP = 0x300;
const NLM_F_ACK_TLVS = 0x200;
const NLMSGERR_ATTR_MSG = 1;
const NLMSG_ERROR = 2;
const NLMSG_DONE = 3;
const ATTRIBUTE_HEADER_BYTES = 4;
/** Removes the flags for nesting and network byte order from an attribute's type. */
const ATTRIBUTE_TYPE_MASK = 0x3fff;
const NLA_F_NESTED = 0x8000;

/** Flags of a request that creates or replaces an object (linux/netlink.h). */
export const NLM_F_REPLACE = 0x100;
export const NLM_F_EXCL = 0x200;
export const NLM_F_CREATE = 0x400;

/** Netlink families that weft uses (linux/netlink.h). */
export const NETLINK_ROUTE = 0;
export const NETLINK_NETFILTER = 12;

/**
 * Netlink port ID of the socket through which this process changes nftables. Each event carries the
 * port ID of its originator. This value cannot collide with kernel-assigned IDs, which are below
 * 2^22 or at least 2^31.
 */
export const OWN_CHANGES_PORT_ID: number = 2 ** 30 + process.pid;

/** Size of a netlink read buffer. The kernel returns at most 32 KiB per read of a dump. */
const BUFFER_BYTES = 64 * 1024;
/** The kernel normally responds during the system call that sends the request. */
const READ_TIMEOUT_S = 5;
/** Attempts at a dump that concurrent changes keep interrupting (`NLM_F_DUMP_INTR`). */
const DUMP_ATTEMPTS_MAX = 5;
/** Synchronous reads: enough for a short response and its end. The rest use the thread pool. */
const DIRECT_READS_MAX = 2;

const read = promisify(readCallback);
const write = promisify(writeCallback);
/** Shared buffer for synchronous reads. The data is copied out right after each read. */
const directBuffer = new Uint8Array(BUFFER_BYTES);
/** Buffer for the next asynchronous read. An idle thread would not collect a new one for each. */
let spareBuffer: Uint8Array | undefined;

/** Type, flags and payload of one netlink message. */
export interface NetlinkMessage {
  readonly type: number;
  readonly flags: number;
  readonly body: Uint8Array;
}

export interface NetlinkRequest {
  /** Description of the operation, which completes the error message "Cannot …". */
  readonly what: string;
  readonly type: number;
  /** True to request a netlink dump of all entries of a kernel table, instead of one entry. */
  readonly isDump?: boolean;
  /** Further flags, such as {@link NLM_F_CREATE}. */
  readonly flags?: number;
  /**
   * True to send the request from the Node.js thread pool. The kernel executes a request during the
   * write, and may wait tens of milliseconds for a lock or an RCU grace period. A dump continues
   * during each read, so those then use the pool too.
   */
  readonly mayBlock?: boolean;
  /** Payload of the netlink request: the family-specific header, followed by attributes. */
  readonly body: readonly Uint8Array[];
}

/** A blocking netlink(7) socket, for one request at a time. */
export class NetlinkSocket {
  /** Number of the last request. A kept descriptor may still hold the response to an earlier one. */
  static #sequence = 0;
  readonly #fd: number;

  /** @param fd - Descriptor that the caller closes. */
  constructor(fd: number) {
    this.#fd = fd;
    const timeout = new Uint8Array(16);
    new DataView(timeout.buffer).setBigInt64(0, BigInt(READ_TIMEOUT_S), true);
    check(
      setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, timeout, timeout.length),
      'setsockopt',
      'limit the time of netlink answers',
    );
    // An error then omits the request and has an explanation, and the kernel filters dumps.
    for (const name of [NETLINK_CAP_ACK, NETLINK_EXT_ACK, NETLINK_GET_STRICT_CHK]) {
      setsockopt(fd, SOL_NETLINK, name, Uint8Array.of(1, 0, 0, 0), 4);
    }
  }

  /** Returns the messages of the response, or throws a `SyscallError` with the errno. */
  async ask(
    request: NetlinkRequest,
    keeps: (message: NetlinkMessage) => boolean = () => true,
  ): Promise<readonly NetlinkMessage[]> {
    let messages: NetlinkMessage[] = [];
    for (let attempt = 1; attempt <= DUMP_ATTEMPTS_MAX; attempt++) {
      messages = [];
      let flags = 0;
      await this.each(request, (one) => {
        flags |= one.flags;
        if (keeps(one)) messages.push(one);
      });
      if ((flags & NLM_F_DUMP_INTR) === 0) break;
    }
    return messages;
  }

  /** Like {@link ask}, but keeps no message, and does not repeat an interrupted dump. */
  async each(request: NetlinkRequest, take: (message: NetlinkMessage) => void): Promise<void> {
    const { what, type, isDump, body } = request;
    const sequence = ++NetlinkSocket.#sequence >>> 0;
    const flags = NLM_F_REQUEST | (isDump === true ? NLM_F_DUMP : NLM_F_ACK) | (request.flags ?? 0);
    const bytes = message(type, flags, sequence, body);
    if (request.mayBlock === true) await write(this.#fd, bytes);
    else check(writeBuffer(this.#fd, bytes, bytes.length), 'write', what);
    const directReads = isDump === true && request.mayBlock === true ? 0 : DIRECT_READS_MAX;
    for (let reads = 0; ; reads += 1) {
      const part =
        reads < directReads
          ? directBuffer.slice(0, readSync(this.#fd, directBuffer))
          : await this.#readInPool();
      for (const one of parseMessages(part, sequence)) {
        if (one.type === NLMSG_DONE || one.type === NLMSG_ERROR) {
          const error = errorOf(one.body);
          if (error !== 0) throw new SyscallError('netlink', what, error, reasonOf(one));
          return;
        }
        take(one);
      }
    }
  }

  async #readInPool(): Promise<Uint8Array> {
    const buffer = spareBuffer ?? new Uint8Array(BUFFER_BYTES);
    spareBuffer = undefined;
    const { bytesRead } = await read(this.#fd, buffer, 0, BUFFER_BYTES, null);
    spareBuffer = buffer;
    return buffer.slice(0, bytesRead);
  }
}

/** Opens a non-blocking netlink socket, lets `configure` set its options, and binds it. */
export function openNetlink(
  family: number,
  { groups = 0, what = 'open netlink' },
  configure?: (fd: number) => void,
): number {
  const type = SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK;
  const fd = check(socket(AF_NETLINK, type, family), 'socket', 'open netlink');
  try {
    configure?.(fd);
    const address = netlinkAddress(0, groups);
    check(bind(fd, address, address.length), 'bind', what);
    return fd;
  } catch (error) {
    close(fd);
    throw error;
  }
}

/** Runs `work` with a netlink socket, by default a new one in the calling thread's namespace. */
export async function withNetlink<Result>(
  family: number,
  work: (socket: NetlinkSocket) => Promise<Result>,
  netnsPath?: string,
  lend: Lend = lendOnce,
): Promise<Result> {
  const wanted = { kind: 'socket', domain: AF_NETLINK, type: SOCK_RAW, protocol: family } as const;
  return await lend(netnsPath, wanted, (fd) => work(new NetlinkSocket(fd)));
}

/**
 * Sends one rtnetlink request on a socket of its own, without blocking the calling thread. The
 * default namespace is that of the thread.
 */
export async function askRoute(
  request: NetlinkRequest,
  netnsPath?: string,
): Promise<readonly NetlinkMessage[]> {
  const ask = (socket: NetlinkSocket) => socket.ask({ ...request, mayBlock: true });
  return await withNetlink(NETLINK_ROUTE, ask, netnsPath);
}

/** Dumps a table for IPv4, then for IPv6. `keeps` selects the entries while the kernel sends them. */
export async function dumpFamilies(
  request: Omit<NetlinkRequest, 'body'> & { body: (family: number) => readonly Uint8Array[] },
  netnsPath?: string,
  keeps: (entry: NetlinkMessage) => boolean = () => true,
): Promise<readonly NetlinkMessage[]> {
  const dump = (socket: NetlinkSocket, family: number) =>
    socket.ask(
      { ...request, isDump: true, body: request.body(family) },
      // A kernel without IPv6 returns the entries of other families.
      (entry) => entry.body[0] === family && keeps(entry),
    );
  const both = async (socket: NetlinkSocket) =>
    (await dump(socket, AF_INET)).concat(await dump(socket, AF_INET6));
  return await withNetlink(NETLINK_ROUTE, both, netnsPath);
}

/** Returns a rejection handler that yields no messages for these errno names, such as `ENODEV`. */
export function ignoring(...codes: readonly string[]): (error: unknown) => readonly never[] {
  return (error) => {
    if (error instanceof SyscallError && codes.includes(error.code)) return [];
    throw error;
  };
}

/** Encodes a `sockaddr_nl`. With port ID 0, the kernel assigns an ID. */
export function netlinkAddress(portId = 0, groups = 0): Uint8Array {
  const view = new DataView(new ArrayBuffer(12));
  view.setUint16(0, AF_NETLINK, true);
  view.setUint32(4, portId, true);
  view.setUint32(8, groups, true);
  return new Uint8Array(view.buffer);
}

/** Encodes a netlink attribute, including its padding. */
export function attribute(type: number, value: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(align(ATTRIBUTE_HEADER_BYTES + value.length));
  const view = new DataView(bytes.buffer);
  view.setUint16(0, ATTRIBUTE_HEADER_BYTES + value.length, true);
  view.setUint16(2, type, true);
  bytes.set(value, ATTRIBUTE_HEADER_BYTES);
  return bytes;
}

export function nested(type: number, attributes: readonly Uint8Array[]): Uint8Array {
  return attribute(type | NLA_F_NESTED, Buffer.concat(attributes));
}

/** Encodes a 32-bit netlink attribute in host byte order. */
export function attribute32(type: number, value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setUint32(0, value, true);
  return attribute(type, bytes);
}

/** Encodes a string as a null-terminated netlink attribute. */
export function attributeText(type: number, text: string): Uint8Array {
  return attribute(type, new TextEncoder().encode(`${text}\0`));
}

export function attributeIp(type: number, ip: Ip): Uint8Array {
  const bytes = new Uint8Array(IPV6_BYTES);
  writeIp16(new DataView(bytes.buffer), 0, ip);
  return attribute(type, isIpv6(ip) ? bytes : bytes.subarray(-4));
}

/** Encodes a MAC address that is given as `aa:bb:cc:dd:ee:ff`. */
export function attributeMac(type: number, mac: string): Uint8Array {
  return attribute(type, Buffer.from(mac.replaceAll(':', ''), 'hex'));
}

export function addressFamilyOf(ip: Ip): number {
  return isIpv6(ip) ? AF_INET6 : AF_INET;
}

/** Calls `take` for each attribute from offset `first`. Stops at a malformed one. */
export function eachAttribute(
  bytes: Uint8Array,
  first: number,
  take: (type: number, value: Uint8Array) => void,
): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  let at = first;
  while (at + ATTRIBUTE_HEADER_BYTES <= bytes.length) {
    const length = view.getUint16(at, true);
    if (length < ATTRIBUTE_HEADER_BYTES || at + length > bytes.length) return;
    const type = view.getUint16(at + 2, true) & ATTRIBUTE_TYPE_MASK;
    take(type, bytes.subarray(at + ATTRIBUTE_HEADER_BYTES, at + length));
    at += align(length);
  }
}

/** Returns the values of the attributes from offset `first`, by type. */
export function attributesOf(bytes: Uint8Array, first = 0): ReadonlyMap<number, Uint8Array> {
  const found = new Map<number, Uint8Array>();
  eachAttribute(bytes, first, (type, value) => found.set(type, value));
  return found;
}

/** Decodes an attribute in host byte order. Returns undefined if it is absent or too short. */
export function number32(value: Uint8Array | undefined): number | undefined {
  if (value === undefined || value.length < 4) return undefined;
  return new DataView(value.buffer, value.byteOffset, 4).getUint32(0, true);
}

/** Decodes a netlink attribute that holds a null-terminated string. */
export function textOf(value: Uint8Array | undefined): string {
  return value === undefined ? '' : new TextDecoder().decode(value).replace(/\0.*$/s, '');
}

/** Decodes an IPv4 or IPv6 address. Returns undefined if it is absent or has another length. */
export function ipIn(value: Uint8Array | undefined): Ip | undefined {
  if (value === undefined) return undefined;
  const view = new DataView(value.buffer, value.byteOffset, value.byteLength);
  if (value.length === 4) return view.getUint32(0);
  if (value.length !== 16) return undefined;
  return ipFromWords(view.getInt32(0), view.getInt32(4), view.getInt32(8), view.getInt32(12));
}

/** Returns `aa:bb:cc:dd:ee:ff`, or an empty string if the attribute is absent. */
export function macIn(value: Uint8Array | undefined): string {
  return Array.from(value ?? [], (byte) => byte.toString(16).padStart(2, '0')).join(':');
}

/** Splits the data of one read into messages. With `sequence`, omits those with another one. */
export function parseMessages(bytes: Uint8Array, sequence?: number): readonly NetlinkMessage[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const messages: NetlinkMessage[] = [];
  let at = 0;
  while (at + NLMSG_HEADER_BYTES <= bytes.length) {
    const length = view.getUint32(at, true);
    if (length < NLMSG_HEADER_BYTES || at + length > bytes.length) break;
    if (sequence === undefined || view.getUint32(at + 8, true) === sequence) {
      messages.push({
        type: view.getUint16(at + 4, true),
        flags: view.getUint16(at + 6, true),
        body: bytes.subarray(at + NLMSG_HEADER_BYTES, at + length),
      });
    }
    at += align(length);
  }
  return messages;
}

function message(
  type: number,
  flags: number,
  sequence: number,
  body: readonly Uint8Array[],
): Uint8Array {
  const header = new Uint8Array(NLMSG_HEADER_BYTES);
  const view = new DataView(header.buffer);
  const length = body.reduce((sum, part) => sum + part.length, NLMSG_HEADER_BYTES);
  view.setUint32(0, length, true);
  view.setUint16(4, type, true);
  view.setUint16(6, flags, true);
  view.setUint32(8, sequence, true);
  return Buffer.concat([header, ...body]);
}

/** Returns the errno in an `NLMSG_ERROR` or `NLMSG_DONE` message, or 0 for success. */
function errorOf(body: Uint8Array): number {
  if (body.length < 4) return 0;
  return -new DataView(body.buffer, body.byteOffset, 4).getInt32(0, true);
}

/** Returns the kernel's explanation of an error: the text of its extended acknowledgement, if any. */
function reasonOf({ type, flags, body }: NetlinkMessage): string {
  if ((flags & NLM_F_ACK_TLVS) === 0) return '';
  const first = type === NLMSG_ERROR ? 4 + NLMSG_HEADER_BYTES : 4;
  return textOf(attributesOf(body, first).get(NLMSGERR_ATTR_MSG));
}

function align(length: number): number {
  return (length + 3) & ~3;
}
