import { invariant } from '../../core/invariant.ts';
import type { Json } from '../../core/store.ts';
import type { Endpoint, EndpointChange } from '../effects.ts';
import {
  type Delta,
  deltaBytes,
  type EntryContent,
  isNewer,
  type RecordVersion,
  versionOf,
} from './endpoint-delta.ts';
import { checkEndpoint, checkRoom, TABLE_BYTES_MAX } from './endpoint-limits.ts';
import { type ApplyResult, EndpointRecord, RECORD_ENTRIES_MAX } from './endpoint-record.ts';
import type { HashTree } from './hash-tree.ts';
import { type OwnerState, RecordStore } from './record-store.ts';

/** Nodes that are not yet known members may hold `membersMax / UNKNOWN_SHARE` records. */
const UNKNOWN_SHARE = 4;
/** Time after which a copy without a head counts as complete: several anti-entropy rounds. */
const HEADLESS_MS = 5_000;

export interface TableApplied {
  readonly result: ApplyResult;
  /** True if the changes were new to this node, so other nodes may also lack them. */
  readonly news: boolean;
  /** True if the received changes advanced an already stored endpoint record to a newer version. */
  readonly isUpdate: boolean;
  /** True if the changes began a later generation of a stored record. */
  readonly isRestart?: true;
  /** Absent if no endpoint changed or their node is not live. */
  readonly change?: EndpointChange;
}

const NOTHING_NEW: TableApplied = { result: 'stale', news: false, isUpdate: false };
const NO_ROOM: TableApplied = { ...NOTHING_NEW, result: 'full' };

export interface TableTuning {
  readonly tombstoneMs: number;
  readonly departedRecordMs: number;
  readonly reconnectTimeoutMs: number;
  /** Maximum number of nodes whose endpoints the endpoint table stores. */
  readonly membersMax: number;
}

export interface TableParts {
  readonly tuning: TableTuning;
  /** Wall clock for the timestamps of this node's changes. */
  readonly epochMs?: () => number;
  /** See {@link Sharing}. */
  readonly share?: ((record: EndpointRecord) => EndpointRecord) | undefined;
}

/**
 * Replicated table of the endpoints of all nodes, with one record per node. Each node writes only
 * its own record and holds copies of the other records. A record is visible only while its node is
 * a live gossip member.
 *
 * The table is BOUNDED by `membersMax` records and by {@link TABLE_BYTES_MAX}.
 */
export class EndpointTable {
  readonly #parts: TableParts;
  readonly #node: string;
  readonly #store = new RecordStore();
  /** Arrival times of the copies that have no head, by node. The map is BOUNDED by the records. */
  readonly #headless = new Map<string, number>();
  #nowMs: number;

  /** @param generation - Number that increases with every restart, such as the start time. */
  constructor(node: string, generation: number, parts: TableParts, nowMs: number) {
    this.#parts = parts;
    this.#node = node;
    this.#nowMs = nowMs;
    const own = new EndpointRecord(node, generation);
    // Start at version 1, so that the empty record replaces the copies from before a restart.
    own.version = 1;
    own.raiseHead(1, new Map());
    this.#store.setOwner(node, 'live', nowMs);
    this.#store.put(own, nowMs);
  }

  get ownVersion(): RecordVersion {
    return versionOf(this.#own);
  }

  /** Number of nodes whose endpoint record is stored, including this node. */
  get recordCount(): number {
    return this.#store.recordCount;
  }

  /** Number of live members, plus other nodes whose endpoints are still stored. */
  get ownerCount(): number {
    return this.#store.nameCount;
  }

  get bytes(): number {
    return this.#store.bytes;
  }

  /** Hash tree over the endpoint records of all live members, for anti-entropy. */
  get tree(): Pick<HashTree, 'root' | 'branches' | 'leaves'> {
    return this.#store.tree;
  }

  /**
   * Sets an endpoint of this node. Other nodes receive the change within a few gossip intervals.
   *
   * @returns false if the endpoint already had that value
   * @throws {EndpointError} if the key, the value or this node's endpoint record would be too large
   */
  setLocal(key: string, value: Json): boolean {
    // Serialize now, so that later changes to the caller's object do not reach other nodes.
    const text = JSON.stringify(value);
    checkEndpoint(key, text);
    if (this.#own.get(key) === text) return false;
    checkRoom(this.#own, key, text);
    this.#write(key, text);
    return true;
  }

  /** Deletes an endpoint of this node. Returns false if the endpoint did not exist. */
  deleteLocal(key: string): boolean {
    if (this.#own.get(key) === undefined) return false;
    this.#write(key, undefined);
    return true;
  }

  /** Yields the endpoints of all live nodes, including this node. */
  *visible(): Iterable<Endpoint & { readonly node: string }> {
    for (const record of this.records()) {
      for (const { key, content } of record.live()) {
        yield { node: record.node, key, value: JSON.parse(content) };
      }
    }
  }

  /** Sets a node's membership state. Returns the endpoints that appear or disappear, if any. */
  setOwner(node: string, state: OwnerState, nowMs: number): EndpointChange | undefined {
    const record = this.#store.setOwner(node, state, nowMs);
    return record && visibilityChange(record, state === 'live');
  }

  /** Merges received changes into the local copy of another node's endpoint record. */
  apply(delta: Delta, nowMs: number): TableApplied {
    if (delta.node === this.#node) return NOTHING_NEW;
    const known = this.#store.get(delta.node);
    if (known !== undefined && delta.generation < known.generation) return NOTHING_NEW;
    if (this.#store.bytes + deltaBytes(delta) > TABLE_BYTES_MAX) return NO_ROOM;
    // Most broadcasts are repetitions.
    if (delta.generation === known?.generation && known.covers(delta)) return NOTHING_NEW;
    const touched = new Map<string, EntryContent>();
    let record = known;
    if (known === undefined || delta.generation > known.generation) {
      // The first delta of a new or restarted node must start at 0, or changes are missing.
      if (delta.since > 0) return { ...NOTHING_NEW, result: 'gap' };
      const full = known === undefined && !this.#hasRoomFor(delta.node);
      if (full || delta.entries.length > RECORD_ENTRIES_MAX) return NO_ROOM;
      record =
        known?.successor(delta.generation) ?? new EndpointRecord(delta.node, delta.generation);
      if (delta.head === undefined) this.#headless.set(delta.node, nowMs);
    } else if (known.isShared) record = known.clone();
    if (record === undefined) return NOTHING_NEW;
    const wasPartial = known?.isComplete === false;
    this.#store.take(delta.node);
    const result = record.apply(delta, nowMs, touched);
    this.#keep(record, nowMs);
    const news = result === 'applied' || (result === 'gap' && touched.size > 0);
    const change = this.isLive(delta.node)
      ? changeOf(record, touched, delta.entries, wasPartial)
      : undefined;
    const isUpdate = result === 'applied' && known !== undefined;
    const isRestart = known !== undefined && delta.generation > known.generation;
    return { result, news, isUpdate, ...(isRestart && { isRestart }), ...(change && { change }) };
  }

  /**
   * Completes the copies that came {@link HEADLESS_MS} ago from older agents, which do not state
   * where a record ends. Returns the resulting changes of live nodes.
   */
  completeHeadless(nowMs: number): EndpointChange[] {
    const changes: EndpointChange[] = [];
    for (const [node, sinceMs] of this.#headless) {
      const record = this.#store.get(node);
      if (record === undefined || record.hasHead) this.#headless.delete(node);
      else if (nowMs - sinceMs >= HEADLESS_MS && record.isWhole && this.isLive(node)) {
        const touched = new Map<string, EntryContent>();
        this.#store.take(node);
        record.raiseHead(record.version, touched);
        this.#keep(record, nowMs);
        const change = changeOf(record, touched, [], true);
        if (change !== undefined) changes.push(change);
      }
    }
    return changes;
  }

  /** Returns the endpoint records of all live members. Callers must not modify the records. */
  records(): Iterable<EndpointRecord> {
    return this.#store.visible();
  }

  /** Loads records from a snapshot and marks their nodes as live. Keeps stored records. */
  restore(records: Iterable<EndpointRecord>, nowMs: number): void {
    for (const record of records) {
      if (record.node === this.#node || this.#store.get(record.node) !== undefined) continue;
      this.#store.setOwner(record.node, 'live', nowMs);
      this.#keep(record, nowMs);
    }
  }

  /** Replaces the contents with a copy of `other`, including this node's own endpoints. */
  adopt(other: EndpointTable): void {
    this.#store.adopt(other.#store);
  }

  /**
   * Raises the generation if a peer's stale copy of the own record has a higher version, and then
   * returns true. Such a copy can remain if the agent restarted with its clock set back.
   */
  outbid(claimed: RecordVersion): boolean {
    const own = this.#own;
    if (claimed.node !== this.#node || !isNewer(claimed, own)) return false;
    if (claimed.generation >= Number.MAX_SAFE_INTEGER) return false;
    this.#changeOwn((record) => {
      record.generation = claimed.generation + 1;
    });
    return true;
  }

  /**
   * Returns the changes to `node`'s endpoint record that a peer at version `theirs` lacks. Returns
   * undefined if the peer is up to date or `node` is not live.
   *
   * @param fullUntil - Version up to which the peer has already received a resend of the whole
   *   record.
   */
  deltaFor(node: string, theirs: RecordVersion | undefined, fullUntil = 0): Delta | undefined {
    const record = this.#store.get(node);
    if (record === undefined || !this.isLive(node)) return undefined;
    if (theirs !== undefined && !isNewer(record, theirs)) return undefined;
    const sameGeneration = theirs?.generation === record.generation;
    const delta = record.deltaSince(sameGeneration ? theirs.version : 0, fullUntil);
    return delta.version > delta.since ? delta : undefined;
  }

  /** Returns the versions of all records, even of non-live nodes, sorted by node name. */
  digest(): RecordVersion[] {
    const versions = [...this.#store.all()].map(versionOf);
    return versions.sort((a, b) => (a.node < b.node ? -1 : 1));
  }

  /** Returns the versions in leaves [`first`, `last`), even non-live ones, by leaf, then name. */
  versionsIn(first: number, last: number): (RecordVersion & { readonly leaf: number })[] {
    const records = this.#store.inLeaves(first, last);
    const found = records.map((record) => ({
      ...versionOf(record),
      leaf: record.fingerprint.leaf,
    }));
    return found.sort((a, b) => a.leaf - b.leaf || (a.node < b.node ? -1 : 1));
  }

  versionOf(node: string): RecordVersion | undefined {
    const record = this.#store.get(node);
    return record && versionOf(record);
  }

  isLive(node: string): boolean {
    return this.#store.isLive(node);
  }

  /** Returns the root hash. Nodes with the same live members and records have the same hash. */
  summary(): string {
    return this.#store.tree.root;
  }

  /** Discards expired tombstones, and the expired records of failed, left or unknown nodes. */
  collect(nowMs: number): void {
    const { tombstoneMs, departedRecordMs, reconnectTimeoutMs } = this.#parts.tuning;
    this.#nowMs = nowMs;
    const keepMs = {
      failed: reconnectTimeoutMs,
      left: departedRecordMs,
      unknown: departedRecordMs,
    };
    this.#store.forgetAbsent(keepMs, nowMs);
    const beforeMs = nowMs - tombstoneMs;
    for (const record of this.#store.withDeletions()) {
      if (!record.hasOldDeletions(beforeMs)) continue;
      const kept = record.isShared ? record.clone() : record;
      this.#store.take(record.node);
      kept.forgetDeletions(beforeMs);
      this.#keep(kept, nowMs);
    }
  }

  /** Nodes that are not known members get only a share of the table, to leave room for members. */
  #hasRoomFor(node: string): boolean {
    const { membersMax } = this.#parts.tuning;
    if (this.#store.recordCount >= membersMax) return false;
    if (this.isLive(node)) return true;
    return this.#store.unknownCount < membersMax / UNKNOWN_SHARE;
  }

  get #own(): EndpointRecord {
    const own = this.#store.get(this.#node);
    invariant(own !== undefined, 'a node has a record of its own');
    return own;
  }

  #write(key: string, content: EntryContent): void {
    const atMs = Math.floor(this.#parts.epochMs?.() ?? 0);
    this.#changeOwn((record) => record.write(key, content, this.#nowMs, atMs));
  }

  #changeOwn(change: (record: EndpointRecord) => void): void {
    const known = this.#own;
    this.#store.take(this.#node);
    const own = known.isShared ? known.clone() : known;
    change(own);
    this.#keep(own, this.#nowMs);
  }

  /** Stores a record. Simulations store an equal shared object instead, to save memory. */
  #keep(record: EndpointRecord, nowMs: number): void {
    const { share } = this.#parts;
    const isShareable = share !== undefined && record.isWhole && record.isComplete;
    this.#store.put(isShareable ? share(record) : record, nowMs);
  }
}

/**
 * Computes which endpoints of a live node were added, changed or removed by a received update.
 *
 * @param touched - Previous value of each endpoint that may have changed.
 * @param wasPartial - True if the copy was incomplete before the update.
 * @returns undefined if no endpoint changed, and the copy has not become complete
 */
export function changeOf(
  record: EndpointRecord,
  touched: ReadonlyMap<string, EntryContent>,
  entries: Delta['entries'],
  wasPartial = false,
): EndpointChange | undefined {
  const parsed = new Map(entries.map((entry) => [entry.key, entry]));
  const added: Endpoint[] = [];
  const changed: Endpoint[] = [];
  const removed: string[] = [];
  for (const [key, before] of touched) {
    const content = record.get(key);
    if (before === content) continue;
    if (content === undefined) removed.push(key);
    else {
      const { content: text, value } = parsed.get(key) ?? {};
      const known = text === content && value !== undefined;
      const endpoint = known ? { key, value } : endpointOf({ key, content });
      (before === undefined ? added : changed).push(endpoint);
    }
  }
  const count = added.length + changed.length + removed.length;
  if (count === 0 && !(wasPartial && record.isComplete)) return undefined;
  return { node: record.node, added, changed, removed, ...partialFlag(record) };
}

/** Lists all endpoints of a node as added or removed. Returns undefined if it has none. */
function visibilityChange(record: EndpointRecord, isVisible: boolean): EndpointChange | undefined {
  const { node } = record;
  const entries = [...record.live()];
  if (entries.length === 0) return undefined;
  if (!isVisible) return { node, added: [], changed: [], removed: entries.map(({ key }) => key) };
  return { node, added: entries.map(endpointOf), changed: [], removed: [], ...partialFlag(record) };
}

function partialFlag({ isComplete }: EndpointRecord): Pick<EndpointChange, 'isPartial'> {
  return isComplete ? {} : { isPartial: true };
}

function endpointOf({
  key,
  content,
}: {
  readonly key: string;
  readonly content: string;
}): Endpoint {
  return { key, value: JSON.parse(content) };
}
