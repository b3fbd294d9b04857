/** An IPv4 address as an unsigned 32-bit number, first octet highest (network byte order). */
export type Ipv4 = number;

/** Parses exactly four decimal octets without leading zeros, or throws a RangeError. */
export function parseIpv4(text: string): Ipv4 {
  const octets = text.split('.');
  let value = 0;
  const valid =
    octets.length === 4 &&
    octets.every((octet) => {
      value = value * 256 + Number(octet);
      return /^(0|[1-9]\d{0,2})$/.test(octet) && Number(octet) <= 255;
    });
  if (!valid) {
    throw new RangeError(
      `Cannot read ${JSON.stringify(text)} as an IPv4 address: expected a.b.c.d`,
    );
  }
  return value;
}

export function formatIpv4(address: Ipv4): string {
  return `${address >>> 24}.${(address >>> 16) & 255}.${(address >>> 8) & 255}.${address & 255}`;
}

/** IPv4 subnet. The host bits of `address` are zero. */
export interface Ipv4Cidr {
  readonly address: Ipv4;
  /** Prefix length in bits, 0 to 32. */
  readonly prefix: number;
}

/** Returns the netmask for a prefix length, as an unsigned number. */
export function netmask(prefix: number): number {
  return prefix === 0 ? 0 : (0xffff_ffff << (32 - prefix)) >>> 0;
}

/** Parses `10.0.0.0/24`. Throws a RangeError if `text` is malformed or has host bits set. */
export function parseCidr(text: string): Ipv4Cidr {
  const [addressText = '', prefixText = '', ...rest] = text.split('/');
  const prefix = /^\d{1,2}$/.test(prefixText) && rest.length === 0 ? Number(prefixText) : -1;
  if (prefix < 0 || prefix > 32) {
    throw new RangeError(
      `Cannot read ${JSON.stringify(text)} as a subnet: expected a.b.c.d/n with n in [0, 32]`,
    );
  }
  const address = parseIpv4(addressText);
  if ((address & netmask(prefix)) >>> 0 !== address) {
    const network = formatIpv4((address & netmask(prefix)) >>> 0);
    throw new RangeError(
      `Cannot use ${text} as a subnet: host bits are set, did you mean ${network}/${prefix}?`,
    );
  }
  return { address, prefix };
}

export function formatCidr(cidr: Ipv4Cidr): string {
  return `${formatIpv4(cidr.address)}/${cidr.prefix}`;
}

export function cidrContains(cidr: Ipv4Cidr, address: Ipv4): boolean {
  return (address & netmask(cidr.prefix)) >>> 0 === cidr.address;
}

export function cidrsOverlap(a: Ipv4Cidr, b: Ipv4Cidr): boolean {
  return a.prefix <= b.prefix ? cidrContains(a, b.address) : cidrContains(b, a.address);
}

/** A MAC address as a number below 2^48, first octet highest. */
export type Mac = number;

/** MAC of weft's router on all networks and nodes: of gateways, VIPs and routed packets. */
export const GATEWAY_MAC: Mac = 0x02_57_45_46_54_01;

/** Gateway MAC as two integers, for the packet path. */
export const GATEWAY_MAC_WORDS: MacWords = macWords(GATEWAY_MAC);

/** Derives a task's MAC as Docker does: `02:42` followed by the task's IPv4 address. */
export function macOfIpv4(address: Ipv4): Mac {
  return 0x0242_0000_0000 + address;
}

/**
 * Checks whether an interface may use `mac`. Rejects zero, the gateway's MAC, and group addresses,
 * whose first octet is odd (IEEE 802-2014 section 8.2.2).
 */
export function isInterfaceMac(mac: Mac): boolean {
  const isGroup = Math.floor(mac / 0x100_0000_0000) % 2 === 1;
  return mac !== 0 && mac !== GATEWAY_MAC && !isGroup;
}

/** MAC as two integers, for the packet path. V8 would allocate to pass a 48-bit number. */
export interface MacWords {
  /** Upper 16 bits of the MAC. */
  readonly macHigh: number;
  /** Lower 32 bits of the MAC, as a signed integer. */
  readonly macLow: number;
}

export function macWords(mac: Mac): MacWords {
  return { macHigh: Math.floor(mac / 0x1_0000_0000), macLow: mac | 0 };
}

/** Formats a MAC as `aa:bb:cc:dd:ee:ff`. */
export function formatMac(mac: Mac): string {
  return (mac.toString(16).padStart(12, '0').match(/../g) ?? []).join(':');
}

/** Parses `aa:bb:cc:dd:ee:ff`, or throws a RangeError. */
export function parseMac(text: string): Mac {
  if (!/^([0-9a-f]{2}:){5}[0-9a-f]{2}$/i.test(text)) {
    throw new RangeError(
      `Cannot read ${JSON.stringify(text)} as a MAC address: expected aa:bb:cc:dd:ee:ff`,
    );
  }
  return Number.parseInt(text.replaceAll(':', ''), 16);
}
