import { writeFileSync } from 'node:fs';
import * as z from 'zod';
import type { Loop, Scope } from '../../core/scope.ts';
import { Serial } from '../../core/serial.ts';
import type { Json } from '../../core/store.ts';
import type { EndpointChange } from '../../gossip/effects.ts';
import type { MemberState } from '../../gossip/member.ts';
import type { Disk } from '../../io/disk.ts';
import { type GraceTimes, graceTimesOf } from '../../protocol/options/cluster-labels.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';
import type { EndpointIndex, VisibleEntry } from './endpoint-index.ts';
import { appendLines, readLines, replaceLines } from './line-file.ts';

/** Timeout for gossip to report a node from the cache file. The node then counts as silent. */
const REPORT_MS = 15_000;

/** Interval in which the cache counts time. A stall of this agent thus counts as one interval. */
const TICK_MS = 1_000;

/** Delay for batching endpoint changes before they are written to the cache file. */
const WRITE_DELAY_MS = 250;

/** Minimum size of the appended changes before the file is compacted. */
const CHANGES_CHARS_MIN = 65_536;

/** Line of the file: an announced entry, a deleted entry, or (without `key`) a deleted node. */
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

/** Nodes of the cluster, and those that are down, as the connected leader has sent them. */
export type Verdicts = Pick<AssignmentSet, 'liveness'> & {
  readonly nodes: readonly { readonly id: string }[];
};

/** Entries of one node that the index has, although gossip does not show them. */
interface Kept {
  readonly keys: Set<string>;
  /** Time since the node fell silent or was loaded, counted while no leader judges the node. */
  waitedMs: number;
  isSilent: boolean;
}

export interface EndpointCacheDeps {
  readonly disk: Disk;
  readonly scope: Scope;
  readonly view: EndpointIndex;
  /** Returns the cluster's grace times, if a leader has ever sent them. */
  readonly graceTimes: () => GraceTimes | undefined;
  /** Called after a timer or a verdict has changed the index. */
  readonly onChanged: () => void;
}

/**
 * Cache of the peers' announcements between gossip and the endpoint index. Keeps the entries of a
 * node that gossip does not show, so that open flows continue. Gossip does not show a dead member,
 * and shows no peer right after an agent restart. A file carries the entries across that restart.
 *
 * Only a fact removes the entries: the node leaves, its complete record lacks them, or the leader
 * has given the node up. Without a leader's verdicts, a grace time takes their place.
 */
export class EndpointCache {
  readonly #deps: EndpointCacheDeps;
  readonly #view: EndpointIndex;
  readonly #log: EndpointLog;
  /** Kept entries by node. The map is BOUNDED by the nodes that gossip has shown. */
  readonly #kept = new Map<string, Kept>();
  #verdicts: Verdicts | undefined;
  readonly #ticks: Loop;

  constructor(deps: EndpointCacheDeps, file: CacheFile) {
    this.#deps = deps;
    this.#view = deps.view;
    this.#log = new EndpointLog(deps, file, () => deps.view.others());
    this.#ticks = deps.scope.loop('endpoint cache', () => this.#tick());
  }

  /** Loads the file into the index, before gossip starts. An unreadable file counts as empty. */
  async load(): Promise<void> {
    for (const [node, entries] of await this.#log.read()) {
      if (entries.size === 0 || node === this.#view.self) continue;
      this.#keep(node, entries.keys());
      const added = Array.from(entries, ([key, value]) => ({ key, value }));
      this.#view.change({ node, added, changed: [], removed: [] });
    }
  }

  /** Checks whether some endpoints of a node come from the cache rather than from gossip. */
  isCached(node: string): boolean {
    return this.#kept.has(node);
  }

  /** Applies a change of any node, also this one. A complete record replaces kept entries. */
  change(change: EndpointChange): void {
    const { node, added, changed, removed } = change;
    if (change.isSilent) {
      // An ejection is itself a guess, which a silent node cannot withdraw.
      const ejections = this.#view.ejections.keysOf(node);
      this.#apply({ node, added: [], changed: [], removed: ejections });
      this.#silence(node, this.#keep(node, removed));
      return;
    }
    const kept = this.#kept.get(node);
    if (kept !== undefined && change.isPartial) {
      for (const { key } of [...added, ...changed]) kept.keys.delete(key);
      kept.waitedMs = 0;
      kept.isSilent = false;
      this.#view.silence(node, false);
    } else this.#forget(node);
    this.#apply(change);
  }

  /** Applies a member's new gossip state, such as suspect or dead, to the endpoint index. */
  setMember(node: string, state: MemberState): void {
    const kept = this.#kept.get(node);
    if (state === 'left') this.#forget(node);
    else if (state === 'dead' && kept !== undefined) this.#silence(node, kept);
    this.#view.suspect(node, state === 'suspect');
  }

  /**
   * Removes the silent nodes that the leader has given up, now and until the next call.
   *
   * @param verdicts - Undefined without a session, because old verdicts may no longer hold.
   */
  judge(verdicts: Verdicts | undefined): void {
    this.#verdicts = verdicts;
    const { size } = this.#kept;
    for (const [node, { isSilent }] of this.#kept) {
      if (isSilent && this.#isGivenUp(node)) this.#forget(node);
    }
    if (this.#kept.size < size) this.#deps.onChanged();
  }

  /** Writes the pending changes to the file now, as closing the scope does. */
  flush(): Promise<void> {
    return this.#log.flush();
  }

  #apply(change: EndpointChange): void {
    this.#view.change(change);
    if (change.node !== this.#view.self) this.#log.append(change);
  }

  #keep(node: string, keys: Iterable<string>): Kept {
    const kept = this.#kept.get(node) ?? { keys: new Set(), waitedMs: 0, isSilent: false };
    this.#kept.set(node, kept);
    for (const key of keys) kept.keys.add(key);
    this.#ticks.wake(TICK_MS);
    return kept;
  }

  #silence(node: string, kept: Kept): void {
    if (!kept.isSilent) kept.waitedMs = 0;
    kept.isSilent = true;
    if (this.#isGivenUp(node)) this.#forget(node);
    else this.#view.silence(node, true);
  }

  #isGivenUp(node: string): boolean {
    const { nodes, liveness } = this.#verdicts ?? {};
    const isRemoved = nodes?.every(({ id }) => id !== node) === true;
    return isRemoved || liveness?.downNodeIds.includes(node) === true;
  }

  #forget(node: string): void {
    const removed = [...(this.#kept.get(node)?.keys ?? [])];
    if (!this.#kept.delete(node)) return;
    this.#apply({ node, added: [], changed: [], removed });
    this.#view.silence(node, false);
  }

  #tick(): void {
    const graceMs = this.#graceMs();
    const isJudged = this.#verdicts?.liveness !== undefined;
    let isChanged = false;
    for (const [node, kept] of this.#kept) {
      kept.waitedMs = kept.isSilent && isJudged ? 0 : kept.waitedMs + TICK_MS;
      if (kept.waitedMs < (kept.isSilent ? Math.max(graceMs, TICK_MS) : REPORT_MS)) continue;
      if (kept.isSilent) this.#forget(node);
      else this.#silence(node, kept);
      isChanged = true;
    }
    if (this.#kept.size > 0) this.#ticks.wake(TICK_MS);
    if (isChanged) this.#deps.onChanged();
  }

  /** Returns the longest time for which a leader would keep the tasks of a silent node. */
  #graceMs(): number {
    const { restartGraceMs, silenceGraceMs, outageGraceMs } =
      this.#deps.graceTimes() ?? graceTimesOf();
    const silent = [...this.#kept.values()].filter(({ isSilent }) => isSilent).length;
    const isOutage = silent > 1 && 2 * silent > [...this.#view.vteps()].length;
    return Math.max(restartGraceMs, silenceGraceMs, isOutage ? outageGraceMs : 0);
  }
}

/**
 * Append-only file of the peers' announcements: a snapshot, then each change. A write costs only
 * the size of the change, and a killed agent loses only the latest changes. BOUNDED to about twice
 * a snapshot, at which a new snapshot replaces the file.
 */
class EndpointLog {
  readonly #disk: Disk;
  readonly #path: string;
  readonly #sparePath: string | undefined;
  readonly #snapshot: () => Iterable<VisibleEntry>;
  #pending: Line[] = [];
  readonly #flushes: Loop;
  readonly #writes = new Serial();
  /** Size of the file's snapshot. Undefined if the next write must start a new one. */
  #snapshotChars: number | undefined;
  #changesChars = 0;

  /** @param snapshot - May change during iteration, if {@link append} gets each change. */
  constructor(
    { scope, disk }: EndpointCacheDeps,
    { path, spareFd }: CacheFile,
    snapshot: () => Iterable<VisibleEntry>,
  ) {
    this.#disk = disk;
    this.#path = path;
    this.#sparePath = spareFd === undefined ? undefined : `/proc/self/fd/${spareFd}`;
    this.#snapshot = snapshot;
    scope.defer(() => this.flush());
    this.#flushes = scope.loop('endpoint cache file', () => this.flush());
  }

  /** Returns the entries by node. An unreadable file counts as empty. */
  async read(): Promise<Map<string, Map<string, Json>>> {
    const nodes = new Map<string, Map<string, Json>>();
    try {
      const lines =
        (await readLines(this.#disk, this.#path)) ??
        (await readLines(this.#disk, this.#sparePath ?? this.#path));
      for (const text of lines ?? []) {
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

  append({ node, added, changed, removed }: EndpointChange): void {
    for (const { key, value } of added) this.#add({ node, key, value });
    for (const { key, value } of changed) this.#add({ node, key, value });
    for (const key of removed) this.#add({ node, key, isGone: true });
  }

  flush(): Promise<void> {
    return this.#writes.run(() => this.#write());
  }

  #add(line: Line): void {
    this.#pending.push(line);
    this.#flushes.wake(WRITE_DELAY_MS);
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
        this.#snapshotChars = await replaceLines(this.#disk, this.#path, this.#entryLines());
        this.#changesChars = 0;
      } else {
        const texts = lines.map((line) => JSON.stringify(line));
        this.#changesChars += appendLines(this.#disk, this.#path, texts);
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
    await this.#disk.remove(this.#path);
  }

  *#entryLines(): Generator<string> {
    for (const { node, key, value } of this.#snapshot()) {
      yield JSON.stringify({ node, key, value });
    }
  }
}
