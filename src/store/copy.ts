import type { Store, StoreCondition, StoreEntry, StoreOp } from '../core/store.ts';
import { StoreError } from '../core/store-error.ts';
import { encodeValue } from './transaction.ts';

/**
 * Marker key in the destination store of an unfinished copy or restore. The key is written first
 * and deleted last, so a crash at any point is detectable.
 */
const UNFINISHED_KEY = 'unfinished-copy';

/** Limits per transaction. etcd refuses requests above 1.5 MiB (`--max-request-bytes`). */
const OPS_MAX = 500;
const BYTES_MAX = 512 * 1024;

/** Revisions are omitted, because each store assigns its own. */
export type CopiedEntry = Pick<StoreEntry, 'key' | 'value'>;

/**
 * Copies a snapshot of one cluster store into an empty store. Later writes to the source are not
 * copied, so stop the manager before a migration. Encrypted values are copied unchanged and need
 * the same encryption key (see {@link SealedStore}).
 *
 * @returns the revision of the snapshot
 * @throws {StoreError} STORE_UNFINISHED if the source is itself an incomplete copy
 * @throws {StoreError} if {@link fillStore} cannot write to the destination
 */
export async function copyStore(source: Store, target: Store): Promise<number> {
  const { entries, revision } = await source.list('');
  if (entries.some(isMark)) throw new StoreError({ code: 'STORE_UNFINISHED' });
  await fillStore(target, entries);
  return revision;
}

/**
 * Writes the entries of a copy or restore into an empty cluster store, in transactions of bounded
 * size. A failure leaves the store marked as unfinished. The next call then empties the store and
 * starts over.
 *
 * @param entries - Entries to write. Iteration starts only after the store is empty and marked as
 *   unfinished.
 * @throws {StoreError} STORE_NOT_EMPTY if the store has entries or another caller is filling it.
 *   Errors of the store and of `entries` pass through.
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

/** Throws STORE_UNFINISHED after an interrupted copy or restore. Call it before loading state. */
export async function checkFinished(store: Store): Promise<void> {
  const { entries } = await store.list(UNFINISHED_KEY);
  if (entries.some(isMark)) throw new StoreError({ code: 'STORE_UNFINISHED' });
}

/** Throws STORE_NOT_EMPTY or STORE_UNFINISHED unless the store can take a new cluster. */
export async function checkEmpty(store: Store): Promise<void> {
  await checkFinished(store);
  const [first] = (await store.list('')).entries;
  if (first !== undefined) throw new StoreError({ code: 'STORE_NOT_EMPTY', key: first.key });
}

/**
 * Marks the store as unfinished, and deletes the entries of an interrupted attempt. The returned
 * condition fails if another copy or restore starts on the same store.
 */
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

/** Buffer that groups writes to the cluster store into transactions of bounded size. */
class Batch {
  readonly #store: Store;
  readonly #condition: StoreCondition;
  /** Next transaction, BOUNDED by OPS_MAX and BYTES_MAX. A single write may be larger. */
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
