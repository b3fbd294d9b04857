import type { ObjectHeader } from '../../core/docker-api.ts';
import type { ClusterState } from '../state/cluster-state.ts';

/** A record's object as JSON, and the change of the networks that it is of. */
interface ObjectText {
  readonly networksAt: number;
  readonly json: string;
}

/**
 * The objects of a table as JSON, each made once and kept as long as its record: people look at lists
 * again and again, of which little has changed. Every write of a record makes a new one, so that the
 * same record has the same version, too. For objects that tell of nothing but their record and its
 * networks.
 */
export class JsonCache<R extends object> {
  readonly #state: ClusterState;
  readonly #objectOf: (state: ClusterState, record: R) => ObjectHeader;
  readonly #texts = new WeakMap<R, ObjectText>();

  /** @param objectOf - Makes the object of a record of the state. */
  constructor(state: ClusterState, objectOf: (state: ClusterState, record: R) => ObjectHeader) {
    this.#state = state;
    this.#objectOf = objectOf;
  }

  /** The JSON of a list of objects. */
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
