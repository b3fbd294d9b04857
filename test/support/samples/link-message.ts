import type { LinkChange } from '../../../src/features/containers/node/link-events.ts';

// Constants from linux/rtnetlink.h, linux/if_link.h and linux/if.h.
const RTM_NEWLINK = 16;
const IFF_UP = 1;
const IFLA_ADDRESS = 1;
const IFLA_IFNAME = 3;
const IFLA_MTU = 4;
const HEADERS_BYTES = 32;

export interface LinkMessageOptions {
  readonly type?: number;
  /** Number of unrelated attributes that precede the name and the MAC. */
  readonly others?: number;
}

/** Builds an rtnetlink(7) link message in the kernel's format. */
export function linkMessage(
  { name, mac, isUp }: LinkChange,
  { type = RTM_NEWLINK, others = 0 }: LinkMessageOptions = {},
): Uint8Array<ArrayBuffer> {
  const address = Uint8Array.from(mac.split(':'), (byte) => Number.parseInt(byte, 16));
  const attributes = [
    ...Array.from({ length: others }, () => attribute(IFLA_MTU, new Uint8Array([0xaa, 5, 0, 0]))),
    attribute(IFLA_IFNAME, new TextEncoder().encode(`${name}\0`)),
    attribute(IFLA_ADDRESS, address),
  ];
  const bytes = new Uint8Array(
    HEADERS_BYTES + attributes.reduce((sum, { length }) => sum + length, 0),
  );
  const view = new DataView(bytes.buffer);
  view.setUint32(0, bytes.length, true);
  view.setUint16(4, type, true);
  view.setUint32(24, isUp ? IFF_UP : 0, true);
  let at = HEADERS_BYTES;
  for (const one of attributes) {
    bytes.set(one, at);
    at += one.length;
  }
  return bytes;
}

/** Encodes a netlink attribute, padded to a multiple of 4 bytes. */
function attribute(type: number, value: Uint8Array): Uint8Array {
  const bytes = new Uint8Array((4 + value.length + 3) & ~3);
  const view = new DataView(bytes.buffer);
  view.setUint16(0, 4 + value.length, true);
  view.setUint16(2, type, true);
  bytes.set(value, 4);
  return bytes;
}
