import { isSameJson } from '../../core/json-values.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import type { TableName, Tables } from '../state/record-keys.ts';

/** Assignments of all records of a table. Converts only the records that have changed. */
export class AssignmentTable<N extends TableName, Assignment> {
  readonly #state: ClusterState;
  readonly #table: N;
  readonly #convert: (record: Tables[N]) => Assignment | undefined;
  /** IDs of the records that have changed since the last call of `current`. */
  readonly #changed = new Set<string>();
  #assignments: ReadonlyMap<string, Assignment> = new Map();

  /** @param convert - Returns undefined for a record that nodes do not get. */
  constructor(
    state: ClusterState,
    signal: AbortSignal,
    table: N,
    convert: (record: Tables[N]) => Assignment | undefined,
  ) {
    this.#state = state;
    this.#table = table;
    this.#convert = convert;
    state.follow((change) => {
      if (change.table === table) this.#changed.add(change.id);
    }, signal);
    this.expire();
  }

  /** Has all records converted again. */
  expire(): void {
    for (const { id } of this.#state.all(this.#table)) this.#changed.add(id);
  }

  /** Returns an immutable map by ID, which is the last one unless an assignment differs. */
  current(): ReadonlyMap<string, Assignment> {
    let next: Map<string, Assignment> | undefined;
    for (const id of this.#changed) {
      const record = this.#state.find(this.#table, id);
      const assignment = record && this.#convert(record);
      if (isSameJson(assignment, this.#assignments.get(id))) continue;
      next ??= new Map(this.#assignments);
      if (assignment === undefined) next.delete(id);
      else next.set(id, assignment);
    }
    this.#changed.clear();
    this.#assignments = next ?? this.#assignments;
    return this.#assignments;
  }
}
