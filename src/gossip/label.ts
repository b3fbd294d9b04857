import { concatBytes } from '../core/byte-arrays.ts';
import { bytesEqual, utf8Bytes } from './bytes.ts';
import { MESSAGE_TYPE } from './messages.ts';

// A label separates clusters that can reach each other. The label precedes every packet and every
// stream request, unencrypted. Stream responses have no label (memberlist label.go):
//
//   | type 244, 1 byte | length n, 1 byte | n bytes of UTF-8 |

/** Maximum size of the cluster label in UTF-8 (memberlist `LabelMaxSize`). */
export const LABEL_BYTES_MAX = 255;
const TYPE_AND_LENGTH_BYTES = 2;

export type LabelDrop = 'bad-label' | 'wrong-label';

/**
 * Encodes the label header. An empty label needs none.
 *
 * @throws {RangeError} if the label is longer than {@link LABEL_BYTES_MAX}
 */
export function labelHeader(label: string): Uint8Array {
  const bytes = utf8Bytes(label);
  if (bytes.length === 0) return bytes;
  if (bytes.length > LABEL_BYTES_MAX) {
    throw new RangeError(
      `Cannot use a gossip label of ${bytes.length} bytes: expected at most ${LABEL_BYTES_MAX}`,
    );
  }
  return withFront(Uint8Array.of(MESSAGE_TYPE.hasLabel, bytes.length), bytes);
}

/** Extracts the label from its header. Encryption authenticates it as associated data. */
export function labelBytes(header: Uint8Array): Uint8Array {
  return header.subarray(Math.min(header.length, TYPE_AND_LENGTH_BYTES));
}

/** Checks for the expected label, and returns the header's length. 'truncated' needs more input. */
export function checkLabel(
  bytes: Uint8Array,
  header: Uint8Array,
): number | LabelDrop | 'truncated' {
  if (bytes.length === 0) return 'truncated';
  if (bytes[0] !== MESSAGE_TYPE.hasLabel) return header.length === 0 ? 0 : 'wrong-label';
  const size = bytes[1];
  if (size === undefined) return 'truncated';
  if (size === 0) return 'bad-label';
  const end = TYPE_AND_LENGTH_BYTES + size;
  if (bytes.length < end) return 'truncated';
  return bytesEqual(bytes.subarray(0, end), header) ? end : 'wrong-label';
}

export function withFront(front: Uint8Array, rest: Uint8Array): Uint8Array {
  return front.length === 0 ? rest : concatBytes(front, rest);
}
