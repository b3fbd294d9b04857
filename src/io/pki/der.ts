// Minimal DER (X.690), for the cases that Node's X509Certificate does not cover.

import { operationFailed } from '../../core/coded-error.ts';

/** ASN.1 tags: SEQUENCE, INTEGER, BIT STRING, and the context-specific [0] (X.690 8.1.2). */
export const DER_SEQUENCE = 0x30;
export const DER_INTEGER = 0x02;
export const DER_BIT_STRING = 0x03;
export const DER_CONTEXT_0 = 0xa0;

/** Length byte of BER's indefinite form, which OpenSSL accepts but DER forbids (X.690 8.1.3.6). */
const INDEFINITE = 0x80;

/** Encodes one DER value with its tag and length. */
export function encodeDer(tag: number, ...contents: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(contents);
  const { length } = content;
  const short = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : undefined;
  return Buffer.concat([Buffer.of(tag, ...(short ?? [0x82, length >> 8, length & 0xff])), content]);
}

/**
 * Splits a constructed value into its elements, each with its tag and length. OpenSSL must have
 * parsed `der`, so that its lengths are valid. Throws for BER's indefinite length.
 */
export function derParts(der: Uint8Array): Uint8Array[] {
  const parts: Uint8Array[] = [];
  for (let at = headerOf(der, 0).start; at < der.length;) {
    const { end } = headerOf(der, at);
    parts.push(der.subarray(at, end));
    at = end;
  }
  return parts;
}

/** Returns a value without its tag and length. */
export function derContent(der: Uint8Array): Uint8Array {
  return der.subarray(headerOf(der, 0).start);
}

/** Returns the start and end offsets of the content of the DER value at `at`. */
function headerOf(der: Uint8Array, at: number): { readonly start: number; readonly end: number } {
  const first = der[at + 1] ?? 0;
  if (first === INDEFINITE)
    throw operationFailed('Cannot read a certificate: expected DER, not BER');
  const lengthBytes = first < 0x80 ? 0 : first & 0x7f;
  let length = lengthBytes === 0 ? first : 0;
  for (let index = 0; index < lengthBytes; index += 1) {
    length = length * 0x100 + (der[at + 2 + index] ?? 0);
  }
  const start = at + 2 + lengthBytes;
  return { start, end: start + length };
}
