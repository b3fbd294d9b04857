import { Address6 } from 'ip-address';
import { formatIpv4, parseIpv4 } from '../core/net/address.ts';

/** Gossip address of a node, used for both UDP and TCP. */
export interface PeerAddress {
  /** IPv4 dotted quad, or IPv6 in the form of RFC 5952, without brackets. */
  readonly address: string;
  readonly port: number;
}

/** Maximum text length of an IPv6 address, reached with an embedded IPv4 address. */
const ADDRESS_TEXT_LENGTH_MAX = 45;

/** Formats a peer as `a.b.c.d:port` or `[v6]:port`. The result can serve as a map key. */
export function formatPeer(peer: PeerAddress): string {
  return peer.address.includes(':')
    ? `[${peer.address}]:${peer.port}`
    : `${peer.address}:${peer.port}`;
}

export function samePeer(a: PeerAddress, b: PeerAddress): boolean {
  return a.port === b.port && a.address === b.address;
}

/** Encodes an address as 4 or 16 bytes (Go's `net.IP`). Throws a RangeError if it is invalid. */
export function addressBytes(address: string): Uint8Array {
  if (!address.includes(':')) {
    const value = parseIpv4(address);
    return Uint8Array.of(value >>> 24, value >>> 16, value >>> 8, value);
  }
  // The parser accepts zones ("%eth0") and prefix lengths, which mean nothing to other nodes.
  const plain = address.length <= ADDRESS_TEXT_LENGTH_MAX && /^[\da-f:.]+$/i.test(address);
  if (!plain || !Address6.isValid(address)) {
    throw new RangeError(
      `Cannot read ${JSON.stringify(address)} as an IP address: expected a.b.c.d or IPv6`,
    );
  }
  const bytes = new Uint8Array(16);
  const digits = new Address6(address).toByteArray();
  bytes.set(digits, bytes.length - digits.length);
  return bytes;
}

/**
 * Formats 4 or 16 bytes, and returns undefined for other lengths. An IPv4-mapped IPv6 address,
 * which Go's `net.IP` may use for IPv4, becomes a dotted quad.
 */
export function addressText(bytes: Uint8Array): string | undefined {
  if (bytes.length === 16) {
    const mapped = bytes.subarray(0, 12).every((byte, index) => byte === (index < 10 ? 0 : 0xff));
    if (!mapped) return Address6.fromByteArray([...bytes]).correctForm();
  } else if (bytes.length !== 4) {
    return undefined;
  }
  return formatIpv4(new DataView(bytes.buffer, bytes.byteOffset + bytes.length - 4).getUint32(0));
}
