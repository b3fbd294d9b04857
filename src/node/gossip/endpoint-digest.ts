import { sha256 } from '../../io/system.ts';
import type { VisibleEntry } from './endpoint-index.ts';

const DIGEST_DIGITS = 16;

/**
 * Computes 16 hexadecimal digits with which two nodes compare their endpoint tables: the sum,
 * modulo 2^64, of the first 64 bits of each entry's SHA-256, so order does not matter. A hash
 * covers node, key and JSON value, with the fields in the announcing node's order.
 *
 * @param entries - At most one per node and key.
 */
export function endpointDigest(entries: Iterable<VisibleEntry>): string {
  const encoder = new TextEncoder();
  let sum = 0n;
  for (const { node, key, value } of entries) {
    const text = JSON.stringify([node, key, JSON.stringify(value)]);
    const hash = sha256(encoder.encode(text));
    sum += new DataView(hash.buffer, hash.byteOffset).getBigUint64(0);
  }
  return BigInt.asUintN(64, sum).toString(16).padStart(DIGEST_DIGITS, '0');
}
