import { mkdir, readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { unfinishedPath } from '../io/replace-file.ts';
import { type BackupSource, writeBackup } from './backup.ts';

/** Retention and intervals of automatic backups. */
export interface BackupSchedule {
  /** Number of backups to keep, at least 1. */
  readonly keep: number;
  /** Maximum interval between automatic backups. */
  readonly intervalMs: number;
  /** Interval between the first two backups. It doubles up to `intervalMs`, its default. */
  readonly firstIntervalMs?: number;
}

export interface BackupName {
  readonly clusterId: string;
  readonly atMs: number;
  readonly revision: number;
}

/** Backup files to write and remove in one run of the backup rotation. */
export interface BackupPlan {
  /** The name of the backup to write; undefined if none is due. */
  readonly write: string | undefined;
  /** File names of the old backups to remove after the new backup is written. */
  readonly remove: readonly string[];
}

const SUFFIX = '.weft-backup';
/** Names such as `q1w2e3-20260102T030405Z-7.weft-backup`. Those of a cluster sort by time. */
const NAME = /^(?<id>.+)-(?<date>\d{8})T(?<time>\d{6})Z-(?<revision>\d+)\.weft-backup$/;

export function formatBackupName({ clusterId, atMs, revision }: BackupName): string {
  const time = new Date(atMs).toISOString().replace(/[-:]|\.\d+/g, '');
  return `${clusterId}-${time}-${revision}${SUFFIX}`;
}

/** The time has a precision of one second. Returns undefined for other file names. */
export function parseBackupName(name: string): BackupName | undefined {
  const { id = '', date = '', time = '', revision } = NAME.exec(name)?.groups ?? {};
  const atMs = Date.parse(
    `${date.replace(/(....)(..)(..)/, '$1-$2-$3')}T${time.replace(/(..)(..)(..)/, '$1:$2:$3')}Z`,
  );
  return Number.isNaN(atMs) ? undefined : { clusterId: id, atMs, revision: Number(revision) };
}

/**
 * Decides whether to write a new backup, and which old backups to remove. A backup is due if the
 * cluster state has changed and the newest backup is at least one interval old. A new cluster
 * changes most, so it has the shortest intervals.
 *
 * @param now - Cluster ID, time and revision of a backup written now.
 * @param names - All file names in the directory. Files of other clusters and programs are ignored.
 */
export function planBackup(
  { keep, intervalMs, firstIntervalMs = intervalMs }: BackupSchedule,
  now: BackupName,
  names: readonly string[],
): BackupPlan {
  // A backup from the future means that the clock was set back. Treat it as the oldest.
  const order = ({ atMs }: BackupName): number => (atMs <= now.atMs ? atMs : 0);
  const existing = names
    .flatMap((name) => {
      const parsed = parseBackupName(name);
      return parsed?.clusterId === now.clusterId ? [{ name, ...parsed }] : [];
    })
    .sort((a, b) => order(b) - order(a) || b.revision - a.revision);
  const [newest] = existing;
  const oldest = existing.at(-1);
  const spanMs = newest && oldest ? order(newest) - order(oldest) : 0;
  const waitMs = Math.min(Math.max(spanMs, firstIntervalMs), intervalMs);
  const isRecent = newest !== undefined && now.atMs - order(newest) < waitMs;
  const isDue = newest?.revision !== now.revision && !isRecent;
  const kept = Math.max(1, keep) - (isDue ? 1 : 0);
  return {
    write: isDue ? formatBackupName(now) : undefined,
    remove: existing.slice(kept).map(({ name }) => name),
  };
}

/** Rotating set of one cluster's backups in a directory, following a {@link BackupSchedule}. */
export class RotatingBackups {
  readonly #directory: string;
  readonly #schedule: BackupSchedule;

  constructor(directory: string, schedule: BackupSchedule) {
    this.#directory = directory;
    this.#schedule = schedule;
  }

  /**
   * Writes a backup if one is due, then removes the oldest backups. Removes nothing if the write
   * fails. Call more often than the backup interval, and never concurrently.
   *
   * @param revision - Latest store revision known to the caller.
   * @returns the path of the new backup; undefined if none was due
   * @throws {StoreError} if {@link writeBackup} cannot produce the backup
   * @throws {Error} if a file operation fails
   */
  async run(revision: number, source: BackupSource): Promise<string | undefined> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    const { clusterId, nowMs: atMs } = source;
    const names = await readdir(this.#directory);
    const plan = planBackup(this.#schedule, { clusterId, atMs, revision }, names);
    const path = plan.write && join(this.#directory, plan.write);
    if (path !== undefined) await writeBackup(path, source);
    // Remove the partial backups of a crash. Names are unique, so nothing would overwrite them.
    const unfinished = names.filter((name) => isUnfinished(name, clusterId));
    for (const name of [...plan.remove, ...unfinished]) await rm(join(this.#directory, name));
    return path;
  }
}

function isUnfinished(name: string, clusterId: string): boolean {
  const finished = name.slice(0, -unfinishedPath('').length);
  return name === unfinishedPath(finished) && parseBackupName(finished)?.clusterId === clusterId;
}
