import type { TableName, Tables } from './record-keys.ts';

/**
 * Declaration of a secondary index, for `StateView.select`. It must be a constant: the state builds
 * an index at its first use, and keeps it up to date from then on.
 */
export interface Index<N extends TableName> {
  readonly table: N;
  /** Lists the keys under which a record stands. The result must depend on the record alone. */
  keysOf(record: Tables[N]): readonly string[];
}

/** Key of all records of a {@link subsetOf}. */
export const MEMBERS = '';

export function indexOf<N extends TableName>(table: N, keysOf: Index<N>['keysOf']): Index<N> {
  return { table, keysOf };
}

/** Declares an index of the records that have a property. It is read without a key. */
export function subsetOf<N extends TableName>(
  table: N,
  isMember: (record: Tables[N]) => boolean,
): Index<N> {
  return indexOf(table, (record) => (isMember(record) ? [MEMBERS] : []));
}

/** Index of the tasks of each service, without one-off tasks. */
export const TASKS_BY_SERVICE: Index<'tasks'> = indexOf('tasks', ({ serviceId, isOneOff }) =>
  isOneOff ? [] : [serviceId],
);
export const ONE_OFF_TASKS_BY_SERVICE: Index<'tasks'> = indexOf(
  'tasks',
  ({ serviceId, isOneOff }) => (isOneOff ? [serviceId] : []),
);
export const TASKS_BY_NODE: Index<'tasks'> = indexOf('tasks', ({ nodeId }) =>
  nodeId === undefined ? [] : [nodeId],
);
export const TASKS_BY_STATE: Index<'tasks'> = indexOf('tasks', ({ status }) => [status.state]);
export const SERVICES_BY_NAME: Index<'services'> = indexOf('services', ({ spec }) => [
  spec.Name ?? '',
]);

/** Contents of one index. BOUNDED by the records of its table. */
export class IndexedRecords<N extends TableName> {
  readonly #index: Index<N>;
  readonly #byKey = new Map<string, Map<string, Tables[N]>>();

  constructor(index: Index<N>, records: Iterable<Tables[N]>) {
    this.#index = index;
    for (const record of records) this.add(record);
  }

  /** Returns the records under a key by their IDs, or undefined if there are none. */
  under(key: string): ReadonlyMap<string, Tables[N]> | undefined {
    return this.#byKey.get(key);
  }

  add(record: Tables[N]): void {
    for (const key of this.#index.keysOf(record)) {
      const records = this.#byKey.get(key);
      if (records === undefined) this.#byKey.set(key, new Map([[record.id, record]]));
      else records.set(record.id, record);
    }
  }

  remove(record: Tables[N]): void {
    for (const key of this.#index.keysOf(record)) {
      const records = this.#byKey.get(key);
      records?.delete(record.id);
      if (records?.size === 0) this.#byKey.delete(key);
    }
  }
}
