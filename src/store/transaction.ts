import { parseExactJson } from '../core/int64.ts';
import type {
  Json,
  StoreCondition,
  StoreEntry,
  StoreEvent,
  StoreOp,
  StoreResult,
} from '../core/store.ts';
import { checkKey } from './keys.ts';

/** Entry whose value is JSON text, so that callers who mutate their objects cannot affect it. */
export interface StoredEntry {
  readonly key: string;
  /** Value as JSON text. */
  readonly text: string;
  readonly revision: number;
  readonly createRevision: number;
}

/** Contents that a transaction sees. They must not change until its writes are applied. */
export interface Snapshot {
  /** Revision of the cluster store's last transaction; 0 before the first transaction. */
  readonly revision: number;
  readonly read: (key: string) => StoredEntry | undefined;
}

/** Write to one key. It deletes the key if `stored` is undefined. */
export interface PlannedWrite {
  readonly key: string;
  readonly stored: StoredEntry | undefined;
}

/**
 * Result, writes and watch events of a store transaction, computed before the transaction is
 * applied. `writes` and `events` are empty if the transaction changes nothing.
 */
export interface TransactionPlan {
  readonly result: StoreResult;
  readonly writes: readonly PlannedWrite[];
  readonly events: readonly StoreEvent[];
}

/** Parses the JSON value of a store entry. Each call returns a separate copy of the value. */
export function decodeEntry(stored: StoredEntry): StoreEntry {
  const { key, text, revision, createRevision } = stored;
  return { key, value: parseExactJson(text) as Json, revision, createRevision };
}

/** Parses the JSON on first access to `value`, which most callers never read. */
export function decodeLater(stored: StoredEntry): StoreEntry {
  const { key, revision, createRevision } = stored;
  let decoded: StoreEntry | undefined;
  return {
    key,
    get value() {
      decoded ??= decodeEntry(stored);
      return decoded.value;
    },
    revision,
    createRevision,
  };
}

/**
 * Computes the result, writes and watch events of a store transaction, by the rules of
 * `Store.transact`. As in etcd, a transaction that only deletes absent keys does not increment the
 * revision.
 *
 * @throws {RangeError} if a key is invalid or is written twice
 * @throws {TypeError} if a value cannot be serialized as JSON
 */
export function planTransaction(
  snapshot: Snapshot,
  conditions: readonly StoreCondition[],
  ops: readonly StoreOp[],
): TransactionPlan {
  checkTransaction(conditions, ops);
  const broken = conditions.find(
    ({ key, revision }) => (snapshot.read(key)?.revision ?? 0) !== revision,
  );
  if (broken !== undefined) {
    const result = { ok: false, conflict: broken.key, revision: snapshot.revision } as const;
    return { result, writes: [], events: [] };
  }
  const writes: PlannedWrite[] = [];
  const events: StoreEvent[] = [];
  const revision = snapshot.revision + 1;
  for (const op of ops) {
    const before = snapshot.read(op.key);
    const previous = before === undefined ? {} : { previous: decodeLater(before) };
    if (op.kind === 'put') {
      const createRevision = before?.createRevision ?? revision;
      const stored = { key: op.key, text: encodeValue(op.key, op.value), revision, createRevision };
      writes.push({ key: op.key, stored });
      events.push({ kind: 'put', entry: decodeEntry(stored), ...previous });
    } else if (previous.previous !== undefined) {
      writes.push({ key: op.key, stored: undefined });
      events.push({ kind: 'delete', key: op.key, revision, previous: previous.previous });
    }
  }
  const reached = writes.length === 0 ? snapshot.revision : revision;
  return { result: { ok: true, revision: reached }, writes, events };
}

/** @throws {RangeError} if a key is invalid or is written twice */
export function checkTransaction(
  conditions: readonly StoreCondition[],
  ops: readonly StoreOp[],
): void {
  for (const { key } of conditions) checkKey(key);
  const keys = new Set<string>();
  for (const { key } of ops) {
    checkKey(key);
    if (keys.has(key)) {
      throw new RangeError(
        `Cannot write ${JSON.stringify(key)} twice in a transaction: expected each key once`,
      );
    }
    keys.add(key);
  }
}

/** @throws {TypeError} naming `key`, if the value cannot be serialized as JSON */
export function encodeValue(key: string, value: Json): string {
  const text: string | undefined = JSON.stringify(value);
  if (text === undefined) {
    throw new TypeError(
      `Cannot store ${typeof value} under ${JSON.stringify(key)}: expected a JSON value`,
    );
  }
  return text;
}
