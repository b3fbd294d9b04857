import { Address6 } from 'ip-address';
import { formatIpv4, type Ipv4, parseIpv4 } from './address.ts';

declare const ipv6Brand: unique symbol;

/** An IPv6 address in its one canonical text form (RFC 5952). Equal addresses are equal strings. */
export type Ipv6 = string & { readonly [ipv6Brand]: true };

/** IP address outside the packet path: a number for IPv4, a string for IPv6. */
export type Ip = Ipv4 | Ipv6;

export const IPV6_BYTES = 16;
/** Third 32-bit word of an IPv4-mapped address, `::ffff:0:0/96` (RFC 4291 section 2.5.5.2). */
export const IPV4_MAPPED_WORD = 0xffff;

export function isIpv6(ip: Ip): ip is Ipv6 {
  return typeof ip === 'string';
}

/** @throws {RangeError} if `text` is not an IPv6 address, or has a zone or a prefix length */
export function parseIpv6(text: string): Ipv6 {
  try {
    if (!/[%/]/.test(text)) return new Address6(text).correctForm() as Ipv6;
  } catch {
    // Replace the parser's error with a RangeError that shows the expected address format.
  }
  throw new RangeError(
    `Cannot read ${JSON.stringify(text)} as an IPv6 address: expected eight groups of hex digits, as in fd00::1`,
  );
}

/** Converts an address to an unsigned integer. The canonical form needs no validating parser. */
export function ipv6Bits(ip: Ipv6): bigint {
  const [head = '', tail = ''] = ip
    .split('::')
    .map((part) => part.split(':').reduce((hex, group) => hex + group.padStart(4, '0'), ''));
  return BigInt(`0x${head}${tail.padStart(2 * IPV6_BYTES - head.length, '0')}`);
}

/** @throws {RangeError} if `text` is not an IP address */
export function parseIp(text: string): Ip {
  return text.includes(':') ? parseIpv6(text) : parseIpv4(text);
}

export function isIpAddress(text: string): boolean {
  try {
    parseIp(text);
    return true;
  } catch {
    return false;
  }
}

/** Formats an IPv4 or IPv6 address in its canonical text form. */
export function formatIp(ip: Ip): string {
  return isIpv6(ip) ? ip : formatIpv4(ip);
}

/** Formats an address and port, such as `10.0.0.1:4789` or `[fd00::1]:4789`. */
export function formatIpPort(ip: Ip, port: number): string {
  return formatHostPort(formatIp(ip), port);
}

/** Formats `host:port`, with brackets around an IPv6 address (RFC 3986 section 3.2.2). */
export function formatHostPort(host: string, port: number): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Splits `host[:port]`, or throws a RangeError. IPv6 needs brackets if a port follows. */
export function splitHostPort(text: string, defaultPort: number): { host: string; port: number } {
  const bracketed = /^\[([^\]]*)\](?::([^:]*))?$/.exec(text);
  const isBareIpv6 = text.indexOf(':') !== text.lastIndexOf(':');
  const plain = isBareIpv6 ? [text, text] : (/^(.*?)(?::([^:]*))?$/.exec(text) ?? []);
  const [, host = '', portText] = bracketed ?? plain;
  const port = portText === undefined ? defaultPort : Number(portText);
  if (host === '' || !Number.isInteger(port) || port < 1 || port > 65_535) {
    throw new RangeError(
      `Cannot use ${JSON.stringify(text)} as an address: expected HOST:PORT or [IPV6]:PORT`,
    );
  }
  return { host, port };
}

/**
 * Splits `ip` into four signed 32-bit words, most significant first, for the packet path. An IPv4
 * address takes its IPv4-mapped form, so both families share one address space.
 */
export function ipWords(ip: Ip): readonly [number, number, number, number] {
  if (!isIpv6(ip)) return [0, 0, IPV4_MAPPED_WORD, ip | 0];
  const bits = ipv6Bits(ip);
  const word = (shift: bigint): number => Number((bits >> shift) & 0xffff_ffffn) | 0;
  return [word(96n), word(64n), word(32n), word(0n)];
}

/** Builds an address from four 32-bit words. Reverses {@link ipWords}. */
export function ipFromWords(w0: number, w1: number, w2: number, w3: number): Ip {
  if (w0 === 0 && w1 === 0 && w2 === IPV4_MAPPED_WORD) return w3 >>> 0;
  return ipv6OfWords([w0, w1, w2, w3]);
}

/** Formats four 32-bit words. The first of the longest runs of zeros becomes `::` (RFC 5952). */
export function ipv6OfWords(words: readonly number[]): Ipv6 {
  const groups: string[] = [];
  for (const word of words) groups.push((word >>> 16).toString(16), (word & 0xffff).toString(16));
  let run = 0;
  let longest = 0;
  let end = 0;
  for (const [index, group] of groups.entries()) {
    run = group === '0' ? run + 1 : 0;
    if (run > longest) [longest, end] = [run, index + 1];
  }
  if (longest < 2) return groups.join(':') as Ipv6;
  return `${groups.slice(0, end - longest).join(':')}::${groups.slice(end).join(':')}` as Ipv6;
}

/** Writes `ip` as 16 bytes at `offset`. An IPv4 address takes its IPv4-mapped form. */
export function writeIp16(view: DataView, offset: number, ip: Ip): void {
  for (const [index, word] of ipWords(ip).entries()) view.setInt32(offset + 4 * index, word);
}

/** Checks whether an address is in 127.0.0.0/8 or is ::1. */
export function isLoopback(ip: Ip): boolean {
  return isIpv6(ip) ? ip === '::1' : ip >>> 24 === 127;
}
