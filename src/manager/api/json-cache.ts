import type { ObjectHeader } from '../../protocol/docker/docker-api.ts';
import type { ObjectSource } from './listings.ts';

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
  readonly #objectOf: (state: ObjectSource, record: R) => ObjectHeader;
  readonly #variantOf: (state: ObjectSource, record: R) => string | undefined;
  readonly #texts = new WeakMap<R, ObjectText>();

  /** @param variantOf - Returns the part of the object that comes from other records. */
  constructor(
    objectOf: (state: ObjectSource, record: R) => ObjectHeader,
    variantOf: (state: ObjectSource, record: R) => string | undefined = () => undefined,
  ) {
    this.#variantOf = variantOf;
    this.#objectOf = objectOf;
  }

  readonly textOf = (state: ObjectSource, record: R): string => {
    const known = this.#texts.get(record);
    const networksAt = state.changedAt('networks');
    const variant = this.#variantOf(state, record);
    if (known?.networksAt === networksAt && known.variant === variant) return known.json;
    const json = JSON.stringify(this.#objectOf(state, record));
    this.#texts.set(record, { networksAt, variant, json });
    return json;
  };
}
