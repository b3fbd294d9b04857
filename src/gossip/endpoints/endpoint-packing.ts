import { encodeMsgpack } from '../msgpack.ts';
import type { Delta, DeltaEntry } from './endpoint-delta.ts';
import { encodeEndpointMessage, entryFields, versionFields } from './endpoint-encoder.ts';
import type { DigestWindow, LeafRange, SeenVersion } from './endpoint-messages.ts';

/** Room for the fixed fields of a delta, excluding the endpoints and the node name. */
const DELTA_OVERHEAD_BYTES = 112;
/** Room for the header of a digest, and for the header of each leaf range in it. */
const DIGEST_OVERHEAD_BYTES = 32;
const WINDOW_OVERHEAD_BYTES = 12;
/** Maximum encoded size of an endpoint table entry, excluding its key and value. */
const ENTRY_OVERHEAD_BYTES = 16;

/**
 * Splits a delta into at most `countMax` user messages of at most `bytesMax`, which may arrive in
 * any order. `whole` is false if the remaining changes need a TCP transfer.
 */
export function encodeDeltas(
  delta: Delta,
  kind: 'delta' | 'repair',
  bytesMax: number,
  countMax: number,
): { readonly messages: Uint8Array[]; readonly whole: boolean } {
  const messages: Uint8Array[] = [];
  // A node name of n UTF-16 code units has at most 3n bytes in UTF-8.
  const roomBytes = bytesMax - DELTA_OVERHEAD_BYTES - delta.node.length * 3;
  let since = delta.since;
  let part: DeltaEntry[] = [];
  let usedBytes = 0;
  const flush = (version: number): void => {
    messages.push(
      encodeEndpointMessage({ kind, delta: { ...delta, since, version, entries: part } }),
    );
    since = version;
    part = [];
    usedBytes = 0;
  };
  for (const entry of delta.entries) {
    const size = encodeMsgpack(entryFields(entry)).length;
    if (size > roomBytes) return { messages, whole: false };
    if (usedBytes + size > roomBytes) {
      flush(part.at(-1)?.version ?? since);
      if (messages.length === countMax) return { messages, whole: false };
    }
    part.push(entry);
    usedBytes += size;
  }
  flush(delta.version);
  return { messages, whole: true };
}

/** Truncates a delta to about `bytesMax`, keeping at least one change. The size is an estimate. */
export function cutDelta(
  delta: Delta,
  bytesMax: number,
): { readonly part: Delta; readonly bytes: number } {
  let bytes = DELTA_OVERHEAD_BYTES + delta.node.length;
  for (const [index, { key, content }] of delta.entries.entries()) {
    bytes += key.length + (content?.length ?? 0) + ENTRY_OVERHEAD_BYTES;
    const last = delta.entries[index - 1];
    if (bytes <= bytesMax || last === undefined) continue;
    const part = { ...delta, version: last.version, entries: delta.entries.slice(0, index) };
    return { part, bytes };
  }
  return { part: delta, bytes };
}

/**
 * Splits the endpoint record versions in a range of hash tree leaves into subranges (windows) that
 * fit one packet each.
 *
 * @param versions - Versions of all records in `range`, sorted by leaf.
 * @returns at most `countMax` windows, and the range of leaves that did not fit
 */
export function packWindows(
  range: LeafRange,
  versions: readonly (SeenVersion & { readonly leaf: number })[],
  bytesMax: number,
  countMax: number,
): { readonly windows: DigestWindow[]; readonly rest: LeafRange | undefined } {
  const roomBytes = bytesMax - DIGEST_OVERHEAD_BYTES - WINDOW_OVERHEAD_BYTES;
  const windows: DigestWindow[] = [];
  let first = range.first;
  let start = 0;
  while (first < range.last) {
    if (windows.length === countMax) return { windows, rest: { first, last: range.last } };
    let usedBytes = 0;
    let end = start;
    for (; end < versions.length; end++) {
      const version = versions[end];
      if (version === undefined) break;
      usedBytes += encodeMsgpack(versionFields(version)).length;
      if (usedBytes > roomBytes) break;
    }
    // Keep the versions of one leaf together. A leaf that does not fit moves to the next packet.
    const cut = versions[end]?.leaf;
    while (cut !== undefined && end > start && versions[end - 1]?.leaf === cut) end--;
    const last = cut ?? range.last;
    if (cut !== undefined && end === start && last <= first) {
      return { windows, rest: { first, last: range.last } };
    }
    windows.push({ first, last, versions: versions.slice(start, end).map(seen) });
    first = last;
    start = end;
  }
  return { windows, rest: undefined };
}

function seen({ node, generation, version, isLive }: SeenVersion): SeenVersion {
  return { node, generation, version, isLive };
}

/** Groups windows into digest messages of at most `bytesMax` each. */
export function packDigests(windows: readonly DigestWindow[], bytesMax: number): DigestWindow[][] {
  const digests: DigestWindow[][] = [];
  let freeBytes = 0;
  for (const window of windows) {
    const bytes = windowBytes(window);
    if (bytes > freeBytes || digests.length === 0) {
      digests.push([]);
      freeBytes = bytesMax - DIGEST_OVERHEAD_BYTES;
    }
    digests.at(-1)?.push(window);
    freeBytes -= bytes;
  }
  return digests;
}

function windowBytes({ versions }: DigestWindow): number {
  const sizes = versions.map((version) => encodeMsgpack(versionFields(version)).length);
  return sizes.reduce((sum, size) => sum + size, WINDOW_OVERHEAD_BYTES);
}
