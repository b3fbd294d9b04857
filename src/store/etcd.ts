import { randomUUID } from 'node:crypto';
import type { Log } from '../core/capabilities.ts';
import type {
  Store,
  StoreCondition,
  StoreEntry,
  StoreEvent,
  StoreOp,
  StoreResult,
} from '../core/store.ts';
import { StoreError } from '../core/store-error.ts';
import type { EtcdClient } from './etcd/etcd-client.ts';
import type { KeyValue } from './etcd/etcd-protocol.ts';
import type { Term } from './etcd/leadership.ts';
import { ETCD_TXN_OPS, EtcdAccess, type Listing, refusalOf } from './etcd-access.ts';
import { EtcdFollower } from './etcd-follower.ts';
import { EtcdLayout, type HeadValue } from './etcd-layout.ts';
import { EtcdWriter } from './etcd-writer.ts';
import { decodeEntry } from './transaction.ts';

export interface EtcdStoreOptions {
  /** Client of the etcd cluster. Closing the store does not close the client. */
  readonly client: EtcdClient;
  /**
   * Prefix of the cluster store's etcd keys. The store owns the keys that start with this prefix
   * followed by `head` or `keys/`.
   */
  readonly prefix: string;
  readonly log: Log;
  /** Initial revision of a new store: 0, or the last revision of the store that it replaces. */
  readonly baseRevision?: number;
}

/**
 * Cluster store in etcd, for clusters with several managers. Normally one manager writes at a time.
 * A transaction that races with another transaction is resent.
 *
 * Store revisions are etcd revisions minus a fixed offset. They grow by one per transaction, or by
 * more if other clients write to the same etcd. A call that fails with STORE_NO_QUORUM may still
 * have been applied; the error message states this.
 */
export class EtcdStore implements Store {
  readonly #access: EtcdAccess;
  readonly #offset: number;
  readonly #follower: EtcdFollower;
  readonly #writer: EtcdWriter;
  #isClosed = false;

  /**
   * Creates the store if it does not exist. Throws STORE_NO_QUORUM if no member answers in time,
   * and STORE_UNAVAILABLE with advice if etcd is unsuitable.
   */
  static async open(options: EtcdStoreOptions): Promise<EtcdStore> {
    const { client, prefix, log, baseRevision = 0 } = options;
    const access = new EtcdAccess(client, new EtcdLayout(prefix));
    await checkTransactionSize(access);
    if ((await access.readHead()) === undefined) await makeHead(access, baseRevision);
    return new EtcdStore(access, await access.list(''), log);
  }

  private constructor(access: EtcdAccess, listing: Listing, log: Log) {
    const { createRevision, value } = listing.head;
    this.#access = access;
    this.#offset = createRevision - value.base;
    const shared = { access, offset: this.#offset };
    this.#follower = new EtcdFollower({ ...shared, log }, listing);
    this.#writer = new EtcdWriter({ ...shared, follower: this.#follower, base: value.base });
  }

  /**
   * Leadership term of this manager, which serves as the fencing token for writes to the cluster
   * store. After the term has ended, transactions write nothing and fail with STORE_FENCED until a
   * new term is set.
   */
  get fence(): Term | undefined {
    return this.#writer.fence;
  }

  set fence(fence: Term | undefined) {
    this.#writer.fence = fence;
  }

  /**
   * Returns the revision of the last store transaction by any manager. A watcher that has reached
   * this revision has seen all earlier writes.
   */
  async head(): Promise<number> {
    this.#checkOpen();
    const reading = await this.#access.readHead();
    return (reading?.head.modRevision ?? this.#offset) - this.#offset;
  }

  /** Resolves when this store's watchers have received the transaction of `revision`. */
  async reached(revision: number): Promise<void> {
    this.#checkOpen();
    await this.#follower.reached(revision + this.#offset);
  }

  async get(key: string): Promise<StoreEntry | undefined> {
    this.#checkOpen();
    const { kvs } = await this.#access.call('KV/Range', { key: this.#access.layout.key(key) });
    return kvs[0] && this.#decode(kvs[0]);
  }

  async list(prefix: string): Promise<{ entries: StoreEntry[]; revision: number }> {
    this.#checkOpen();
    const { head, kvs } = await this.#access.list(prefix);
    const entries = kvs.map((kv) => this.#decode(kv));
    return { entries, revision: head.modRevision - this.#offset };
  }

  async transact(
    conditions: readonly StoreCondition[],
    ops: readonly StoreOp[],
  ): Promise<StoreResult> {
    this.#checkOpen();
    return await this.#writer.transact(conditions, ops);
  }

  watch(
    prefix: string,
    onEvents: (events: readonly StoreEvent[]) => void,
    onGap?: () => void,
  ): () => void {
    this.#checkOpen();
    return this.#follower.watch(prefix, onEvents, onGap);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#follower.close();
  }

  #decode(kv: KeyValue): StoreEntry {
    return decodeEntry(this.#access.layout.entry(kv, this.#offset));
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new StoreError({ code: 'STORE_CLOSED' });
  }
}

/**
 * Checks that etcd accepts {@link ETCD_TXN_OPS} operations per transaction. The test transaction
 * uses empty keys, which etcd rejects only after it has counted the operations.
 */
async function checkTransactionSize(access: EtcdAccess): Promise<void> {
  const nothing = { target: 'MOD', key: Buffer.alloc(0), modRevision: 0 } as const;
  const compare = Array.from({ length: ETCD_TXN_OPS }, () => nothing);
  try {
    await access.call('KV/Txn', { compare, success: [], failure: [] });
  } catch (error) {
    if (refusalOf(error) !== 'NO_KEY') throw error;
  }
}

/** Creates the head key, unless another manager has already done so. */
async function makeHead(access: EtcdAccess, base: number): Promise<void> {
  const { head } = access.layout;
  const value: HeadValue = { base, id: randomUUID(), after: 0 };
  await access.call('KV/Txn', {
    compare: [{ target: 'MOD', key: head, modRevision: 0 }],
    success: [{ requestPut: { key: head, value: Buffer.from(JSON.stringify(value)) } }],
    failure: [],
  });
}
