import { StoreError } from '../core/store-error.ts';
import type { CallOptions, EtcdClient } from './etcd/etcd-client.ts';
import { EtcdError, type EtcdRefusal } from './etcd/etcd-error.ts';
import type { KeyValue, RangeResponse, UnaryMethods } from './etcd/etcd-protocol.ts';
import { type EtcdLayout, type Head, toHead } from './etcd-layout.ts';

/** Minimum of etcd's `--max-txn-ops` that the store requires. etcd's default is 128. */
export const ETCD_TXN_OPS = 10_240;

/** Number of keys per page of an etcd range request. */
const PAGE_ENTRIES = 1_000;

/** Record of the last transaction. `atRevision` is etcd's revision at the time of the read. */
export interface HeadReading {
  readonly head: Head;
  readonly atRevision: number;
}

/** Entries, sorted by key, and the record of the last transaction, at one etcd revision. */
export interface Listing extends HeadReading {
  readonly kvs: readonly KeyValue[];
}

/** The etcd client of one cluster store. It converts etcd's errors to `StoreError`. */
export class EtcdAccess {
  readonly client: EtcdClient;
  readonly layout: EtcdLayout;

  constructor(client: EtcdClient, layout: EtcdLayout) {
    this.client = client;
    this.layout = layout;
  }

  /** Throws as {@link EtcdClient.call} does, but STORE_UNAVAILABLE if etcd refuses. */
  async call<M extends keyof UnaryMethods>(
    method: M,
    request: UnaryMethods[M]['request'],
    options: CallOptions = {},
  ): Promise<UnaryMethods[M]['response']> {
    try {
      return await this.client.call(method, request, options);
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error;
      const path = this.client.endpoints.join(', ');
      throw new StoreError(
        { code: 'STORE_UNAVAILABLE', path, reason: reasonOf(error) },
        { cause: error },
      );
    }
  }

  /**
   * Reads the head key linearizably, by default at the latest revision. Returns undefined if the
   * store has not been created yet.
   */
  async readHead(revision = 0): Promise<HeadReading | undefined> {
    const { kvs, header } = await this.call('KV/Range', { key: this.layout.head, revision });
    return kvs[0] && { head: toHead(kvs[0]), atRevision: Number(header.revision) };
  }

  /** Reads the entries under `prefix` linearizably. All pages have the same revision. */
  async list(prefix: string): Promise<Listing> {
    const { key, rangeEnd } = this.layout.range(prefix);
    for (;;) {
      const { header, responses } = await this.call('KV/Txn', {
        compare: [],
        success: [
          { requestRange: { key: this.layout.head } },
          { requestRange: { key, rangeEnd, limit: PAGE_ENTRIES } },
        ],
        failure: [],
      });
      const [head, first] = responses.map(({ responseRange }) => responseRange);
      const atRevision = Number(header.revision);
      const kvs = first && (await this.#readOn(first, rangeEnd, atRevision));
      if (head?.kvs[0] === undefined)
        throw new Error('The head key of the store is missing in etcd');
      if (kvs !== undefined) return { head: toHead(head.kvs[0]), atRevision, kvs };
    }
  }

  /** Returns the entries of all pages, or undefined if etcd has compacted `revision` meanwhile. */
  async #readOn(
    first: RangeResponse,
    rangeEnd: Buffer,
    revision: number,
  ): Promise<KeyValue[] | undefined> {
    const kvs = [...first.kvs];
    let { more } = first;
    for (let last = kvs.at(-1); more && last !== undefined; last = kvs.at(-1)) {
      const key = Buffer.concat([last.key, Buffer.of(0)]);
      try {
        const range = { key, rangeEnd, limit: PAGE_ENTRIES, revision };
        const page = await this.call('KV/Range', range);
        for (const kv of page.kvs) kvs.push(kv);
        more = page.more;
      } catch (error) {
        if (refusalOf(error) === 'COMPACTED') return undefined;
        throw error;
      }
    }
    return kvs;
  }
}

/** Returns the reason why etcd refused a request, if such a refusal caused this `StoreError`. */
export function refusalOf(error: unknown): EtcdRefusal | undefined {
  const cause = error instanceof StoreError ? error.cause : undefined;
  return cause instanceof EtcdError ? cause.detail.code : undefined;
}

function reasonOf(error: EtcdError): string {
  switch (error.detail.code) {
    case 'TOO_MANY_OPS':
      return (
        'etcd refuses transactions of as many operations as weft needs, ' +
        `start it with --max-txn-ops=${ETCD_TXN_OPS}`
      );
    case 'TOO_LARGE':
      return (
        'etcd refuses a transaction of so many bytes, and nothing was written, ' +
        'start it with a larger --max-request-bytes'
      );
    case 'NO_SPACE':
      return (
        'its database is full, compact and defragment it, ' +
        'or start it with a larger --quota-backend-bytes'
      );
    default:
      return error.message;
  }
}
