import type { Store, StoreEntry, StoreEvent } from '../../core/store.ts';
import { type Key, type TableName, type Tables, tableOfKey } from './record-keys.ts';
import type { TaskRecord } from './records.ts';

/** Read access to the cluster's objects, in the cache or in an uncommitted transaction. */
export interface StateView {
  get<T>(key: Key<T>): T | undefined;
  find<N extends TableName>(table: N, id: string): Tables[N] | undefined;
  /** Lists a table in no particular order. */
  all<N extends TableName>(table: N): Iterable<Tables[N]>;
  /** Lists the tasks of a service, even a deleted one, in no particular order. Omits one-off tasks. */
  tasksOfService(serviceId: string): Iterable<TaskRecord>;
  /** Lists the tasks assigned to a node, in no particular order. */
  tasksOfNode(nodeId: string): Iterable<TaskRecord>;
}

/** Index of tasks by service ID or node ID. The index is BOUNDED by the number of stored tasks. */
type TaskIndex = Map<string, Map<string, TaskRecord>>;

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
    certificates: new Map(),
    'acme-accounts': new Map(),
  };
  readonly #changedAt = new Map<TableName, number>();
  readonly #tasksByService: TaskIndex = new Map();
  readonly #tasksByNode: TaskIndex = new Map();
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

  tasksOfService(serviceId: string): Iterable<TaskRecord> {
    return this.#tasksByService.get(serviceId)?.values() ?? [];
  }

  tasksOfNode(nodeId: string): Iterable<TaskRecord> {
    return this.#tasksByNode.get(nodeId)?.values() ?? [];
  }

  #applyTransaction(events: readonly StoreEvent[], revision = revisionOf(events)): void {
    if (revision <= this.#revision) return; // The cache has already applied this store revision.
    for (const event of events) {
      if (event.kind === 'put') this.#put(event.entry);
      else this.#remove(event.key, event.revision);
    }
    this.#revision = revision;
    for (const onChange of this.#subscribers) onChange(events);
    this.#release();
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
    if (table === 'tasks') this.#index(record as TaskRecord);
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
    if (table === 'tasks') this.#unindex(record as TaskRecord);
  }

  /** Takes the maximum, because keys are first loaded by name, not by revision. */
  #markChanged(table: TableName, revision: number): void {
    this.#changedAt.set(table, Math.max(revision, this.changedAt(table)));
  }

  #index(task: TaskRecord): void {
    if (!task.isOneOff) addTo(this.#tasksByService, task.serviceId, task);
    if (task.nodeId !== undefined) addTo(this.#tasksByNode, task.nodeId, task);
  }

  #unindex(task: TaskRecord): void {
    removeFrom(this.#tasksByService, task.serviceId, task);
    if (task.nodeId !== undefined) removeFrom(this.#tasksByNode, task.nodeId, task);
  }
}

/** Returns the revision of a cluster store transaction, which all of its watch events share. */
function revisionOf([first]: readonly StoreEvent[]): number {
  if (first === undefined) return 0;
  return first.kind === 'put' ? first.entry.revision : first.revision;
}

function addTo(index: TaskIndex, key: string, task: TaskRecord): void {
  const tasks = index.get(key);
  if (tasks === undefined) index.set(key, new Map([[task.id, task]]));
  else tasks.set(task.id, task);
}

function removeFrom(index: TaskIndex, key: string, task: TaskRecord): void {
  const tasks = index.get(key);
  tasks?.delete(task.id);
  if (tasks?.size === 0) index.delete(key);
}
