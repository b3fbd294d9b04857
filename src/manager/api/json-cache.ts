import type { ObjectHeader } from '../../protocol/docker/docker-api.ts';
import type { ClusterState } from '../state/cluster-state.ts';

/** JSON of one service or task. Valid while no network has changed since `networksAt`. */
interface ObjectText {
  readonly networksAt: number;
  readonly variant: string | undefined;
  readonly json: string;
}

/**
 * Cache of the Docker API JSON of services and tasks, because clients poll lists that rarely
 * change. A cache entry expires when its service or task changes, or when any network changes. The
 * JSON must depend on nothing else, except on the value of `variantOf`.
 */
export class JsonCache<R extends object> {
  readonly #state: ClusterState;
  readonly #objectOf: (state: ClusterState, record: R) => ObjectHeader;
  readonly #variantOf: (state: ClusterState, record: R) => string | undefined;
  readonly #texts = new WeakMap<R, ObjectText>();

  /** @param variantOf - Returns the part of the object that comes from other records. */
  constructor(
    state: ClusterState,
    objectOf: (state: ClusterState, record: R) => ObjectHeader,
    variantOf: (state: ClusterState, record: R) => string | undefined = () => undefined,
  ) {
    this.#variantOf = variantOf;
    this.#state = state;
    this.#objectOf = objectOf;
  }

  list(records: readonly R[]): string {
    const networksAt = this.#state.changedAt('networks');
    return `[${records.map((record) => this.#text(record, networksAt)).join()}]`;
  }

  #text(record: R, networksAt: number): string {
    const known = this.#texts.get(record);
    const variant = this.#variantOf(this.#state, record);
    if (known?.networksAt === networksAt && known.variant === variant) return known.json;
    const json = JSON.stringify(this.#objectOf(this.#state, record));
    this.#texts.set(record, { networksAt, variant, json });
    return json;
  }
}
