import type { Random } from '../../core/capabilities.ts';

/** Length of an ID: 128 bits fit into 25 base36 digits (swarmkit `identity/randomid.go`). */
const ID_LENGTH = 25;
const ID_BYTES = 16;

/** Reads `bytes` as one big-endian number. */
function numberOf(bytes: Uint8Array): bigint {
  let value = 0n;
  for (const byte of bytes) value = (value << 8n) | BigInt(byte);
  return value;
}

/** Formats one big-endian number, padded with zeros. It must fit into `length` digits. */
function toBase36(bytes: Uint8Array, length: number): string {
  return numberOf(bytes).toString(36).padStart(length, '0');
}

/** Generates a random 128-bit object ID, as 25 base36 digits. */
export function newId(random: Random): string {
  return toBase36(random.bytes(ID_BYTES), ID_LENGTH);
}

/** Generates a random 128-bit secret, as 25 base36 digits. */
export function newSecret(random: Random): string {
  return toBase36(random.bytes(ID_BYTES), ID_LENGTH);
}

/** Compares in a time that depends only on the lengths, against timing attacks. */
export function equalInConstantTime(a: string, b: string): boolean {
  if (a.length !== b.length) return false;
  let difference = 0;
  for (let at = 0; at < a.length; at += 1) difference |= a.charCodeAt(at) ^ b.charCodeAt(at);
  return difference === 0;
}
