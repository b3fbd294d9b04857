import type { Store, StoreCondition, StoreEntry, StoreOp } from '../../core/store.ts';
import { StoreError } from '../../core/store-error.ts';
import { encodeValue } from './transaction.ts';

/**
 * What a store has as long as it is being filled. It comes first and goes last: the machine may stop at any
 * moment, and nobody is there to clean up then.
 */
const UNFINISHED_KEY = 'unfinished-copy';

/** Bounds of a transaction: etcd refuses requests of more than 1.5 MiB (`--max-request-bytes`). */
const OPS_MAX = 500;
const BYTES_MAX = 512 * 1024;

/** What is copied: revisions belong to a store. */
export type CopiedEntry = Pick<StoreEntry, 'key' | 'value'>;

/**
 * Copies all entries of one store, as they were at one revision, into an empty one. What is written to the
 * source meanwhile is not copied: whoever moves a cluster stops its manager first. Both may be stores
 * underneath a {@link SealedStore}: what is sealed is copied as it is, and opens with the same state key.
 *
 * @returns the source's revision
 * @throws {StoreError} STORE_UNFINISHED if the source was not filled to its end; as {@link fillStore}
 */
export async function copyStore(source: Store, target: Store): Promise<number> {
  const { entries, revision } = await source.list('');
  if (entries.some(isMark)) throw new StoreError({ code: 'STORE_UNFINISHED' });
  await fillStore(target, entries);
  return revision;
}

/**
 * Puts entries into an empty store, in transactions of bounded size. After a failure or a crash the store is
 * unfinished: {@link checkFinished} refuses it, and the next call empties it and starts anew.
 *
 * @param entries - Are asked for once the store is known to be empty, and marked as unfinished.
 * @throws {StoreError} STORE_NOT_EMPTY if the store has entries of its own, or somebody else fills it; and
 *   whatever the store or `entries` throw
 */
export async function fillStore(
  store: Store,
  entries: Iterable<CopiedEntry> | AsyncIterable<CopiedEntry>,
): Promise<void> {
  const mark = await markUnfinished(store);
  const batch = new Batch(store, mark);
  for await (const { key, value } of entries) {
    await batch.add({ kind: 'put', key, value }, Buffer.byteLength(encodeValue(key, value)));
  }
  await batch.write();
  await transactOrThrow(store, [mark], [{ kind: 'delete', key: UNFINISHED_KEY }]);
}

/**
 * To be asked before a cluster's state is read from a store that may have been filled.
 *
 * @throws {StoreError} STORE_UNFINISHED if that did not come to its end
 */
export async function checkFinished(store: Store): Promise<void> {
  const { entries } = await store.list(UNFINISHED_KEY);
  if (entries.some(isMark)) throw new StoreError({ code: 'STORE_UNFINISHED' });
}

/**
 * Checks that a new cluster can have the store.
 *
 * @throws {StoreError} STORE_NOT_EMPTY, or STORE_UNFINISHED
 */
export async function checkEmpty(store: Store): Promise<void> {
  await checkFinished(store);
  const [first] = (await store.list('')).entries;
  if (first !== undefined) throw new StoreError({ code: 'STORE_NOT_EMPTY', key: first.key });
}

/** Empties a store that was left unfinished. @returns the condition that nobody else fills it */
async function markUnfinished(store: Store): Promise<StoreCondition> {
  const { entries } = await store.list('');
  const left = entries.find(isMark);
  const [first] = entries;
  if (left === undefined && first !== undefined) {
    throw new StoreError({ code: 'STORE_NOT_EMPTY', key: first.key });
  }
  const before = { key: UNFINISHED_KEY, revision: left?.revision ?? 0 };
  const put = { kind: 'put', key: UNFINISHED_KEY, value: true } as const;
  const revision = await transactOrThrow(store, [before], [put]);
  const mark = { key: UNFINISHED_KEY, revision };
  const batch = new Batch(store, mark);
  for (const entry of entries) {
    if (!isMark(entry)) await batch.add({ kind: 'delete', key: entry.key }, 0);
  }
  await batch.write();
  return mark;
}

/** Writes that are done together once there are enough of them. */
class Batch {
  readonly #store: Store;
  readonly #condition: StoreCondition;
  /** BOUNDED by OPS_MAX and, but for a single larger one, by BYTES_MAX. */
  #ops: StoreOp[] = [];
  #bytes = 0;

  constructor(store: Store, condition: StoreCondition) {
    this.#store = store;
    this.#condition = condition;
  }

  async add(op: StoreOp, bytes: number): Promise<void> {
    if (this.#ops.length === OPS_MAX || this.#bytes + bytes > BYTES_MAX) await this.write();
    this.#ops.push(op);
    this.#bytes += bytes;
  }

  async write(): Promise<void> {
    if (this.#ops.length === 0) return;
    await transactOrThrow(this.#store, [this.#condition], this.#ops);
    this.#ops = [];
    this.#bytes = 0;
  }
}

async function transactOrThrow(
  store: Store,
  conditions: readonly StoreCondition[],
  ops: readonly StoreOp[],
): Promise<number> {
  const result = await store.transact(conditions, ops);
  if (!result.ok) throw new StoreError({ code: 'STORE_NOT_EMPTY', key: result.conflict });
  return result.revision;
}

function isMark({ key }: StoreEntry): boolean {
  return key === UNFINISHED_KEY;
}
