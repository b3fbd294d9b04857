/** Constants from RFC 1035 sections 3.2 and 4.1, RFCs 3596, 2782 and 6891, and IANA. */

/** Record types that this server uses. Other types are forwarded as opaque data (RFC 3597). */
export const TYPE = {
  a: 1,
  ns: 2,
  cname: 5,
  soa: 6,
  ptr: 12,
  hinfo: 13,
  txt: 16,
  aaaa: 28,
  srv: 33,
  opt: 41,
  ixfr: 251,
  axfr: 252,
  any: 255,
} as const;

/** Class IN (Internet), the only class that this server supports. */
export const CLASS_IN = 1;

export const RCODE = {
  noError: 0,
  formErr: 1,
  servFail: 2,
  nxDomain: 3,
  notImp: 4,
  refused: 5,
  /** Unsupported EDNS version. OPT holds the upper eight bits (RFC 6891 section 6.1.3). */
  badVers: 16,
} as const;

/** Flag bits of the DNS header (RFC 1035 section 4.1.1, RFC 4035 section 3.2). */
export const FLAG = {
  response: 0x8000,
  authoritative: 0x0400,
  truncated: 0x0200,
  recursionDesired: 0x0100,
  recursionAvailable: 0x0080,
  authenticData: 0x0020,
  checkingDisabled: 0x0010,
} as const;

/** OPCODE of a standard query, the only operation that this server supports. */
export const OPCODE_QUERY = 0;

export const HEADER_BYTES = 12;
/** Maximum size of a UDP message for a client without EDNS (RFC 1035 section 4.2.1). */
export const UDP_BYTES_DEFAULT = 512;
/**
 * Maximum UDP message size that this server sends or advertises. This size avoids fragmentation at
 * IPv6's minimum MTU. DNS Flag Day 2020 recommends the value, and most servers use it.
 */
export const UDP_BYTES_MAX = 1_232;
/** Maximum size of a DNS message. The length prefix on TCP has 16 bits (RFC 1035 section 4.2.2). */
export const MESSAGE_BYTES_MAX = 65_535;

/** RDATA that contains a domain name. The message reader and writer share this type. */
export type NamingData =
  /** RDATA of NS, CNAME and PTR records. */
  | { readonly kind: 'name'; readonly name: string }
  /** RDATA of an SRV record (RFC 2782). */
  | {
      readonly kind: 'service';
      readonly priority: number;
      readonly weight: number;
      readonly port: number;
      readonly target: string;
    };

export function opcodeOf(flags: number): number {
  return (flags >>> 11) & 0xf;
}

/** Extracts the lower four bits of the RCODE from the header's flags word. */
export function rcodeOf(flags: number): number {
  return flags & 0xf;
}
