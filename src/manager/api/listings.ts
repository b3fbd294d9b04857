import type { Context } from 'hono';
import type { StoreEntry } from '../../core/store.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { recordKey, type TableName, type Tables } from '../state/record-keys.ts';
import type { ApiContext } from './api-context.ts';

/** Length of the JSON that a listing builds before other work may run: about 200 tasks. */
const SLICE_CHARS = 256 * 1024;

/** Part of the cluster state from which the API's objects are built. */
export type ObjectSource = Pick<ClusterState, 'find' | 'revisionOf' | 'changedAt'>;

/**
 * Responds with a JSON array. A long one is built in slices, so that sessions and the leader's
 * lease do not wait for it.
 *
 * @param records - Must have been read since the last `await`.
 * @param textOf - Returns a record's JSON. `source` stays as the state is at this call.
 */
export async function listResponse<R>(
  c: Context,
  { state, yieldTurn }: Pick<ApiContext, 'state' | 'yieldTurn'>,
  records: readonly R[],
  textOf: (source: ObjectSource, record: R) => string,
): Promise<Response> {
  const built = new AbortController();
  const source = snapshotOf(state, built.signal);
  const encoder = new TextEncoder();
  const slices: Uint8Array[] = []; // The slices are BOUNDED by the state.
  let text = '[';
  try {
    for (const [index, record] of records.entries()) {
      if (text.length >= SLICE_CHARS) {
        slices.push(encoder.encode(text));
        text = '';
        await yieldTurn?.();
      }
      text += `${index === 0 ? '' : ','}${textOf(source, record)}`;
    }
  } finally {
    built.abort();
  }
  text += ']';
  const headers = { 'content-type': 'application/json' };
  if (slices.length === 0) return c.body(text, 200, headers);
  slices.push(encoder.encode(text));
  const bytes = slices.reduce((sum, { length }) => sum + length, 0);
  return c.body(ReadableStream.from(slices), 200, { ...headers, 'content-length': `${bytes}` });
}

/** Returns the state as it is now, valid until `signal` aborts. Keeps only what changes meanwhile. */
function snapshotOf(state: ClusterState, signal: AbortSignal): ObjectSource {
  /** Earlier entries of the changed keys, undefined for a new key. BOUNDED by the state. */
  const earlier = new Map<string, StoreEntry | undefined>();
  state.subscribe((changes) => {
    for (const change of changes) {
      const key = change.kind === 'put' ? change.entry.key : change.key;
      if (!earlier.has(key)) earlier.set(key, change.previous);
    }
  }, signal);
  const { revision } = state;
  return {
    find: <N extends TableName>(table: N, id: string) => {
      const key = recordKey(table, id);
      // The cast is safe: the keys of a table only ever hold objects of its type.
      return earlier.has(key)
        ? (earlier.get(key)?.value as Tables[N] | undefined)
        : state.find(table, id);
    },
    revisionOf: (key) =>
      earlier.has(key) ? (earlier.get(key)?.revision ?? 0) : state.revisionOf(key),
    // The snapshot's own revision is a valid answer for a table that has changed since.
    changedAt: (table) => Math.min(state.changedAt(table), revision),
  };
}
