import { formatIp, type Ip, ipFromWords, ipWords, isIpv6 } from '../core/ip.ts';
import { HEADER_BYTES } from './protocol.ts';

/**
 * Names as text: labels joined by dots, without one at the end; the root is empty. A dot or backslash
 * inside a label has a backslash before it, and a byte that is not printable ASCII is `\DDD` (RFC 1035
 * section 5.1). So the text is ASCII, and two names are the same if their texts are, but for letters' case.
 */

/** Bytes of a label, and of a name with its length bytes (RFC 1035 section 2.3.4). */
export const LABEL_BYTES_MAX = 63;
export const NAME_BYTES_MAX = 255;

/** Pointers of one name: more than it can have labels serve nothing but to keep the reader busy. */
const POINTERS_MAX = 127;

const DOT = 0x2e;
const BACKSLASH = 0x5c;
const POINTER = 0xc0;
const ENCODER = new TextEncoder();

/** A name that was read, and where what follows it begins. */
export interface ReadName {
  readonly name: string;
  readonly end: number;
}

/**
 * Reads a name, following compression pointers (RFC 1035 section 4.1.4). Each must point before all of the
 * name that was read so far, and not into the header: so there are no loops, a name costs no more than its
 * 255 bytes, and that of a message's first question has none.
 *
 * @param bytes - A whole message.
 * @returns undefined if there is no sound name at `offset`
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

/** The text of a label. */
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

/** What names are compared by: case means nothing (RFC 4343). */
export function nameKey(name: string): string {
  return name.toLowerCase();
}

/** Labels of a name's text, each as text; none of the root. */
export function splitName(name: string): string[] {
  if (name === '') return [];
  if (!name.includes('\\')) return name.split('.');
  return name.match(/(?:\\\d{3}|\\\D|[^.\\])+/g) ?? [];
}

/** All names that a name lies below, but the root. */
export function parentsOf(name: string): string[] {
  if (!name.includes('.')) return [];
  const labels = splitName(name);
  return labels.slice(1).map((_, index) => labels.slice(index + 1).join('.'));
}

/**
 * The text of what people call something: its dots are between labels.
 *
 * @returns undefined if it cannot be a name: a label is empty or too long, or all of it is
 */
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

/** Whether a text is a name that has a place in a message. The root is none here. */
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

/** The bytes of a label's text. */
export function labelBytes(label: string): Uint8Array {
  if (!label.includes('\\')) return ENCODER.encode(label);
  const bytes: number[] = [];
  for (const [, decimal, character] of label.matchAll(/\\(\d{3})|\\?(.)/g)) {
    bytes.push(decimal === undefined ? (character ?? '').charCodeAt(0) : Number(decimal));
  }
  return Uint8Array.from(bytes);
}

/** The names of addresses in reverse (RFC 1035 section 3.5, RFC 3596 section 2.5). */
const IPV4_DOMAIN = '.in-addr.arpa';
const IPV6_DOMAIN = '.ip6.arpa';

/**
 * The address that a name in `in-addr.arpa` or `ip6.arpa` stands for.
 *
 * @param key - In lower case.
 * @returns undefined if it is not the name of a whole address
 */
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

/** The name of an address in reverse. */
export function reverseName(address: Ip): string {
  if (!isIpv6(address)) return `${formatIp(address).split('.').reverse().join('.')}${IPV4_DOMAIN}`;
  const hex = ipWords(address).map((word) => (word >>> 0).toString(16).padStart(8, '0'));
  return `${[...hex.join('')].reverse().join('.')}${IPV6_DOMAIN}`;
}
