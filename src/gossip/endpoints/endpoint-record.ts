import { fnv1a } from '../checksums.ts';
import type { Delta, DeltaEntry, EntryContent } from './endpoint-delta.ts';
import { type Fingerprint, leafOf } from './hash-tree.ts';

/** Maximum number of endpoint table entries per node, including tombstones. Specific to weft. */
export const RECORD_ENTRIES_MAX = 16_384;
/** Maximum number of version ranges received out of order. Evicted ranges are fetched again. */
const AHEAD_MAX = 16;
/** Number of recent local changes that are indexed, so that a broadcast needs no full scan. */
const RECENT_MAX = 256;
/** Approximate memory use of an endpoint table entry, excluding its key and value. */
const ENTRY_OVERHEAD_BYTES = 160;

interface Entry extends Omit<DeltaEntry, 'value'> {
  /** Time at which a tombstone was stored. Live entries use 0, which V8 does not allocate. */
  readonly changedMs: number;
}

/**
 * Result of applying received changes (a delta) to an endpoint record:
 * - 'applied': the record is now at `delta.version` or later
 * - 'stale': the delta had no new data
 * - 'gap': the delta's entries were stored, but earlier changes are missing
 * - 'full': the record has no room
 */
export type ApplyResult = 'applied' | 'stale' | 'gap' | 'full';

/**
 * Versioned map of one node's endpoints (an endpoint record). Only that node writes the record;
 * other nodes hold copies, which may lag.
 *
 * Every change increments `version`. A restarted node starts a new record with a higher
 * `generation`. The map is BOUNDED by {@link RECORD_ENTRIES_MAX}.
 *
 * A copy arrives in parts, so the absence of an endpoint proves nothing until the copy is complete.
 * Until then, the copy also shows the endpoints that it showed before.
 */
export class EndpointRecord {
  readonly node: string;
  /** True if several simulated nodes share this record, which must then stay unchanged. */
  isShared = false;
  #generation: number;
  #version = 0;
  #atMs = 0;
  #fingerprint: Fingerprint | undefined;
  /** Highest version of this endpoint record whose tombstones may have been discarded. */
  #floor = 0;
  /** Version ranges that arrived while earlier ones were missing. BOUNDED by {@link AHEAD_MAX}. */
  #ahead: { readonly since: number; readonly version: number }[] = [];
  readonly #entries = new Map<string, Entry>();
  /** See {@link Delta.head}. */
  #head: number | undefined;
  /**
   * Endpoints that this incomplete copy shows, but has not received. They are never sent to peers.
   * The map is BOUNDED by the table's size limit, because {@link bytes} includes the endpoints.
   */
  readonly #presumed = new Map<string, Entry>();
  /** Keys of the latest local changes, one per change. BOUNDED by twice {@link RECENT_MAX}. */
  #recent: string[] = [];
  #bytes = 0;
  /** Number of tombstones (deleted endpoints) in this endpoint record. */
  #deletions = 0;

  constructor(node: string, generation: number) {
    this.node = node;
    this.#generation = generation;
  }

  /** Returns an empty copy of a later generation, which presumes that no endpoint has changed. */
  successor(generation: number): EndpointRecord {
    const next = new EndpointRecord(this.node, generation);
    for (const entries of [this.#entries, this.#presumed]) {
      for (const entry of entries.values()) next.#presume(entry);
    }
    return next;
  }

  get generation(): number {
    return this.#generation;
  }

  set generation(generation: number) {
    this.#generation = generation;
    this.#fingerprint = undefined;
  }

  /** Highest version up to which this copy of a node's endpoint record has every change. */
  get version(): number {
    return this.#version;
  }

  set version(version: number) {
    this.#version = version;
    this.#fingerprint = undefined;
    this.#recent = [];
  }

  /** See {@link Delta.atMs}. */
  get atMs(): number {
    return this.#atMs;
  }

  /** True if this copy of an endpoint record has no gaps from changes that arrived out of order. */
  get isWhole(): boolean {
    return this.#ahead.length === 0;
  }

  /** True if a sender has stated the version at which this copy is complete. */
  get hasHead(): boolean {
    return this.#head !== undefined;
  }

  /** True if this copy has every change that its senders knew of. */
  get isComplete(): boolean {
    return this.#head !== undefined && this.#version >= this.#head;
  }

  /**
   * Notes that the record has reached version `head`. Removes the presumed endpoints if this copy
   * has that version.
   *
   * @param touched - Output map that receives the previous value of each removed endpoint.
   */
  raiseHead(head: number, touched: Map<string, EntryContent>): void {
    this.#head = Math.max(this.#head ?? 0, head);
    if (!this.isComplete) return;
    for (const { key, content } of this.#presumed.values()) {
      if (!touched.has(key)) touched.set(key, content);
      this.#remove(key);
    }
  }

  /** Hash of node name, generation and version, which identify the content: it has one writer. */
  get fingerprint(): Fingerprint {
    this.#fingerprint ??= fingerprintOf(this);
    return this.#fingerprint;
  }

  clone(): EndpointRecord {
    const copy = new EndpointRecord(this.node, this.generation);
    copy.#version = this.#version;
    copy.#atMs = this.#atMs;
    copy.#floor = this.#floor;
    copy.#ahead = [...this.#ahead];
    copy.#recent = [...this.#recent];
    for (const [key, entry] of this.#entries) copy.#entries.set(key, entry);
    for (const [key, entry] of this.#presumed) copy.#presumed.set(key, entry);
    copy.#head = this.#head;
    copy.#bytes = this.#bytes;
    copy.#deletions = this.#deletions;
    return copy;
  }

  /** Approximate memory use of one node's endpoints and tombstones, in bytes. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Number of endpoints and tombstones, including the presumed endpoints. */
  get entryCount(): number {
    return this.#entries.size + this.#presumed.size;
  }

  /** Returns the JSON text of the endpoint `key`, or undefined if the endpoint does not exist. */
  get(key: string): EntryContent {
    return (this.#entries.get(key) ?? this.#presumed.get(key))?.content;
  }

  /** Yields the key and JSON text of each endpoint, skipping tombstones. */
  *live(): Iterable<{ readonly key: string; readonly content: string }> {
    for (const entries of [this.#entries, this.#presumed]) {
      for (const { key, content } of entries.values()) {
        if (content !== undefined) yield { key, content };
      }
    }
  }

  /** Sets or deletes an endpoint of the own record. `atMs` is the time since the epoch. */
  write(key: string, content: EntryContent, nowMs: number, atMs = 0): void {
    this.#version++;
    this.#head = this.#version;
    this.#fingerprint = undefined;
    this.#atMs = atMs;
    this.#put({ key, content, version: this.#version }, nowMs);
    this.#recent.push(key);
    if (this.#recent.length >= 2 * RECENT_MAX) this.#recent = this.#recent.slice(-RECENT_MAX);
  }

  /** Checks whether a delta of the same generation certainly has nothing new. */
  covers(delta: Delta): boolean {
    return delta.version <= this.#version && !delta.full;
  }

  /**
   * Merges received endpoint changes, which must have the same generation as this record. Changes
   * may arrive in any order, because each endpoint carries its version.
   *
   * @param touched - Output map that receives the previous value of each changed endpoint.
   */
  apply(delta: Delta, nowMs: number, touched: Map<string, EntryContent>): ApplyResult {
    const known = this.version;
    if (this.covers(delta)) return 'stale';
    if (!this.#hasRoomFor(delta)) return 'full';
    for (const entry of delta.entries) {
      const held = this.#entries.get(entry.key);
      // Skip changes that the record covers. If the endpoint is absent, a later one deleted it.
      if (entry.version <= Math.max(known, held?.version ?? 0)) continue;
      if (!touched.has(entry.key)) touched.set(entry.key, this.get(entry.key));
      this.#put(entry, nowMs);
    }
    if (delta.full) this.#dropUnlisted(delta);
    const isGap = delta.since > known;
    if (isGap) this.#noteAhead(delta);
    else {
      this.version = Math.max(known, delta.version);
      this.#atMs = Math.max(this.#atMs, delta.atMs);
      this.#closeGaps();
    }
    if (this.hasHead || delta.head !== undefined) {
      this.raiseHead(Math.max(delta.head ?? 0, delta.version), touched);
    }
    if (isGap) return 'gap';
    return this.version > known || touched.size > 0 ? 'applied' : 'stale';
  }

  /**
   * Returns the endpoint changes after version `copied`, for a peer whose copy is outdated. Returns
   * all of the node's endpoints if the peer missed deletions whose tombstones have expired.
   *
   * @param fullUntil - Version at which to resume an interrupted transfer of all endpoints.
   */
  deltaSince(copied: number, fullUntil = 0): Delta {
    const full = copied < this.#floor;
    const since = full ? fullUntil : copied;
    const entries = this.#recentSince(since) ?? this.#since(since);
    const { node, generation, version, atMs } = this;
    const head = this.#head !== undefined && { head: Math.max(this.#head, version) };
    return { node, generation, since, version, atMs, full, ...head, entries };
  }

  /** Looks up the changes after `since` in the index. Returns undefined if that is too short. */
  #recentSince(since: number): DeltaEntry[] | undefined {
    const first = this.#version - this.#recent.length;
    if (since < first) return undefined;
    const entries: DeltaEntry[] = [];
    for (let version = since + 1; version <= this.#version; version++) {
      const entry = this.#entries.get(this.#recent[version - first - 1] ?? '');
      if (entry?.version === version) entries.push(bare(entry));
    }
    return entries;
  }

  #since(since: number): DeltaEntry[] {
    const entries: DeltaEntry[] = [];
    for (const entry of this.#entries.values()) {
      if (entry.version > since && entry.version <= this.version) entries.push(bare(entry));
    }
    return entries.sort((a, b) => a.version - b.version);
  }

  get hasDeletions(): boolean {
    return this.#deletions > 0;
  }

  /** Checks whether {@link forgetDeletions} would discard any tombstone. */
  hasOldDeletions(beforeMs: number): boolean {
    for (const entry of this.#entries.values()) if (this.#isOld(entry, beforeMs)) return true;
    return false;
  }

  /** Discards the tombstones of endpoints that were deleted before `beforeMs`. */
  forgetDeletions(beforeMs: number): void {
    for (const entry of this.#entries.values()) {
      if (!this.#isOld(entry, beforeMs)) continue;
      this.#remove(entry.key);
      this.#floor = Math.max(this.#floor, entry.version);
    }
  }

  #isOld({ version, content, changedMs }: Entry, beforeMs: number): boolean {
    // Keep a tombstone while earlier changes are missing: a late one could restore the endpoint.
    return content === undefined && changedMs < beforeMs && version <= this.version;
  }

  #put({ key, version, content }: DeltaEntry, nowMs: number): void {
    this.#remove(key);
    const entry = { key, version, content, changedMs: content === undefined ? nowMs : 0 };
    this.#entries.set(key, entry);
    this.#bytes += entryBytes(entry);
    if (content === undefined) this.#deletions++;
  }

  #remove(key: string): void {
    const known = this.#entries.get(key) ?? this.#presumed.get(key);
    if (known === undefined) return;
    this.#bytes -= entryBytes(known);
    if (known.content === undefined) this.#deletions--;
    this.#entries.delete(key);
    this.#presumed.delete(key);
  }

  #presume(entry: Entry): void {
    if (entry.content === undefined) return;
    this.#presumed.set(entry.key, entry);
    this.#bytes += entryBytes(entry);
  }

  #hasRoomFor(delta: Delta): boolean {
    if (this.#entries.size + delta.entries.length <= RECORD_ENTRIES_MAX) return true;
    const listed = new Set(delta.entries.map(({ key }) => key));
    let kept = listed.size;
    for (const { key, version } of this.#entries.values()) {
      const goes = delta.full && version > delta.since && version <= delta.version;
      if (!goes && !listed.has(key)) kept++;
    }
    return kept <= RECORD_ENTRIES_MAX;
  }

  /** Yields the stored endpoints in a delta's version range that it does not list. */
  *#unlisted({ since, version, entries }: Delta): Generator<Entry, void, undefined> {
    const listed = new Set(entries.map(({ key }) => key));
    for (const entry of this.#entries.values()) {
      if (entry.version > since && entry.version <= version && !listed.has(entry.key)) yield entry;
    }
  }

  #dropUnlisted(delta: Delta): void {
    for (const entry of this.#unlisted(delta)) {
      this.#remove(entry.key);
      this.#presume(entry); // A changed endpoint has moved to a later part.
    }
    this.#floor = Math.max(this.#floor, delta.version);
  }

  #noteAhead({ since, version }: Delta): void {
    if (this.#ahead.some((range) => range.since <= since && range.version >= version)) return;
    this.#ahead.push({ since, version });
    if (this.#ahead.length > AHEAD_MAX) this.#ahead.shift();
  }

  #closeGaps(): void {
    this.#ahead.sort((a, b) => a.since - b.since);
    for (const { since, version } of this.#ahead) {
      if (since <= this.version) this.version = Math.max(this.version, version);
    }
    this.#ahead = this.#ahead.filter((range) => range.version > this.version);
  }
}

function bare({ key, version, content }: Entry): DeltaEntry {
  return { key, version, content };
}

function entryBytes({ key, content }: Entry): number {
  return key.length + (content?.length ?? 0) + ENTRY_OVERHEAD_BYTES;
}

function fingerprintOf({ node, generation, version }: EndpointRecord): Fingerprint {
  const text = `${generation}/${version}/${node}`;
  return { leaf: leafOf(node), high: fnv1a(text, 1), low: fnv1a(text, 2) };
}
