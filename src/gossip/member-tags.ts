import { ByteWriter, utf8Text } from './bytes.ts';
import { META_BYTES_MAX } from './messages.ts';
import { decodeMsgpack, type MsgpackValue, writeMsgpack } from './msgpack.ts';

/** First byte of serf tags (serf.go `tagMagicByte`). Metadata without it is just a role name. */
const TAG_MAGIC = 0xff;
const ROLE_TAG = 'role';
const WEFT_ROLE = 'weft';
/** Tag with the time of a node's last address change, in epoch milliseconds. */
export const MOVED_TAG = 'moved';
/** Tag with the local address of a node behind NAT. */
export const LOCAL_TAG = 'local';
/** Name of the serf tag of a node that answers queries with TLS on its gossip port. */
export const QUERIES_TAG = 'queries';
const WEFT_ROLE_ENTRY: Uint8Array = roleEntry();

/**
 * Encodes metadata as serf tags (serf.go `encodeTags`), with the role `weft` first.
 *
 * @throws {RangeError} if `tags` includes a role, or the result exceeds {@link META_BYTES_MAX}
 */
export function encodeTags(tags: ReadonlyMap<string, string>): Uint8Array {
  const role = tags.get(ROLE_TAG);
  if (role !== undefined) {
    throw new RangeError(`Cannot use "${role}" as a node's role: expected no role among the tags`);
  }
  const writer = new ByteWriter().uint8(TAG_MAGIC);
  writeMsgpack(writer, new Map([[ROLE_TAG, WEFT_ROLE], ...tags]));
  const meta = writer.finish();
  if (meta.length > META_BYTES_MAX) {
    throw new RangeError(
      `Cannot use node tags of ${meta.length} bytes: expected at most ${META_BYTES_MAX}`,
    );
  }
  return meta;
}

/**
 * Decodes the serf tags that have text values. As in serf, metadata without the magic byte is the
 * `role`. Malformed metadata gives an empty map.
 */
export function decodeTags(meta: Uint8Array): ReadonlyMap<string, string> {
  const tags = new Map<string, string>();
  if (meta[0] !== TAG_MAGIC) {
    const role = utf8Text(meta);
    if (role !== undefined && role !== '') tags.set(ROLE_TAG, role);
    return tags;
  }
  const result = decodeMsgpack(meta, 1);
  if (!result.ok || !(result.value instanceof Map)) return tags;
  const entries: ReadonlyMap<string, MsgpackValue> = result.value;
  for (const [name, value] of entries) {
    const text = value instanceof Uint8Array ? utf8Text(value) : undefined;
    if (text !== undefined) tags.set(name, text);
  }
  return tags;
}

/** Returns the time at which a member took its present address, or 0 if it never moved. */
export function movedAtMs(meta: Uint8Array): number {
  const text = decodeTags(meta).get(MOVED_TAG) ?? '';
  return /^\d{1,15}$/.test(text) ? Number(text) : 0;
}

/** Checks for the tag `role=weft`. Only weft nodes understand endpoint table messages. */
export function isWeftMeta(meta: Uint8Array): boolean {
  // This runs for each packet sent, so compare bytes first. weft nodes put the role tag first.
  const isFirst = WEFT_ROLE_ENTRY.every((byte, index) => meta[index + 2] === byte);
  if (isFirst && meta[0] === TAG_MAGIC) return true;
  return decodeTags(meta).get(ROLE_TAG) === WEFT_ROLE;
}

function roleEntry(): Uint8Array {
  const writer = new ByteWriter();
  writeMsgpack(writer, ROLE_TAG);
  writeMsgpack(writer, WEFT_ROLE);
  return writer.finish();
}
