import { CodedError } from '../../core/coded-error.ts';
import { utf8Bytes } from '../bytes.ts';
import { type EndpointRecord, RECORD_ENTRIES_MAX } from './endpoint-record.ts';

/** Maximum size of a key in gossip's endpoint table, in UTF-8 bytes. Specific to weft. */
export const ENDPOINT_KEY_BYTES_MAX = 255;
/** Maximum size of a JSON value in gossip's endpoint table, in UTF-8 bytes. Specific to weft. */
export const ENDPOINT_VALUE_BYTES_MAX = 16_384;
/**
 * Maximum size of the endpoint table, as counted by {@link EndpointRecord.bytes}. Received changes
 * beyond the limit are dropped. The limit fits 600,000 task endpoints of 424 bytes each. Resident
 * memory is close to the counted size, as the benchmark's row `table-100000-memory` shows.
 */
export const TABLE_BYTES_MAX: number = 256 * 1_024 * 1_024;
/** Maximum total size of this node's own endpoints. Specific to weft. */
export const RECORD_BYTES_MAX: number = TABLE_BYTES_MAX / 4;

/** Maximum nesting depth of an endpoint's value, which protects code that recurses into it. */
export const JSON_DEPTH_MAX = 32;

const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_ARRAY = 0x5b;
const CLOSE_ARRAY = 0x5d;
const OPEN_OBJECT = 0x7b;
const CLOSE_OBJECT = 0x7d;

/** Reason why a local endpoint cannot be stored. Sizes are in bytes of UTF-8. */
export type EndpointErrorDetail =
  | { readonly code: 'KEY_TOO_LONG'; readonly bytes: number; readonly bytesMax: number }
  | { readonly code: 'VALUE_TOO_LARGE'; readonly bytes: number; readonly bytesMax: number }
  | { readonly code: 'VALUE_TOO_DEEP'; readonly depthMax: number }
  | { readonly code: 'RECORD_FULL'; readonly entriesMax: number }
  | { readonly code: 'RECORD_TOO_LARGE'; readonly bytesMax: number };

/** Rejection of an endpoint, for callers to handle. Match on `detail.code`, never on `message`. */
export class EndpointError extends CodedError<EndpointErrorDetail> {
  override readonly name = 'EndpointError';
}

/** Throws an {@link EndpointError} if the key or the JSON `text` is too large or too deep. */
export function checkEndpoint(key: string, text: string): void {
  const keyBytes = utf8Bytes(key).length;
  const valueBytes = utf8Bytes(text).length;
  const name = JSON.stringify(key);
  if (keyBytes > ENDPOINT_KEY_BYTES_MAX) {
    throw new EndpointError(
      { code: 'KEY_TOO_LONG', bytes: keyBytes, bytesMax: ENDPOINT_KEY_BYTES_MAX },
      `Cannot use an endpoint key of ${keyBytes} bytes: expected at most ${ENDPOINT_KEY_BYTES_MAX}`,
    );
  }
  if (valueBytes > ENDPOINT_VALUE_BYTES_MAX) {
    throw new EndpointError(
      { code: 'VALUE_TOO_LARGE', bytes: valueBytes, bytesMax: ENDPOINT_VALUE_BYTES_MAX },
      `Cannot set endpoint ${name} to ${valueBytes} bytes of JSON: ` +
        `expected at most ${ENDPOINT_VALUE_BYTES_MAX}`,
    );
  }
  if (isJsonTooDeep(text)) {
    throw new EndpointError(
      { code: 'VALUE_TOO_DEEP', depthMax: JSON_DEPTH_MAX },
      `Cannot set endpoint ${name}: expected JSON nested at most ${JSON_DEPTH_MAX} deep`,
    );
  }
}

/** Throws an {@link EndpointError} if this node's endpoints would be too many or too large. */
export function checkRoom(own: EndpointRecord, key: string, text: string): void {
  const known = own.get(key);
  if (known === undefined && own.entryCount >= RECORD_ENTRIES_MAX) {
    throw new EndpointError(
      { code: 'RECORD_FULL', entriesMax: RECORD_ENTRIES_MAX },
      `Cannot add endpoint ${JSON.stringify(key)}: this node has ${RECORD_ENTRIES_MAX} entries`,
    );
  }
  // A peer that cannot store all of this node's endpoints would never converge with the others.
  const grownBytes = key.length + text.length - (known?.length ?? 0);
  if (grownBytes > 0 && own.bytes + grownBytes > RECORD_BYTES_MAX) {
    throw new EndpointError(
      { code: 'RECORD_TOO_LARGE', bytesMax: RECORD_BYTES_MAX },
      `Cannot set endpoint ${JSON.stringify(key)}: this node has ${own.bytes} bytes of ` +
        `endpoints, expected at most ${RECORD_BYTES_MAX}`,
    );
  }
}

/** Checks whether `text` nests deeper than {@link JSON_DEPTH_MAX}. Assumes valid JSON. */
export function isJsonTooDeep(text: string): boolean {
  // Most values have only one or two opening brackets, and counting is faster than the depth.
  const few = JSON_DEPTH_MAX - countOf(text, '{', JSON_DEPTH_MAX);
  return countOf(text, '[', few) > few && jsonDepth(text) > JSON_DEPTH_MAX;
}

export function jsonDepth(text: string): number {
  let depth = 0;
  let deepest = 0;
  let inString = false;
  for (let index = 0; index < text.length; index++) {
    const code = text.charCodeAt(index);
    if (inString) {
      if (code === BACKSLASH) index++;
      else if (code === QUOTE) inString = false;
    } else if (code === QUOTE) inString = true;
    else if (code === OPEN_OBJECT || code === OPEN_ARRAY) deepest = Math.max(deepest, ++depth);
    else if (code === CLOSE_OBJECT || code === CLOSE_ARRAY) depth--;
  }
  return deepest;
}

/** Counts the occurrences of `character` in `text`. Stops once the count exceeds `enough`. */
function countOf(text: string, character: string, enough: number): number {
  let count = 0;
  let at = text.indexOf(character);
  for (; at >= 0 && count <= enough; at = text.indexOf(character, at + 1)) count++;
  return count;
}
