import type { Store, StoreEntry, StoreEvent } from '../../core/store.ts';
import {
  type Index,
  IndexedRecords,
  MEMBERS,
  ONE_OFF_TASKS_BY_SERVICE,
  TASKS_BY_NODE,
  TASKS_BY_SERVICE,
} from './record-indexes.ts';
import { idOfKey, type Key, type TableName, type Tables, tableOfKey } from './record-keys.ts';
import type { TaskRecord } from './records.ts';

/** Read access to the cluster's objects, in the cache or in an uncommitted transaction. */
export interface StateView {
  get<T>(key: Key<T>): T | undefined;
  find<N extends TableName>(table: N, id: string): Tables[N] | undefined;
  /** Lists a table in no particular order. */
  all<N extends TableName>(table: N): Iterable<Tables[N]>;
  /** Lists the records under a key of an index, in the order of `all`. A subset needs no key. */
  select<N extends TableName>(index: Index<N>, key?: string): Iterable<Tables[N]>;
  /** Lists the tasks of a service, even a deleted one, in no particular order. Omits one-off tasks. */
  tasksOfService(serviceId: string): Iterable<TaskRecord>;
  /** Lists the tasks assigned to a node, in no particular order. */
  tasksOfNode(nodeId: string): Iterable<TaskRecord>;
}

/** Change of one record. `before` is undefined for a new record, and `after` for a deleted one. */
export type RecordChange = {
  readonly [N in TableName]: {
    readonly table: N;
    readonly id: string;
    readonly before: Tables[N] | undefined;
    readonly after: Tables[N] | undefined;
  };
}[TableName];

/** Lists the record before and after a change, as far as it exists. */
export function versionsOf<R>(change: { before: R | undefined; after: R | undefined }): R[] {
  return [change.before, change.after].filter((record) => record !== undefined);
}

/** Lists the tasks of a service together with its one-off tasks. */
export function allTasksOfService(view: StateView, serviceId: string): TaskRecord[] {
  return [...view.tasksOfService(serviceId), ...view.select(ONE_OFF_TASKS_BY_SERVICE, serviceId)];
}

/**
 * Cache of the whole cluster store, BOUNDED by its size. Writes reach it through a watch. Records
 * are immutable, so callers may compare them by identity.
 */
export class ClusterState implements StateView {
  readonly #store: Store;
  readonly #onLost: (error: unknown) => void;
  readonly #entries = new Map<string, StoreEntry>();
  readonly #tables: { readonly [N in TableName]: Map<string, Tables[N]> } = {
    nodes: new Map(),
    networks: new Map(),
    services: new Map(),
    tasks: new Map(),
    secrets: new Map(),
    configs: new Map(),
    labelled: new Map(),
    leases: new Map(),
    addresses: new Map(),
    'address-pools': new Map(),
    volumes: new Map(),
    disks: new Map(),
    'kept-certificates': new Map(),
    certificates: new Map(),
    'acme-accounts': new Map(),
  };
  readonly #changedAt = new Map<TableName, number>();
  /** Indexes that have been used. BOUNDED by the declarations in the code. */
  readonly #indexes = new Map<Index<TableName>, IndexedRecords<TableName>>();
  readonly #followers = new Set<(change: RecordChange) => void>();
  readonly #subscribers = new Set<(changes: readonly StoreEvent[]) => void>();
  /** Callers that wait for their write to appear. BOUNDED by the writes in flight. */
  #waiting: { readonly revision: number; readonly resolve: () => void }[] = [];
  #revision = 0;
  #endWatch: (() => void) | undefined;
  #isStopped = false;

  /** @param onLost - Called when the watch fails for good. The cache is then unusable. */
  constructor(store: Store, onLost: (error: unknown) => void = () => {}) {
    this.#store = store;
    this.#onLost = onLost;
  }

  /** Loads the store and starts watching it. Call once, before any other method. */
  async start(): Promise<void> {
    await this.#follow((entries, revision) => {
      for (const entry of entries) this.#put(entry);
      this.#revision = revision;
    });
  }

  async #follow(take: (entries: readonly StoreEntry[], revision: number) => void): Promise<void> {
    // Watch before listing, so that no transaction is missed in between.
    const early: (readonly StoreEvent[])[] = [];
    let listed = false;
    const onEvents = (events: readonly StoreEvent[]): void => {
      if (listed) this.#applyTransaction(events);
      else early.push(events);
    };
    this.#endWatch = this.#store.watch('', onEvents, () => void this.#catchUp());
    const { entries, revision } = await this.#store.list('');
    take(entries, revision);
    listed = true;
    for (const events of early) this.#applyTransaction(events);
  }

  /** Reloads the store after the watch has missed events, and applies one transaction. */
  async #catchUp(): Promise<void> {
    try {
      await this.#follow((entries, revision) => {
        this.#applyTransaction(this.#differences(entries, revision), revision);
      });
    } catch (error) {
      if (!this.#isStopped) this.#onLost(error);
    }
  }

  #differences(entries: readonly StoreEntry[], revision: number): StoreEvent[] {
    const present = new Set(entries.map(({ key }) => key));
    const gone = [...this.#entries.values()].filter(({ key }) => !present.has(key));
    return [
      ...gone.map(
        (previous) => ({ kind: 'delete', key: previous.key, revision, previous }) as const,
      ),
      ...entries.flatMap((entry): StoreEvent[] => {
        const previous = this.#entries.get(entry.key);
        if (previous?.revision === entry.revision) return [];
        return [{ kind: 'put', entry, ...(previous === undefined ? {} : { previous }) }];
      }),
    ];
  }

  /** Also unblocks the callers that wait for a revision, because none will arrive. */
  stop(): void {
    this.#isStopped = true;
    this.#endWatch?.();
    this.#revision = Number.POSITIVE_INFINITY;
    this.#release();
  }

  /** Revision of the last cluster store transaction that this in-memory cache has applied. */
  get revision(): number {
    return this.#revision;
  }

  /** Returns the revision of a table's last change. While it stays, so do the objects. */
  changedAt(table: TableName): number {
    return this.#changedAt.get(table) ?? 0;
  }

  /** Resolves when this in-memory cache of the cluster store has caught up to `revision`. */
  reached(revision: number): Promise<void> {
    if (this.#revision >= revision) return Promise.resolve();
    return new Promise((resolve) => this.#waiting.push({ revision, resolve }));
  }

  /** Calls `onChange` after the cache has applied each transaction, until `signal` aborts. */
  subscribe(onChange: (changes: readonly StoreEvent[]) => void, signal?: AbortSignal): void {
    if (signal?.aborted === true) return;
    this.#subscribers.add(onChange);
    signal?.addEventListener('abort', () => this.#subscribers.delete(onChange));
  }

  /** Calls `onChange` for each changed record of a transaction, before the subscribers run. */
  follow(onChange: (change: RecordChange) => void, signal: AbortSignal): void {
    if (signal.aborted) return;
    this.#followers.add(onChange);
    signal.addEventListener('abort', () => this.#followers.delete(onChange));
  }

  /** Returns the revision of a key's last write, or 0 if the key does not exist. */
  revisionOf(key: string): number {
    return this.#entries.get(key)?.revision ?? 0;
  }

  has(key: string): boolean {
    return this.#entries.has(key);
  }

  get<T>(key: Key<T>): T | undefined {
    return this.#entries.get(key)?.value as T | undefined;
  }

  find<N extends TableName>(table: N, id: string): Tables[N] | undefined {
    return this.#tables[table].get(id);
  }

  all<N extends TableName>(table: N): Iterable<Tables[N]> {
    return this.#tables[table].values();
  }

  select<N extends TableName>(index: Index<N>, key: string = MEMBERS): Iterable<Tables[N]> {
    return this.#indexed(index).under(key)?.values() ?? [];
  }

  /** Returns the number of records under a key of an index. */
  count<N extends TableName>(index: Index<N>, key: string): number {
    return this.#indexed(index).under(key)?.size ?? 0;
  }

  tasksOfService(serviceId: string): Iterable<TaskRecord> {
    return this.select(TASKS_BY_SERVICE, serviceId);
  }

  tasksOfNode(nodeId: string): Iterable<TaskRecord> {
    return this.select(TASKS_BY_NODE, nodeId);
  }

  #indexed<N extends TableName>(index: Index<N>): IndexedRecords<N> {
    let records = this.#indexes.get(index);
    if (records === undefined) {
      records = new IndexedRecords<TableName>(index, this.all(index.table));
      this.#indexes.set(index, records);
    }
    // The cast is safe: an index holds only records of its own table.
    return records as IndexedRecords<N>;
  }

  #applyTransaction(stored: readonly StoreEvent[], revision = revisionOf(stored)): void {
    if (revision <= this.#revision) return; // The cache has already applied this store revision.
    const events = stored.map((event) => this.#withCachedPrevious(event));
    for (const event of events) {
      if (event.kind === 'put') this.#put(event.entry);
      else this.#remove(event.key, event.revision);
    }
    this.#revision = revision;
    for (const change of events.flatMap(recordChangeOf)) {
      for (const onChange of this.#followers) onChange(change);
    }
    for (const onChange of this.#subscribers) onChange(events);
    this.#release();
  }

  /** The store would have to decrypt and parse the previous value again. */
  #withCachedPrevious(event: StoreEvent): StoreEvent {
    const previous = this.#entries.get(event.kind === 'put' ? event.entry.key : event.key);
    return previous === undefined ? event : { ...event, previous };
  }

  #release(): void {
    const reached = this.#waiting.filter((waiter) => waiter.revision <= this.#revision);
    if (reached.length === 0) return;
    this.#waiting = this.#waiting.filter((waiter) => waiter.revision > this.#revision);
    for (const waiter of reached) waiter.resolve();
  }

  #put(entry: StoreEntry): void {
    this.#remove(entry.key, entry.revision);
    this.#entries.set(entry.key, entry);
    const table = tableOfKey(entry.key);
    if (table === undefined) return;
    // The cast is safe: the keys of a table only ever hold objects of its type.
    const record = entry.value as unknown as Tables[TableName];
    this.#markChanged(table, entry.revision);
    (this.#tables[table] as Map<string, Tables[TableName]>).set(record.id, record);
    for (const [index, records] of this.#indexes) if (index.table === table) records.add(record);
  }

  #remove(key: string, revision: number): void {
    const entry = this.#entries.get(key);
    if (entry === undefined) return;
    this.#entries.delete(key);
    const table = tableOfKey(key);
    if (table === undefined) return;
    const record = entry.value as unknown as Tables[TableName];
    this.#markChanged(table, revision);
    this.#tables[table].delete(record.id);
    for (const [index, records] of this.#indexes) if (index.table === table) records.remove(record);
  }

  /** Takes the maximum, because keys are first loaded by name, not by revision. */
  #markChanged(table: TableName, revision: number): void {
    this.#changedAt.set(table, Math.max(revision, this.changedAt(table)));
  }
}

/** Returns the revision of a cluster store transaction, which all of its watch events share. */
function revisionOf([first]: readonly StoreEvent[]): number {
  if (first === undefined) return 0;
  return first.kind === 'put' ? first.entry.revision : first.revision;
}

/** Returns nothing if the key is in no table. */
function recordChangeOf(event: StoreEvent): RecordChange | [] {
  const [key, after] = event.kind === 'put' ? [event.entry.key, event.entry.value] : [event.key];
  const table = tableOfKey(key);
  if (table === undefined) return [];
  const id = idOfKey(key);
  // The cast is safe: the keys of a table only ever hold objects of its type.
  return { table, id, before: event.previous?.value, after } as unknown as RecordChange;
}
