import { existsSync, writeFileSync } from 'node:fs';
import { z } from 'zod';
import type { Json } from '../../core/store.ts';
import type { EndpointChange } from '../../gossip/effects.ts';
import type { MemberState } from '../../gossip/member.ts';
import { removeFile } from '../../io/json-file.ts';
import { appendLines, readLines, replaceLines } from '../../io/line-file.ts';
import type { EndpointIndex, VisibleEntry } from './endpoint-index.ts';

/**
 * Timeout after which endpoints loaded from the cache file expire, unless gossip has reported their
 * node.
 */
const EXPIRY_MS = 15_000;

/** Delay for batching endpoint changes before they are written to the cache file. */
const WRITE_DELAY_MS = 250;

/**
 * Minimum size of the changes appended to the endpoint cache file, in characters, before the file
 * is compacted.
 */
const CHANGES_CHARS_MIN = 1_048_576;

/**
 * Schema of one line of the endpoint cache file: an announced entry, a deleted entry, or (without
 * `key`) a deleted node.
 */
const lineSchema = z.union([
  z.strictObject({
    node: z.string(),
    key: z.string(),
    value: z.custom<Json>((value) => value !== undefined),
  }),
  z.strictObject({ node: z.string(), key: z.string().optional(), isGone: z.literal(true) }),
]);

type Line = z.infer<typeof lineSchema>;

export interface CacheFile {
  /** Path on a tmpfs, because the contents are stale after a reboot. */
  readonly path: string;
  /** Memfd that outlives the agent, and replaces the file while its file system is full. */
  readonly spareFd?: number | undefined;
}

/**
 * Cache of the peers' announcements that survives an agent restart. Passes gossip's changes to the
 * endpoint index and saves them to a file. A new agent uses a peer's cached endpoints until gossip
 * reports that peer's complete record, so open flows continue.
 */
export class EndpointCache {
  readonly #view: EndpointIndex;
  readonly #self: string;
  readonly #log: EndpointLog;
  readonly #onExpired: () => void;
  /**
   * Keys of the entries that still come from the cache file, by node. Gossip has not reported these
   * nodes' complete records since the agent restarted.
   */
  readonly #cachedNodes = new Map<string, Set<string>>();
  #expiry: NodeJS.Timeout | undefined;

  /**
   * @param self - Id of this node.
   * @param onExpired - Called after the cached entries have expired and been removed from the
   *   index.
   */
  constructor(view: EndpointIndex, self: string, file: CacheFile, onExpired: () => void) {
    this.#view = view;
    this.#self = self;
    this.#log = new EndpointLog(file, () => view.others());
    this.#onExpired = onExpired;
  }

  /**
   * Loads the cache file into the endpoint index. Call this method before gossip starts. An
   * unreadable file counts as empty.
   */
  async load(): Promise<void> {
    for (const [node, entries] of await this.#log.read()) {
      if (entries.size === 0 || node === this.#self) continue;
      this.#cachedNodes.set(node, new Set(entries.keys()));
      const added = Array.from(entries, ([key, value]) => ({ key, value }));
      this.#view.change({ node, added, changed: [], removed: [] });
    }
    if (this.#cachedNodes.size === 0) return;
    this.#expiry = setTimeout(() => {
      for (const node of this.#cachedNodes.keys()) this.#forget(node);
      this.#onExpired();
    }, EXPIRY_MS);
  }

  /** Checks whether a node's endpoints still come from the cache file rather than from gossip. */
  isCached(node: string): boolean {
    return this.#cachedNodes.has(node);
  }

  /**
   * Applies a gossiped change of any node's endpoints, including this node's. A complete record
   * replaces that node's endpoints from the cache file.
   */
  change(change: EndpointChange): void {
    if (change.isPartial) {
      const cached = this.#cachedNodes.get(change.node);
      for (const { key } of [...change.added, ...change.changed]) cached?.delete(key);
    } else this.#forget(change.node);
    this.#view.change(change);
    if (change.node !== this.#self) this.#log.append(change);
  }

  /**
   * Applies a member's new gossip state, such as suspect or dead, to the endpoint index and the
   * cache.
   */
  setMember(node: string, state: MemberState): void {
    if (state === 'dead' || state === 'left') this.#forget(node);
    this.#view.suspect(node, state === 'suspect');
  }

  /** Flushes pending changes to the cache file. */
  async close(): Promise<void> {
    clearTimeout(this.#expiry);
    await this.#log.close();
  }

  #forget(node: string): void {
    const removed = [...(this.#cachedNodes.get(node) ?? [])];
    if (!this.#cachedNodes.delete(node)) return;
    const change = { node, added: [], changed: [], removed };
    this.#view.change(change);
    this.#log.append(change);
  }
}

/**
 * Append-only cache file of the peers' endpoint announcements: a snapshot of all entries, followed
 * by each later change. A write costs only the size of the change. A killed agent loses only the
 * most recent changes.
 *
 * The file is BOUNDED to about twice the size of a snapshot. At that size, a new snapshot replaces
 * the file.
 */
class EndpointLog {
  readonly #path: string;
  readonly #sparePath: string | undefined;
  readonly #snapshot: () => Iterable<VisibleEntry>;
  #pending: Line[] = [];
  #timer: NodeJS.Timeout | undefined;
  #writing: Promise<void> = Promise.resolve();
  /**
   * Size of the snapshot at the start of the cache file, in characters. Undefined if the next write
   * must start a new snapshot.
   */
  #snapshotChars: number | undefined;
  #changesChars = 0;

  /**
   * @param snapshot - Returns all current endpoint table entries of the peers. The entries may
   *   change during iteration, provided that {@link append} receives each change.
   */
  constructor({ path, spareFd }: CacheFile, snapshot: () => Iterable<VisibleEntry>) {
    this.#path = path;
    this.#sparePath = spareFd === undefined ? undefined : `/proc/self/fd/${spareFd}`;
    this.#snapshot = snapshot;
  }

  /**
   * Reads the endpoint table entries from the cache file, grouped by node. An unreadable file
   * counts as empty.
   */
  async read(): Promise<Map<string, Map<string, Json>>> {
    const nodes = new Map<string, Map<string, Json>>();
    try {
      const path = existsSync(this.#path) ? this.#path : (this.#sparePath ?? this.#path);
      for (const text of await readLines(path)) {
        const line = lineSchema.parse(JSON.parse(text));
        const entries = nodes.get(line.node) ?? new Map<string, Json>();
        nodes.set(line.node, entries);
        if ('value' in line) entries.set(line.key, line.value);
        else if (line.key === undefined) nodes.delete(line.node);
        else entries.delete(line.key);
      }
    } catch {
      return new Map();
    }
    return nodes;
  }

  /** Queues a change of a node's endpoints for writing to the cache file. */
  append({ node, added, changed, removed }: EndpointChange): void {
    for (const { key, value } of added) this.#add({ node, key, value });
    for (const { key, value } of changed) this.#add({ node, key, value });
    for (const key of removed) this.#add({ node, key, isGone: true });
  }

  /** Flushes pending changes to the cache file. */
  async close(): Promise<void> {
    this.#flush();
    await this.#writing;
  }

  #add(line: Line): void {
    this.#pending.push(line);
    this.#timer ??= setTimeout(() => this.#flush(), WRITE_DELAY_MS);
  }

  #flush(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#writing = this.#writing.then(() => this.#write());
  }

  async #write(): Promise<void> {
    const lines = this.#pending;
    if (lines.length === 0) return;
    this.#pending = [];
    const snapshotChars = this.#snapshotChars;
    const isFull =
      snapshotChars !== undefined &&
      this.#changesChars > Math.max(snapshotChars, CHANGES_CHARS_MIN);
    this.#snapshotChars = undefined; // After a failed write, rewrite the whole cache file.
    try {
      if (snapshotChars === undefined || isFull) {
        this.#snapshotChars = await replaceLines(this.#path, this.#entryLines());
        this.#changesChars = 0;
      } else {
        const texts = lines.map((line) => JSON.stringify(line));
        this.#changesChars += appendLines(this.#path, texts);
        this.#snapshotChars = snapshotChars;
      }
    } catch {
      // The next change tries the file again. The cache only smooths a restart, so nothing fails.
      await this.#writeSpare().catch(() => {});
    }
  }

  /** Writes a snapshot to the spare, and removes the outdated file. */
  async #writeSpare(): Promise<void> {
    if (this.#sparePath === undefined) return;
    writeFileSync(this.#sparePath, Array.from(this.#entryLines(), (line) => `${line}\n`).join(''));
    await removeFile(this.#path);
  }

  *#entryLines(): Generator<string> {
    for (const { node, key, value } of this.#snapshot()) {
      yield JSON.stringify({ node, key, value });
    }
  }
}
