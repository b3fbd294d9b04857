import type { KeyValue } from '../etcd/etcd-protocol.ts';
import { prefixEnd } from './keys.ts';
import type { StoredEntry } from './transaction.ts';

/**
 * Name of the head key, which records the store's last transaction. The key sorts just before
 * {@link ENTRIES}, so one watch range covers both.
 */
const HEAD = 'head';
const ENTRIES = 'keys/';

/** Record of the store's last transaction. Every transaction writes this record to the head key. */
export interface HeadValue {
  /** Store revision before the first transaction. */
  readonly base: number;
  /** Unique ID of the last transaction. */
  readonly id: string;
  /** Revision in etcd of the previous transaction, or 0 if there is none. */
  readonly after: number;
}

/** Value and revisions of the head key, which records the store's last transaction. */
export interface Head {
  readonly value: HeadValue;
  /** Revision in etcd of the last transaction. */
  readonly modRevision: number;
  /** Revision in etcd at which the store was created. */
  readonly createRevision: number;
}

/** A range of keys: `rangeEnd` is exclusive. */
export interface KeyRange {
  readonly key: Buffer;
  readonly rangeEnd: Buffer;
}

/**
 * Layout of a store in etcd: `PREFIXhead` and `PREFIXkeys/KEY`. Other keys under the prefix are
 * free for other uses.
 */
export class EtcdLayout {
  readonly head: Buffer;
  /** Range that covers the head key and all entries. */
  readonly all: KeyRange;
  readonly #entries: string;
  readonly #entriesBytes: number;

  constructor(prefix: string) {
    this.head = Buffer.from(prefix + HEAD);
    this.#entries = prefix + ENTRIES;
    this.#entriesBytes = Buffer.byteLength(this.#entries);
    this.all = { key: this.head, rangeEnd: this.range('').rangeEnd };
  }

  /** Returns the etcd key of an entry. */
  key(key: string): Buffer {
    return Buffer.from(this.#entries + key);
  }

  /** Returns the etcd range of the entries whose keys start with `prefix`. */
  range(prefix: string): KeyRange {
    // The range end always exists, because the slash in ENTRIES can be incremented.
    const end = prefixEnd(this.#entries + prefix) as string;
    return { key: this.key(prefix), rangeEnd: Buffer.from(end) };
  }

  isHead(key: Buffer): boolean {
    return key.equals(this.head);
  }

  /**
   * Converts an etcd key-value pair to a store entry.
   *
   * @param offset - Difference between etcd's revisions and the store's revisions.
   */
  entry(kv: KeyValue, offset: number): StoredEntry {
    return {
      key: kv.key.toString('utf8', this.#entriesBytes),
      text: kv.value.toString(),
      revision: Number(kv.modRevision) - offset,
      createRevision: Number(kv.createRevision) - offset,
    };
  }
}

/** Parses the head key, which records the store's last transaction. */
export function toHead(kv: KeyValue): Head {
  return {
    value: JSON.parse(kv.value.toString()) as HeadValue,
    modRevision: Number(kv.modRevision),
    createRevision: Number(kv.createRevision),
  };
}
