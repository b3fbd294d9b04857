import { close, write } from 'node:fs';
import { promisify } from 'node:util';
import { isIpv6, parseIp, writeIp16 } from '../../core/net/ip.ts';
import {
  addressOf,
  bind,
  check,
  EAGAIN,
  errno,
  readAt,
  SyscallError,
  socket,
} from '../linux/ffi.ts';
import {
  AF_NETLINK,
  NFGENMSG_BYTES,
  NFNL_SUBSYS_NFTABLES,
  NFTA_DATA_VALUE,
  NFTA_SET_ELEM_DATA,
  NFTA_SET_ELEM_KEY,
  NFTA_SET_ELEM_LIST_ELEMENTS,
  NFTA_SET_ELEM_LIST_SET,
  NLM_F_REQUEST,
  NLMSG_HEADER_BYTES,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
} from '../linux/kernel-constants.ts';
import {
  attribute,
  attributeText,
  NETLINK_NETFILTER,
  nested,
  netlinkAddress,
  OWN_CHANGES_PORT_ID,
} from '../routing/netlink.ts';
import type { ElementChange } from './published-port-elements.ts';

// Constants from linux/netfilter/nfnetlink.h and nf_tables.h.
const NFPROTO_INET = 1;
const NFNL_MSG_BATCH_BEGIN = 16;
const NFNL_MSG_BATCH_END = 17;
/** Message types NFT_MSG_NEWSETELEM and NFT_MSG_DELSETELEM. */
const MESSAGE_TYPES = { add: 12, delete: 14 } as const;
const NFTA_SET_ELEM_LIST_TABLE = 1;
const NFTA_LIST_ELEM = 1;
/** Alignment of each field in an nftables concatenation. */
const REGISTER_BYTES = 4;
const WHAT = 'change elements of nftables';

/** Maximum elements per transaction. They must fit in a netlink attribute of 64 KiB. */
export const ELEMENTS_MAX = 512;

/**
 * Changes at most {@link ELEMENTS_MAX} elements (ports and addresses) of an `inet` table in one
 * netlink transaction, without `nft`. A refusal throws, and leaves the table unchanged.
 */
export async function changeNftElements(
  table: string,
  changes: readonly ElementChange[],
): Promise<void> {
  const batch = Buffer.concat([
    message(NFNL_MSG_BATCH_BEGIN, []),
    ...changes.map((change) => changeMessage(table, change)),
    message(NFNL_MSG_BATCH_END, []),
  ]);
  const fd = check(
    socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_NETFILTER),
    'socket',
    WHAT,
  );
  const address = netlinkAddress(OWN_CHANGES_PORT_ID);
  // A failed bind is harmless. weft then mistakes its own nftables change for another program's,
  // and merely rechecks its table.
  bind(fd, address, address.length);
  // Writing to or closing the netlink socket can block on another program's nftables transaction.
  // Both calls therefore run in the thread pool.
  try {
    await promisify(write)(fd, batch);
    requireNoRefusal(fd);
  } finally {
    await promisify(close)(fd);
  }
}

/** Throws the first error of a batch. The kernel answers during the write, and only on errors. */
function requireNoRefusal(fd: number): void {
  const answer = Buffer.alloc(NLMSG_HEADER_BYTES + 4);
  const bytes = readAt(fd, addressOf(answer), answer.length);
  if (bytes < 0 && errno() === EAGAIN) return;
  check(bytes, 'read', WHAT);
  throw new SyscallError('netlink', WHAT, -answer.readInt32LE(NLMSG_HEADER_BYTES));
}

function changeMessage(table: string, { verb, set, elements }: ElementChange): Uint8Array {
  const list = elements.map((element) => {
    const [key = '', data] = element.split(' : ');
    const hasData = verb === 'add' && data !== undefined;
    return nested(NFTA_LIST_ELEM, [
      value(NFTA_SET_ELEM_KEY, key),
      ...(hasData ? [value(NFTA_SET_ELEM_DATA, data)] : []),
    ]);
  });
  return message((NFNL_SUBSYS_NFTABLES << 8) | MESSAGE_TYPES[verb], [
    attributeText(NFTA_SET_ELEM_LIST_TABLE, table),
    attributeText(NFTA_SET_ELEM_LIST_SET, set),
    nested(NFTA_SET_ELEM_LIST_ELEMENTS, list),
  ]);
}

/** Encodes a key or value in nft syntax, such as `10.0.0.2 . 80`, as a netlink attribute. */
function value(type: number, text: string): Uint8Array {
  const parts = text.split(' . ').map(portOrAddress);
  const aligned =
    parts.length === 1
      ? parts
      : parts.map((part) => Buffer.concat([part], Math.max(part.length, REGISTER_BYTES)));
  return nested(type, [attribute(NFTA_DATA_VALUE, Buffer.concat(aligned))]);
}

function portOrAddress(text: string): Uint8Array {
  if (/^\d+$/.test(text)) return Uint8Array.of(Number(text) >> 8, Number(text) & 0xff);
  const ip = parseIp(text);
  const view = new DataView(new ArrayBuffer(isIpv6(ip) ? 16 : 4));
  if (isIpv6(ip)) writeIp16(view, 0, ip);
  else view.setUint32(0, ip);
  return new Uint8Array(view.buffer);
}

function message(type: number, attributes: readonly Uint8Array[]): Uint8Array {
  const bytes = Buffer.concat([new Uint8Array(NLMSG_HEADER_BYTES + NFGENMSG_BYTES), ...attributes]);
  bytes.writeUInt32LE(bytes.length, 0);
  bytes.writeUInt16LE(type, 4);
  bytes.writeUInt16LE(NLM_F_REQUEST, 6);
  bytes.writeUInt8(NFPROTO_INET, NLMSG_HEADER_BYTES);
  bytes.writeUInt16BE(NFNL_SUBSYS_NFTABLES, NLMSG_HEADER_BYTES + 2);
  return bytes;
}
