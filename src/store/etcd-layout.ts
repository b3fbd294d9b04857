import type { KeyValue } from './etcd/etcd-protocol.ts';
import { prefixEnd } from './keys.ts';
import type { StoredEntry } from './transaction.ts';

/**
 * Name of the etcd key that records the cluster store's last transaction (the head key). The key
 * sorts just before the store's entries ({@link ENTRIES}), so one watch range covers both.
 */
const HEAD = 'head';
const ENTRIES = 'keys/';

/** Record of the last transaction. Every transaction writes it to one etcd key, the head key. */
export interface HeadValue {
  /** Initial revision of the cluster store, before its first transaction in etcd. */
  readonly base: number;
  /** Unique ID of the cluster store's last transaction. */
  readonly id: string;
  /** Revision in etcd of the cluster store's second-to-last transaction, or 0 if there is none. */
  readonly after: number;
}

/** Value and revisions of the head key. */
export interface Head {
  readonly value: HeadValue;
  /** Revision in etcd of the cluster store's last transaction. */
  readonly modRevision: number;
  /** Revision in etcd at which the cluster store was created. */
  readonly createRevision: number;
}

/** Range of etcd keys. `rangeEnd` is exclusive. */
export interface KeyRange {
  readonly key: Buffer;
  readonly rangeEnd: Buffer;
}

/**
 * Layout of the cluster store in etcd. `PREFIXhead` records the last transaction, and
 * `PREFIXkeys/KEY` holds each entry. Other keys under the prefix are free for other uses.
 */
export class EtcdLayout {
  readonly head: Buffer;
  /** Range of etcd keys that covers all store entries and the record of the last transaction. */
  readonly all: KeyRange;
  readonly #entries: string;
  readonly #entriesBytes: number;

  constructor(prefix: string) {
    this.head = Buffer.from(prefix + HEAD);
    this.#entries = prefix + ENTRIES;
    this.#entriesBytes = Buffer.byteLength(this.#entries);
    this.all = { key: this.head, rangeEnd: this.range('').rangeEnd };
  }

  /** Returns the etcd key under which an entry of the cluster store is saved. */
  key(key: string): Buffer {
    return Buffer.from(this.#entries + key);
  }

  /** Returns the etcd key range of the store entries whose keys start with `prefix`. */
  range(prefix: string): KeyRange {
    // The range always has an end, because the prefix contains a slash, which can be incremented.
    const end = prefixEnd(this.#entries + prefix) as string;
    return { key: this.key(prefix), rangeEnd: Buffer.from(end) };
  }

  isHead(key: Buffer): boolean {
    return key.equals(this.head);
  }

  /** @param offset - Difference between etcd's revisions and the store's revisions. */
  entry(kv: KeyValue, offset: number): StoredEntry {
    return {
      key: kv.key.toString('utf8', this.#entriesBytes),
      text: kv.value.toString(),
      revision: Number(kv.modRevision) - offset,
      createRevision: Number(kv.createRevision) - offset,
    };
  }
}

/** Parses the etcd key that records the cluster store's last transaction (the head key). */
export function toHead(kv: KeyValue): Head {
  return {
    value: JSON.parse(kv.value.toString()) as HeadValue,
    modRevision: Number(kv.modRevision),
    createRevision: Number(kv.createRevision),
  };
}
