/** A value that survives `JSON.stringify` unchanged. */
export type Json =
  | null
  | boolean
  | number
  | string
  | readonly Json[]
  | { readonly [key: string]: Json | undefined };

/** Key-value pair in the cluster store, with its creation and modification revisions. */
export interface StoreEntry {
  readonly key: string;
  readonly value: Json;
  /** The store's revision at this key's last write (etcd's `mod_revision`). Starts at 1. */
  readonly revision: number;
  /** The store's revision at this key's creation (etcd's `create_revision`). */
  readonly createRevision: number;
}

/**
 * Precondition of a cluster store transaction: `key` must have this revision. Revision 0 means that
 * the key must not exist.
 */
export interface StoreCondition {
  readonly key: string;
  readonly revision: number;
}

/** Put or delete within a cluster store transaction. A transaction may write each key only once. */
export type StoreOp =
  | { readonly kind: 'put'; readonly key: string; readonly value: Json }
  | { readonly kind: 'delete'; readonly key: string };

/** Result of a transaction. All writes of a successful transaction have the same new `revision`. */
export type StoreResult =
  | { readonly ok: true; readonly revision: number }
  | { readonly ok: false; readonly conflict: string; readonly revision: number };

/**
 * Change of a cluster store key, as reported to a watcher. `previous` is absent if the key is new.
 */
export type StoreEvent =
  | { readonly kind: 'put'; readonly entry: StoreEntry; readonly previous?: StoreEntry }
  | {
      readonly kind: 'delete';
      readonly key: string;
      readonly revision: number;
      readonly previous: StoreEntry;
    };

/**
 * Durable, linearizable key-value store with compare-and-swap. The interface follows etcd's model,
 * so etcd can implement it. Every implementation passes `test/compliance/store.ts`.
 */
export interface Store {
  get(key: string): Promise<StoreEntry | undefined>;
  /**
   * Lists the entries whose key starts with `prefix`, sorted by key and read at a single revision.
   */
  list(prefix: string): Promise<{ readonly entries: StoreEntry[]; readonly revision: number }>;
  /**
   * Runs a transaction: applies all writes if every condition holds, and none otherwise. Resolves
   * after the writes are durable.
   *
   * @returns `ok: false` and the first conflicting key if a condition failed
   */
  transact(conditions: readonly StoreCondition[], ops: readonly StoreOp[]): Promise<StoreResult>;
  /**
   * Watches the keys under `prefix`. Calls `onEvents` once for each later transaction, in order,
   * after the transaction is durable.
   *
   * @param onGap - Called if changes were missed, for example after a long disconnection. The watch
   *   has then ended, and the caller must list the store again.
   * @returns a function that stops the watch
   */
  watch(
    prefix: string,
    onEvents: (events: readonly StoreEvent[]) => void,
    onGap?: () => void,
  ): () => void;
  close(): Promise<void>;
}
