import { NameIndex } from '../name-index.ts';
import type { EndpointRecord } from './endpoint-record.ts';
import { HashTree } from './hash-tree.ts';

/** Gossip membership state of the node to which an endpoint record belongs. */
export type OwnerState = 'live' | 'failed' | 'left';

/** Reason why endpoints are hidden. 'unknown' ones arrived before their node's alive message. */
type AbsenceState = Exclude<OwnerState, 'live'> | 'unknown';

interface Absence {
  readonly state: AbsenceState;
  readonly sinceMs: number;
}

/**
 * Storage for each node's endpoint record and membership state. A hash tree covers the records of
 * live nodes, which are the only records visible to the agent.
 *
 * Remove a record with {@link RecordStore.take} before modifying it. The storage is BOUNDED by
 * limits that the caller enforces.
 */
export class RecordStore {
  /** Array index of each node that is live or has a stored endpoint record. */
  #index = new NameIndex();
  #records: (EndpointRecord | undefined)[] = [];
  /** Leaf of each record, at its node's index. A separate array makes range scans fast. */
  #leaves: number[] = [];
  /** State of each node that is not live, by its index. */
  readonly #absent = new Map<number, Absence>();
  /** Array indexes of the endpoint records that contain tombstones. */
  readonly #withDeletions = new Set<number>();
  readonly #tree = new HashTree();
  #bytes = 0;
  #recordCount = 0;

  get recordCount(): number {
    return this.#recordCount;
  }

  /** Number of tracked nodes: live members, plus other nodes whose endpoints are still stored. */
  get nameCount(): number {
    return this.#index.size;
  }

  /** Number of endpoint records from nodes that are not yet known gossip members. */
  get unknownCount(): number {
    let unknown = 0;
    for (const { state } of this.#absent.values()) if (state === 'unknown') unknown++;
    return unknown;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get tree(): Pick<HashTree, 'root' | 'branches' | 'leaves'> {
    return this.#tree;
  }

  get(node: string): EndpointRecord | undefined {
    const slot = this.#index.get(node);
    return slot === undefined ? undefined : this.#records[slot];
  }

  /** Yields all endpoint records, including those of nodes that are not live. */
  *all(): Generator<EndpointRecord, void, undefined> {
    for (const record of this.#records) if (record !== undefined) yield record;
  }

  /** Returns the records in the leaves [`first`, `last`), even those of non-live nodes. */
  inLeaves(first: number, last: number): EndpointRecord[] {
    const found: EndpointRecord[] = [];
    for (let slot = 0; slot < this.#leaves.length; slot++) {
      const leaf = this.#leaves[slot] ?? -1;
      const record = leaf >= first && leaf < last ? this.#records[slot] : undefined;
      if (record !== undefined) found.push(record);
    }
    return found;
  }

  /** Yields the endpoint records of the live gossip members. */
  *visible(): Generator<EndpointRecord, void, undefined> {
    for (const [slot, record] of this.#records.entries()) {
      if (record !== undefined && !this.#absent.has(slot)) yield record;
    }
  }

  /** Returns a new array of the endpoint records that contain tombstones. */
  withDeletions(): EndpointRecord[] {
    const records = Array.from(this.#withDeletions, (slot) => this.#records[slot]);
    return records.filter((record) => record !== undefined);
  }

  isLive(node: string): boolean {
    const slot = this.#index.get(node);
    return slot !== undefined && !this.#absent.has(slot);
  }

  /** Sets a node's state. Returns its record if the node became live or stopped being live. */
  setOwner(node: string, state: OwnerState, nowMs: number): EndpointRecord | undefined {
    const slot = this.#index.add(node);
    const record = this.#records[slot];
    const absence = this.#absent.get(slot);
    if (record === undefined && state !== 'live') {
      // Forget a departed node without a record. A later record counts as an unknown node's.
      this.#absent.delete(slot);
      this.#index.delete(node);
      return undefined;
    }
    if (state === 'live') this.#absent.delete(slot);
    else if (absence?.state !== state) this.#absent.set(slot, { state, sinceMs: nowMs });
    const wasLive = absence === undefined;
    if (record === undefined || wasLive === (state === 'live')) return undefined;
    if (wasLive) this.#tree.remove(record.fingerprint);
    else this.#tree.add(record.fingerprint);
    return record;
  }

  /** Stores a record for a node that has none. It stays hidden until the node is a live member. */
  put(record: EndpointRecord, nowMs: number): void {
    const isKnown = this.#index.get(record.node) !== undefined;
    const slot = this.#index.add(record.node);
    if (!isKnown) this.#absent.set(slot, { state: 'unknown', sinceMs: nowMs });
    this.#records[slot] = record;
    this.#leaves[slot] = record.fingerprint.leaf;
    this.#bytes += record.bytes;
    this.#recordCount++;
    if (record.hasDeletions) this.#withDeletions.add(slot);
    if (!this.#absent.has(slot)) this.#tree.add(record.fingerprint);
  }

  /** Removes a node's endpoint record, if any, but keeps the node's membership state. */
  take(node: string): void {
    const slot = this.#index.get(node);
    const record = slot === undefined ? undefined : this.#records[slot];
    if (slot === undefined || record === undefined) return;
    this.#records[slot] = undefined;
    this.#withDeletions.delete(slot);
    this.#bytes -= record.bytes;
    this.#recordCount--;
    if (!this.#absent.has(slot)) this.#tree.remove(record.fingerprint);
  }

  /** Removes nodes, with their records, that have been absent for longer than `keepMs`. */
  forgetAbsent(keepMs: Readonly<Record<AbsenceState, number>>, nowMs: number): void {
    for (const [slot, { state, sinceMs }] of this.#absent) {
      const name = this.#index.nameOf(slot);
      if (name === undefined || nowMs - sinceMs <= keepMs[state]) continue;
      this.take(name);
      this.#absent.delete(slot);
      this.#index.delete(name);
    }
  }

  /** Replaces all endpoint records and node states with a shallow copy of those in `other`. */
  adopt(other: RecordStore): void {
    this.#index = other.#index.clone();
    this.#records = other.#records.slice();
    this.#leaves = other.#leaves.slice();
    this.#absent.clear();
    for (const [slot, absence] of other.#absent) this.#absent.set(slot, absence);
    this.#tree.adopt(other.#tree);
    this.#withDeletions.clear();
    for (const slot of other.#withDeletions) this.#withDeletions.add(slot);
    this.#bytes = other.#bytes;
    this.#recordCount = other.#recordCount;
  }
}
