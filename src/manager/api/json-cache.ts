import type { ObjectHeader } from '../../core/docker-api.ts';
import type { ClusterState } from '../state/cluster-state.ts';

/**
 * Cached JSON of one record. The JSON is valid while the networks table is still at revision
 * `networksAt`.
 */
interface ObjectText {
  readonly networksAt: number;
  readonly json: string;
}

/**
 * Cache of serialized API objects, because clients poll lists that rarely change. The key is the
 * record's identity: every write creates a new record, which invalidates the entry. Suits only
 * objects that depend on nothing but their record and the networks.
 */
export class JsonCache<R extends object> {
  readonly #state: ClusterState;
  readonly #objectOf: (state: ClusterState, record: R) => ObjectHeader;
  readonly #texts = new WeakMap<R, ObjectText>();

  /** @param objectOf - Builds the API object of a record. */
  constructor(state: ClusterState, objectOf: (state: ClusterState, record: R) => ObjectHeader) {
    this.#state = state;
    this.#objectOf = objectOf;
  }

  /** Returns the API objects of `records` as a JSON array. */
  list(records: readonly R[]): string {
    const networksAt = this.#state.changedAt('networks');
    return `[${records.map((record) => this.#text(record, networksAt)).join()}]`;
  }

  #text(record: R, networksAt: number): string {
    const known = this.#texts.get(record);
    if (known?.networksAt === networksAt) return known.json;
    const json = JSON.stringify(this.#objectOf(this.#state, record));
    this.#texts.set(record, { networksAt, json });
    return json;
  }
}
