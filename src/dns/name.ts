import { formatIp, type Ip, ipFromWords, ipWords, isIpv6 } from '../core/net/ip.ts';
import { HEADER_BYTES } from './protocol.ts';

/**
 * Domain names in text form: labels joined by dots, without a trailing dot. The root is the empty
 * string.
 *
 * A backslash escapes a dot or backslash inside a label. A byte that is not printable ASCII becomes
 * `\DDD` (RFC 1035 section 5.1). Equal names therefore have equal ASCII text, ignoring case.
 */

/** Maximum size of a label, and of a name with its length bytes (RFC 1035 section 2.3.4). */
export const LABEL_BYTES_MAX = 63;
export const NAME_BYTES_MAX = 255;

/** A name has at most 127 labels, so more compression pointers only waste CPU time. */
const POINTERS_MAX = 127;

const DOT = 0x2e;
const BACKSLASH = 0x5c;
const POINTER = 0xc0;
const ENCODER = new TextEncoder();

/** Decoded DNS name, and the offset of the first byte after the name in the message. */
export interface ReadName {
  readonly name: string;
  readonly end: number;
}

/**
 * Reads a name, following compression pointers (RFC 1035 section 4.1.4).
 *
 * Each pointer must point after the header and before every label read so far. This rule prevents
 * loops, and the 255-byte limit bounds the work. The rule also means that a message's first
 * question has no pointers.
 *
 * @param bytes - Complete DNS message.
 * @returns undefined if the name at `offset` is malformed
 */
export function readName(bytes: Uint8Array, offset: number): ReadName | undefined {
  let text = '';
  let wireBytes = 1;
  let at = offset;
  let end = -1;
  let pointedBelow = offset;
  let pointers = 0;
  for (;;) {
    const length = bytes[at];
    if (length === undefined) return undefined;
    if (length === 0) return { name: text, end: end < 0 ? at + 1 : end };
    if (length <= LABEL_BYTES_MAX) {
      wireBytes += length + 1;
      const next = at + 1 + length;
      if (wireBytes > NAME_BYTES_MAX || next >= bytes.length) return undefined;
      if (text !== '') text += '.';
      text += labelText(bytes, at + 1, next);
      at = next;
      continue;
    }
    const low = bytes[at + 1];
    if ((length & POINTER) !== POINTER || low === undefined) return undefined;
    if (end < 0) end = at + 2;
    at = ((length & ~POINTER) << 8) | low;
    pointers += 1;
    if (at < HEADER_BYTES || at >= pointedBelow || pointers > POINTERS_MAX) return undefined;
    pointedBelow = at;
  }
}

/** Converts a label to text, escaping dots, backslashes and unprintable bytes. */
function labelText(bytes: Uint8Array, start: number, end: number): string {
  let text = '';
  for (let at = start; at < end; at += 1) {
    const byte = bytes[at] ?? 0;
    if (byte === DOT || byte === BACKSLASH) text += `\\${String.fromCharCode(byte)}`;
    else if (byte > 0x20 && byte < 0x7f) text += String.fromCharCode(byte);
    else text += `\\${String(byte).padStart(3, '0')}`;
  }
  return text;
}

/** Returns a DNS name in lower case, for lookups. DNS names are case-insensitive (RFC 4343). */
export function nameKey(name: string): string {
  return name.toLowerCase();
}

/** Splits a name into its labels, without decoding escape sequences. The root has none. */
export function splitName(name: string): string[] {
  if (name === '') return [];
  if (!name.includes('\\')) return name.split('.');
  return name.match(/(?:\\\d{3}|\\\D|[^.\\])+/g) ?? [];
}

/** Returns all ancestor domains of a name, except the root. */
export function parentsOf(name: string): string[] {
  if (!name.includes('.')) return [];
  const labels = splitName(name);
  return labels.slice(1).map((_, index) => labels.slice(index + 1).join('.'));
}

/** Escapes a user-chosen name. Returns undefined for an empty label or excessive length. */
export function nameOf(words: string): string | undefined {
  const name = words
    .split('.')
    .map((label) => (/^[\w-]+$/.test(label) ? label : escaped(label)))
    .join('.');
  return isName(name) ? name : undefined;
}

function escaped(label: string): string {
  const bytes = ENCODER.encode(label);
  return labelText(bytes, 0, bytes.length);
}

/** Checks whether a string is a valid DNS name other than the root. */
export function isName(name: string): boolean {
  const labels = splitName(name);
  if (labels.length === 0 || labels.includes('') || labels.join('.') !== name) return false;
  let wireBytes = 1;
  for (const label of labels) {
    const length = labelBytes(label).length;
    if (length > LABEL_BYTES_MAX) return false;
    wireBytes += length + 1;
  }
  return wireBytes <= NAME_BYTES_MAX;
}

/** Converts a DNS label from text with escape sequences to its wire bytes. */
export function labelBytes(label: string): Uint8Array {
  if (!label.includes('\\')) return ENCODER.encode(label);
  const bytes: number[] = [];
  for (const [, decimal, character] of label.matchAll(/\\(\d{3})|\\?(.)/g)) {
    bytes.push(decimal === undefined ? (character ?? '').charCodeAt(0) : Number(decimal));
  }
  return Uint8Array.from(bytes);
}

/** Domains for reverse lookups (RFC 1035 section 3.5, RFC 3596 section 2.5). */
const IPV4_DOMAIN = '.in-addr.arpa';
const IPV6_DOMAIN = '.ip6.arpa';

/** Returns the address in a lowercase `in-addr.arpa` or `ip6.arpa` name, if it is complete. */
export function reverseAddress(key: string): Ip | undefined {
  if (key.endsWith(IPV4_DOMAIN)) return ipv4Of(key.slice(0, -IPV4_DOMAIN.length).split('.'));
  if (key.endsWith(IPV6_DOMAIN)) return ipv6Of(key.slice(0, -IPV6_DOMAIN.length).split('.'));
  return undefined;
}

function ipv4Of(octets: readonly string[]): Ip | undefined {
  const isWhole =
    octets.length === 4 &&
    octets.every((octet) => /^(0|[1-9]\d{0,2})$/.test(octet) && Number(octet) <= 255);
  if (!isWhole) return undefined;
  return octets.reduceRight((address, octet) => address * 256 + Number(octet), 0);
}

function ipv6Of(digits: readonly string[]): Ip | undefined {
  if (digits.length !== 32 || !digits.every((digit) => /^[\da-f]$/.test(digit))) return undefined;
  const hex = digits.toReversed().join('');
  const word = (index: number): number => Number.parseInt(hex.slice(index, index + 8), 16) | 0;
  return ipFromWords(word(0), word(8), word(16), word(24));
}

/** Returns the name of an address in `in-addr.arpa` or `ip6.arpa`. */
export function reverseName(address: Ip): string {
  if (!isIpv6(address)) return `${formatIp(address).split('.').reverse().join('.')}${IPV4_DOMAIN}`;
  const hex = ipWords(address).map((word) => (word >>> 0).toString(16).padStart(8, '0'));
  return `${[...hex.join('')].reverse().join('.')}${IPV6_DOMAIN}`;
}
