/** Reflected CRC-32 polynomial of IEEE 802.3, as in Go's `crc32.ChecksumIEEE`. */
const POLYNOMIAL = 0xedb8_8320;

/** Remainders of a byte that 0 to 3 zero bytes follow, 256 each (Kounavis and Berry, slicing-by-4). */
const TABLES: Int32Array = Int32Array.from({ length: 4 * 256 }, (_, index) => {
  let value = index & 255;
  for (let bit = 0; bit < 8 * (1 + (index >> 8)); bit++)
    value = (value & 1) === 1 ? (value >>> 1) ^ POLYNOMIAL : value >>> 1;
  return value;
});

/** Computes the unsigned CRC-32 (IEEE) of `bytes`. */
export function crc32(bytes: Uint8Array): number {
  let crc = -1;
  let at = 0;
  for (; at + 4 <= bytes.length; at += 4) {
    crc =
      remainder(crc ^ (bytes[at] ?? 0), 3) ^
      remainder((crc >>> 8) ^ (bytes[at + 1] ?? 0), 2) ^
      remainder((crc >>> 16) ^ (bytes[at + 2] ?? 0), 1) ^
      remainder((crc >>> 24) ^ (bytes[at + 3] ?? 0), 0);
  }
  for (; at < bytes.length; at++) crc = (crc >>> 8) ^ remainder(crc ^ (bytes[at] ?? 0), 0);
  return ~crc >>> 0;
}

function remainder(byte: number, zeros: number): number {
  return TABLES[(zeros << 8) | (byte & 255)] ?? 0;
}

/**
 * Hashes UTF-16 code units, not cryptographically. FNV-1a plus murmur3's finalizer gives similar
 * strings very different hashes. Different seeds give independent hashes.
 */
export function fnv1a(text: string, seed: number): number {
  let hash = 0x811c_9dc5 ^ seed;
  for (let index = 0; index < text.length; index++) {
    hash = Math.imul(hash ^ text.charCodeAt(index), 0x0100_0193);
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
