// This file is AssemblyScript. `npm run build:wasm` compiles it into checksum-wasm.ts.

/**
 * Returns the one's complement sum (RFC 1071) of the little-endian 16-bit words in [start, start +
 * length). The sum is folded to 16 bits. An odd last byte counts as a word with a zero high byte.
 */
export function sum16(start: usize, length: u32): u32 {
  return inline.always(sumWords(start, 0, length, false));
}

/** Copies `length` bytes and returns their sum, as {@link sum16} does. Reads each byte once. */
export function copyAndSum16(from: usize, to: usize, length: u32): u32 {
  return inline.always(sumWords(from, to, length, true));
}

function sumWords(from: usize, to: usize, length: u32, copies: bool): u32 {
  let at: usize = 0;
  // Each 32-bit SIMD lane of `both` adds two words at a time and may overflow. `upper` adds only
  // the upper words. The sum of the lower words follows from the difference.
  let both = i32x4.splat(0);
  let upper = i32x4.splat(0);
  while (at + 32 <= length) {
    const first = v128.load(from + at);
    const second = v128.load(from + at, 16);
    if (copies) {
      v128.store(to + at, first);
      v128.store(to + at, second, 16);
    }
    both = i32x4.add(both, i32x4.add(first, second));
    upper = i32x4.add(upper, i32x4.add(i32x4.shr_u(first, 16), i32x4.shr_u(second, 16)));
    at += 32;
  }
  const words = i32x4.add(upper, i32x4.sub(both, i32x4.shl(upper, 16)));
  const lanes = i64x2.add(i64x2.extend_low_i32x4_u(words), i64x2.extend_high_i32x4_u(words));
  let sum = <u64>i64x2.extract_lane(lanes, 0) + <u64>i64x2.extract_lane(lanes, 1);
  while (at + 4 <= length) {
    const word = load<u32>(from + at);
    if (copies) store<u32>(to + at, word);
    sum += <u64>word;
    at += 4;
  }
  while (at < length) {
    const byte = load<u8>(from + at);
    if (copies) store<u8>(to + at, byte);
    sum += (<u64>byte) << (8 * (at & 1));
    at += 1;
  }
  sum = (sum & 0xffff_ffff) + (sum >> 32);
  sum = (sum & 0xffff_ffff) + (sum >> 32);
  let folded = <u32>sum;
  folded = (folded & 0xffff) + (folded >> 16);
  return (folded & 0xffff) + (folded >> 16);
}

/** Copies `length` bytes. The two ranges may overlap. */
export function copy(from: usize, to: usize, length: u32): void {
  memory.copy(to, from, length);
}

/**
 * Compares two ranges of `length` bytes, at least 16. Ignores the bits that are set in the range at
 * `ignored`.
 */
export function differs(first: usize, second: usize, ignored: usize, length: u32): bool {
  const last: usize = length - 16;
  let bits = difference(first + last, second + last, ignored + last);
  for (let at: usize = 0; at < last; at += 16) {
    bits = v128.or(bits, difference(first + at, second + at, ignored + at));
  }
  return v128.any_true(bits);
}

function difference(first: usize, second: usize, ignored: usize): v128 {
  return v128.andnot(v128.xor(v128.load(first), v128.load(second)), v128.load(ignored));
}
