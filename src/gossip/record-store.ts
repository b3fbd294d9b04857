import type { EndpointRecord } from './endpoint-record.ts';
import { HashTree } from './hash-tree.ts';
import { NameIndex } from './name-index.ts';

/** Membership state of a record's owner. */
export type OwnerState = 'live' | 'failed' | 'left';

/**
 * Reason why a record is hidden. 'unknown' means that the record arrived before its owner's alive
 * message.
 */
type AbsenceState = Exclude<OwnerState, 'live'> | 'unknown';

interface Absence {
  readonly state: AbsenceState;
  readonly sinceMs: number;
}

/**
 * Storage for records and their owners' states, with a hash tree over the visible records. A record
 * is visible while its owner is a live member. Remove a record with {@link RecordStore.take} before
 * modifying it. BOUNDED by the caller.
 */
export class RecordStore {
  /** Slots of all live owners and of all nodes with a stored record. */
  #index = new NameIndex();
  /** Records by slot. */
  #records: (EndpointRecord | undefined)[] = [];
  /** Hash tree leaf of each record, by slot. A separate array makes range scans fast. */
  #leaves: number[] = [];
  /** State of each owner that is not live, by slot. */
  readonly #absent = new Map<number, Absence>();
  /** Slots of the records that contain tombstones. */
  readonly #withDeletions = new Set<number>();
  /** Hash tree over the visible records. */
  readonly #tree = new HashTree();
  #bytes = 0;
  #recordCount = 0;

  get recordCount(): number {
    return this.#recordCount;
  }

  /** Number of tracked node names: live members plus the owners of stored records. */
  get nameCount(): number {
    return this.#index.size;
  }

  /** Number of records whose owner is not yet a known member. */
  get unknownCount(): number {
    let unknown = 0;
    for (const { state } of this.#absent.values()) if (state === 'unknown') unknown++;
    return unknown;
  }

  /** Approximate memory use of all records. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Hash tree over the visible records. */
  get tree(): Pick<HashTree, 'root' | 'branches' | 'leaves'> {
    return this.#tree;
  }

  get(node: string): EndpointRecord | undefined {
    const slot = this.#index.get(node);
    return slot === undefined ? undefined : this.#records[slot];
  }

  /** Yields all records, including hidden records. */
  *all(): Generator<EndpointRecord, void, undefined> {
    for (const record of this.#records) if (record !== undefined) yield record;
  }

  /** Returns the records in the hash tree leaves [`first`, `last`), including hidden records. */
  inLeaves(first: number, last: number): EndpointRecord[] {
    const found: EndpointRecord[] = [];
    for (const [slot, leaf] of this.#leaves.entries()) {
      const record = leaf >= first && leaf < last ? this.#records[slot] : undefined;
      if (record !== undefined) found.push(record);
    }
    return found;
  }

  /** Yields the records of live owners. */
  *visible(): Generator<EndpointRecord, void, undefined> {
    for (const [slot, record] of this.#records.entries()) {
      if (record !== undefined && !this.#absent.has(slot)) yield record;
    }
  }

  /** Returns a snapshot of the records that contain tombstones. */
  withDeletions(): EndpointRecord[] {
    const records = Array.from(this.#withDeletions, (slot) => this.#records[slot]);
    return records.filter((record) => record !== undefined);
  }

  /** Checks whether `node` is a live member. */
  isLive(node: string): boolean {
    const slot = this.#index.get(node);
    return slot !== undefined && !this.#absent.has(slot);
  }

  /**
   * Sets the membership state of `node`.
   *
   * @returns the node's record if its visibility changed
   */
  setOwner(node: string, state: OwnerState, nowMs: number): EndpointRecord | undefined {
    const slot = this.#index.add(node);
    const record = this.#records[slot];
    const absence = this.#absent.get(slot);
    if (record === undefined && state !== 'live') {
      // The node has no record to hide. A record that arrives later starts in the 'unknown' state.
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

  /**
   * Stores a record for a node that has none. The record of an unknown owner stays hidden until the
   * owner is live.
   */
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

  /** Removes the record of `node`, if any, but keeps the owner's state. */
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

  /** Removes owners that have been absent for longer than `keepMs`, together with their records. */
  forgetAbsent(keepMs: Readonly<Record<AbsenceState, number>>, nowMs: number): void {
    for (const [slot, { state, sinceMs }] of this.#absent) {
      const name = this.#index.nameOf(slot);
      if (name === undefined || nowMs - sinceMs <= keepMs[state]) continue;
      this.take(name);
      this.#absent.delete(slot);
      this.#index.delete(name);
    }
  }

  /** Replaces the store's contents with a shallow copy of `other`. */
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
