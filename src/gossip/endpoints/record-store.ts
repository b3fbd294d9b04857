import { NameIndex } from '../name-index.ts';
import type { EndpointRecord } from './endpoint-record.ts';
import { HashTree } from './hash-tree.ts';

/** Gossip membership state of the node to which an endpoint record belongs. */
export type OwnerState = 'live' | 'failed' | 'left';

/**
 * Reason why a node's endpoints are hidden from the agent. 'unknown' means that the endpoints
 * arrived before the node's alive message.
 */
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
  /** Endpoint record of each node, at the node's array index. */
  #records: (EndpointRecord | undefined)[] = [];
  /**
   * Hash tree leaf of each node's endpoint record, at the node's array index. A separate array
   * makes range scans fast.
   */
  #leaves: number[] = [];
  /**
   * State (failed, left or unknown) of each node that is not live, keyed by the node's array index.
   */
  readonly #absent = new Map<number, Absence>();
  /** Array indexes of the endpoint records that contain tombstones. */
  readonly #withDeletions = new Set<number>();
  /** Hash tree over the endpoint records of the live members. */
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

  /** Approximate memory use of all endpoint records, in bytes. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Hash tree over the endpoint records of the live members. */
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

  /**
   * Returns the endpoint records in the hash tree leaves [`first`, `last`), including those of
   * nodes that are not live.
   */
  inLeaves(first: number, last: number): EndpointRecord[] {
    const found: EndpointRecord[] = [];
    for (const [slot, leaf] of this.#leaves.entries()) {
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

  /** Checks whether `node` is a live member. */
  isLive(node: string): boolean {
    const slot = this.#index.get(node);
    return slot !== undefined && !this.#absent.has(slot);
  }

  /**
   * Sets the gossip membership state of `node`.
   *
   * @returns the node's endpoint record if the node became live or stopped being live
   */
  setOwner(node: string, state: OwnerState, nowMs: number): EndpointRecord | undefined {
    const slot = this.#index.add(node);
    const record = this.#records[slot];
    const absence = this.#absent.get(slot);
    if (record === undefined && state !== 'live') {
      // Forget a departed node that has no endpoint record. A record that arrives later counts as
      // coming from an unknown node.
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
   * Stores an endpoint record for a node that has none. The endpoints of an unknown node stay
   * hidden until that node is a live member.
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

  /**
   * Removes nodes that have been failed, left or unknown for longer than `keepMs`, together with
   * their endpoint records.
   */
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
