import { sha256 } from '../../io/system.ts';
import type { VisibleEntry } from './endpoint-index.ts';

/** Number of hexadecimal digits in a digest of the endpoint table. */
const DIGEST_DIGITS = 16;

/**
 * Computes a digest with which two nodes can compare their endpoint tables.
 *
 * The digest is the sum, modulo 2^64, of the first 64 bits of each entry's SHA-256. The order of
 * entries therefore does not matter. Each hash covers the entry's node, key and JSON value, with
 * the fields in the announcing node's order.
 *
 * @param entries - At most one entry per node and key, as in the endpoint table.
 * @returns 16 hexadecimal digits, all zero if there are no entries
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
