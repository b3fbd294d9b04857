// VXLAN header (RFC 7348 section 5), big-endian: | flags 8 | reserved 24 | VNI 24 | reserved 8 |

export const VXLAN_HEADER_BYTES = 8;
/** UDP port that IANA assigned to VXLAN. */
export const VXLAN_PORT = 4789;
/** I flag of the VXLAN header, which marks the VNI field as valid. */
const FLAGS_VNI_VALID = 0x0800_0000;

/** Result of {@link readVxlanVni} for a datagram that is not VXLAN. */
export const NOT_VXLAN = -1;

/** Writes a header. Zeroes the reserved bits, so a reused buffer cannot leak an earlier packet. */
export function writeVxlanHeader(target: DataView, offset: number, vni: number): void {
  target.setUint32(offset, FLAGS_VNI_VALID);
  target.setUint32(offset + 4, vni << 8);
}

/**
 * Reads the VNI of the datagram in [offset, offset + length). Reserved bits are ignored on receipt, as
 * RFC 7348 section 5 demands.
 *
 * @returns the VNI, or {@link NOT_VXLAN} if the datagram is too short or its I flag is not set
 */
export function readVxlanVni(source: DataView, offset: number, length: number): number {
  if (length < VXLAN_HEADER_BYTES) return NOT_VXLAN;
  if ((source.getUint32(offset) & FLAGS_VNI_VALID) === 0) return NOT_VXLAN;
  return source.getUint32(offset + 4) >>> 8;
}

declare const vniBrand: unique symbol;

/** Maximum VXLAN network identifier: 24 bits (RFC 7348 section 4). */
export const VNI_MAX = 0xff_ffff;

/** VNI in `[1, VNI_MAX]`; weft reserves 0 for "none". Only {@link toVni} creates this type. */
export type Vni = number & { readonly [vniBrand]: true };

/** @throws {RangeError} if `value` is not an integer in `[1, VNI_MAX]` */
export function toVni(value: number): Vni {
  if (!Number.isInteger(value) || value < 1 || value > VNI_MAX) {
    throw new RangeError(`Cannot use ${value} as a VNI: expected an integer in [1, ${VNI_MAX}]`);
  }
  return value as Vni;
}
