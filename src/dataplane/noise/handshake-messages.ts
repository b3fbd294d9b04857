import { TAG_BYTES } from './crypto.ts';
import { INITIATION_OVERHEAD_BYTES, RESPONSE_OVERHEAD_BYTES } from './handshake.ts';

// WireGuard's message formats (whitepaper section 5.4). Each message starts with a type byte and 3
// reserved bytes. Indexes are little-endian u32. The MACs are truncated HMAC-SHA256; see cookie.ts.
//
//   1 initiation  | sender | Noise message 1 (payload: TAI64N) | mac1 | mac2 |          148 bytes
//   2 response    | sender | receiver | Noise message 2 | mac1 | mac2 |                  92 bytes
//   3 cookie      | receiver | nonce 24 | encrypted cookie 32 |                          64 bytes
//   4 data        | receiver | counter u64 big-endian | ciphertext | tag |        32 bytes and more

export const TAI64N_BYTES = 12;

/** First byte of each message, which distinguishes it from VXLAN, whose first byte is 8. */
export const MESSAGE_INITIATION = 1;
export const MESSAGE_RESPONSE = 2;
export const MESSAGE_COOKIE_REPLY = 3;
export const MESSAGE_DATA = 4;

/** Size of WireGuard's mac1 and mac2 handshake fields, and of an anti-DoS cookie. */
export const MAC_BYTES = 16;
/** Size of the XChaCha20 nonce in a WireGuard-style cookie reply. */
export const COOKIE_NONCE_BYTES = 24;

const SENDER = 4;
const INITIATION_NOISE = 8;
const INITIATION_NOISE_BYTES = INITIATION_OVERHEAD_BYTES + TAI64N_BYTES;
/** Size of a Noise handshake initiation on the wire, including indexes and MACs. */
export const INITIATION_BYTES: number = INITIATION_NOISE + INITIATION_NOISE_BYTES + 2 * MAC_BYTES;

const RESPONSE_RECEIVER = 8;
const RESPONSE_NOISE = 12;
/** Size of a Noise handshake response on the wire, including indexes and MACs. */
export const RESPONSE_BYTES: number = RESPONSE_NOISE + RESPONSE_OVERHEAD_BYTES + 2 * MAC_BYTES;

const COOKIE_NONCE = 8;
const COOKIE_SEALED = COOKIE_NONCE + COOKIE_NONCE_BYTES;
/** Size of a cookie reply, which a node under load sends instead of processing a handshake. */
export const COOKIE_REPLY_BYTES: number = COOKIE_SEALED + MAC_BYTES + TAG_BYTES;

/** Size of an encrypted data message's header, including the nonce counter. */
export const DATA_HEADER_BYTES = 16;
export const DATA_COUNTER_OFFSET = 8;
/** Overhead of an encrypted data message: header plus authentication tag. */
export const DATA_OVERHEAD_BYTES: number = DATA_HEADER_BYTES + TAG_BYTES;

/** TAI64 of the Unix epoch in two words: 2^62, plus TAI's lead of 10 s over UTC in 1970. */
const EPOCH_HIGH = 0x4000_0000;
const EPOCH_LOW = 10;

/** Decoded handshake message. Its byte strings are views into the received datagram. */
export type HandshakeMessage =
  | {
      readonly type: typeof MESSAGE_INITIATION;
      readonly sender: number;
      readonly noise: Uint8Array;
    }
  | {
      readonly type: typeof MESSAGE_RESPONSE;
      readonly sender: number;
      readonly receiver: number;
      readonly noise: Uint8Array;
    }
  | {
      readonly type: typeof MESSAGE_COOKIE_REPLY;
      readonly receiver: number;
      readonly nonce: Uint8Array;
      readonly sealedCookie: Uint8Array;
    };

/** Returns undefined if the type is unknown or the size is not exact. */
export function decodeHandshake(bytes: Uint8Array): HandshakeMessage | undefined {
  const [type] = bytes;
  if (type === MESSAGE_INITIATION && bytes.length === INITIATION_BYTES) {
    const noise = bytes.subarray(INITIATION_NOISE, INITIATION_NOISE + INITIATION_NOISE_BYTES);
    return { type, sender: readIndex(bytes, SENDER), noise };
  }
  if (type === MESSAGE_RESPONSE && bytes.length === RESPONSE_BYTES) {
    const noise = bytes.subarray(RESPONSE_NOISE, RESPONSE_NOISE + RESPONSE_OVERHEAD_BYTES);
    const receiver = readIndex(bytes, RESPONSE_RECEIVER);
    return { type, sender: readIndex(bytes, SENDER), receiver, noise };
  }
  if (type === MESSAGE_COOKIE_REPLY && bytes.length === COOKIE_REPLY_BYTES) {
    const nonce = bytes.subarray(COOKIE_NONCE, COOKIE_SEALED);
    return {
      type,
      receiver: readIndex(bytes, SENDER),
      nonce,
      sealedCookie: bytes.subarray(COOKIE_SEALED),
    };
  }
  return undefined;
}

/** Encodes an initiation. The caller fills in mac1 and mac2 afterwards. */
export function encodeInitiation(sender: number, noise: Uint8Array): Uint8Array {
  const bytes = startMessage(MESSAGE_INITIATION, INITIATION_BYTES, sender);
  bytes.set(noise, INITIATION_NOISE);
  return bytes;
}

/** Encodes a response. The caller fills in mac1 and mac2 afterwards. */
export function encodeResponse(sender: number, receiver: number, noise: Uint8Array): Uint8Array {
  const bytes = startMessage(MESSAGE_RESPONSE, RESPONSE_BYTES, sender);
  writeIndex(bytes, RESPONSE_RECEIVER, receiver);
  bytes.set(noise, RESPONSE_NOISE);
  return bytes;
}

/** Encodes a cookie reply. `receiver` is the peer's index in the rejected message. */
export function encodeCookieReply(
  receiver: number,
  nonce: Uint8Array,
  sealedCookie: Uint8Array,
): Uint8Array {
  const bytes = startMessage(MESSAGE_COOKIE_REPLY, COOKIE_REPLY_BYTES, receiver);
  bytes.set(nonce, COOKIE_NONCE);
  bytes.set(sealedCookie, COOKIE_SEALED);
  return bytes;
}

/** Returns the first eight bytes of a session's data messages: type and the peer's index. */
export function dataHeader(receiver: number): Uint8Array {
  return startMessage(MESSAGE_DATA, DATA_COUNTER_OFFSET, receiver);
}

/**
 * Encodes a time as a TAI64N timestamp (https://cr.yp.to/libtai/tai64.html). Seconds and
 * nanoseconds are big-endian, so timestamps sort bytewise. Leap seconds are ignored, as in
 * WireGuard, because the timestamps only order the handshake initiations of one sender.
 *
 * @param epochMs - Milliseconds since the Unix epoch. A fraction becomes nanoseconds.
 */
export function tai64n(epochMs: number): Uint8Array {
  const label = new Uint8Array(TAI64N_BYTES);
  const view = new DataView(label.buffer);
  const seconds = Math.floor(epochMs / 1_000);
  view.setUint32(0, EPOCH_HIGH + Math.floor((seconds + EPOCH_LOW) / 2 ** 32));
  view.setUint32(4, (seconds + EPOCH_LOW) >>> 0);
  view.setUint32(8, Math.floor((epochMs - seconds * 1_000) * 1_000_000));
  return label;
}

/** Checks whether the TAI64N timestamp `a` is later than `b`. */
export function isLater(a: Uint8Array, b: Uint8Array): boolean {
  for (let index = 0; index < TAI64N_BYTES; index += 1) {
    const difference = (a[index] ?? 0) - (b[index] ?? 0);
    if (difference !== 0) return difference > 0;
  }
  return false;
}

function startMessage(type: number, length: number, index: number): Uint8Array {
  const bytes = new Uint8Array(length);
  bytes[0] = type;
  writeIndex(bytes, SENDER, index);
  return bytes;
}

function readIndex(bytes: Uint8Array, offset: number): number {
  return new DataView(bytes.buffer, bytes.byteOffset).getUint32(offset, true);
}

function writeIndex(bytes: Uint8Array, offset: number, index: number): void {
  new DataView(bytes.buffer, bytes.byteOffset).setUint32(offset, index, true);
}
