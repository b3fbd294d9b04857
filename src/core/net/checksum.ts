import { CHECKSUM_WASM_BASE64 } from './checksum-wasm.ts';

/** SIMD routines that sum, copy and compare the bytes of packets in a WebAssembly memory. */
export interface ChecksumKernel {
  /**
   * Returns the one's complement sum (RFC 1071) of the little-endian words in [start, start +
   * length). The sum is folded to 16 bits. Its complement, stored little-endian, is the checksum
   * field. Allocates nothing.
   *
   * @param start - Byte offset into the memory, with any alignment.
   * @param length - Number of bytes, at most 256 KiB. An odd length is padded with a zero byte.
   */
  sum16(start: number, length: number): number;
  /** Copies bytes to a range that does not overlap them, and returns their `sum16`. */
  copyAndSum16(from: number, to: number, length: number): number;
  /** Copies `length` bytes within the memory. A call costs less than a call of `copyWithin`. */
  copy(from: number, to: number, length: number): void;
  /**
   * Compares two ranges of the memory. Returns 1 if the ranges differ, else 0.
   *
   * @param ignored - Offset of a mask of `length` bytes. The comparison skips the mask's set bits.
   * @param length - Number of bytes, at least 16.
   */
  differs(first: number, second: number, ignored: number, length: number): number;
}

/** Compiles the SIMD routines for `memory`. Takes about a millisecond. */
export function loadChecksumKernel(memory: WebAssembly.Memory): ChecksumKernel {
  const code = Uint8Array.from(atob(CHECKSUM_WASM_BASE64), (char) => char.charCodeAt(0));
  const instance = new WebAssembly.Instance(new WebAssembly.Module(code), { env: { memory } });
  const { sum16, copyAndSum16, copy, differs } = instance.exports as unknown as ChecksumKernel;
  return { sum16, copyAndSum16, copy, differs };
}

/** Folds a sum of 16-bit words (below 2^32) into 16 bits with end-around carry. */
export function fold16(sum: number): number {
  const once = (sum & 0xffff) + (sum >>> 16);
  return (once & 0xffff) + (once >>> 16);
}

export function swap16(value: number): number {
  return ((value & 0xff) << 8) | (value >>> 8);
}

/**
 * Returns the big-endian one's complement sum of a few bytes, without SIMD, for headers outside the
 * WebAssembly memory. An odd last byte is the high byte of a word.
 */
export function sum16BigEndian(view: DataView, start: number, length: number): number {
  let sum = 0;
  const even = length & ~1;
  for (let at = 0; at < even; at += 2) sum += view.getUint16(start + at);
  if (length & 1) sum += view.getUint8(start + length - 1) << 8;
  return fold16(sum);
}

/**
 * Returns the change of a one's complement sum when a 16-bit word changes (RFC 1624, equation 3).
 * About 30,000 such changes can be added up before {@link fold16} must fold the sum to 16 bits.
 */
export function delta16(before: number, after: number): number {
  return before === after ? 0 : (~before & 0xffff) + after;
}

/** Returns the change of a one's complement sum when a signed or unsigned 32-bit value changes. */
export function delta32(before: number, after: number): number {
  return delta16(before >>> 16, after >>> 16) + delta16(before & 0xffff, after & 0xffff);
}

/** Updates a big-endian Internet checksum after the sum of its words changed by `delta`. */
export function applyDelta(checksum: number, delta: number): number {
  return delta === 0 ? checksum : ~fold16((~checksum & 0xffff) + delta) & 0xffff;
}
