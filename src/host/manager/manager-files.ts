import { mkdir, readdir, rename, rm } from 'node:fs/promises';
import * as z from 'zod';
import type { Log } from '../../core/capabilities.ts';
import { isSameJson } from '../../core/json-values.ts';
import type { Infer } from '../../core/schemas.ts';
import { StoreError, type StoreErrorDetail } from '../../core/store-error.ts';
import { ignoreMissing, isFileDamage, tolerateDamage } from '../../io/file-error.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import { SavedValue, VersionedFile } from '../../io/versioned-file.ts';
import { type StateSettings, stateSettingsSchema } from '../../protocol/messages/invitation.ts';
import { type RecoveredSide, recoveredSideSchema } from '../../protocol/recovery.ts';
import { readBackupLines } from '../../store/backup-format.ts';
import { parseBackupName } from '../../store/rotating-backups.ts';
import { StateKeyFile } from '../../store/state-key.ts';

/** Files and directories that hold the cluster state. Backups are not included. */
const STATE_FILES = ['state.key', 'state.db', 'state.db-wal', 'state.db-shm', 'etcd'] as const;
/** Files with the store's location, its managers and the progress of a recovery. */
const SETTINGS_FILES = ['managers.json', 'state.json', 'superseded.json', 'forcing'] as const;
/** Marker file while the state is being created or deleted, and is thus safe to delete. */
const INCOMPLETE = 'incomplete';

/** Schema of `managers.json`, format 1. It is a bare list, so it has no version field. */
const peersSchema = z.array(z.object({ nodeId: z.string(), address: z.string() }));
/** A manager, with the `host:port` of its manager port. */
export type ManagerPeer = Infer<typeof peersSchema>[number];

/** Codes of store errors that only restoring a backup can fix. */
const DAMAGES: ReadonlySet<StoreErrorDetail['code']> = new Set([
  'STORE_MISSING',
  'STORE_CORRUPT',
  'STORE_FOREIGN',
  'STORE_SEALED',
  'STORE_UNFINISHED',
  'STATE_KEY_UNUSABLE',
]);

/** Files of a manager in the state directory. */
export class ManagerFiles {
  readonly directory: string;
  /** File of the key that encrypts the cluster state. */
  readonly stateKey: StateKeyFile;
  /** Record of a recovery on another host, which made this manager's state obsolete. */
  readonly superseded: VersionedFile<RecoveredSide>;
  /** Marker file of a `--force-new-cluster` that has started but not finished. */
  readonly forcing: VersionedFile<object>;
  readonly #settings: VersionedFile<StateSettings>;
  readonly #incomplete: VersionedFile<object>;

  constructor(stateDirectory: string) {
    this.directory = `${stateDirectory}/manager`;
    this.stateKey = new StateKeyFile(`${this.directory}/state.key`);
    const settings = { schema: stateSettingsSchema, migrations: [] };
    this.#settings = new VersionedFile(this.settingsFile, settings);
    const side = { schema: recoveredSideSchema, migrations: [] };
    this.superseded = new VersionedFile(`${this.directory}/superseded.json`, side);
    const mark = { schema: z.object({}), migrations: [] };
    this.forcing = new VersionedFile(`${this.directory}/forcing`, mark);
    this.#incomplete = new VersionedFile(`${this.directory}/${INCOMPLETE}`, mark);
  }

  get settingsFile(): string {
    return `${this.directory}/state.json`;
  }

  get stateFile(): string {
    return `${this.directory}/state.db`;
  }

  get memberDirectory(): string {
    return `${this.directory}/etcd`;
  }

  get backupDirectory(): string {
    return `${this.directory}/backups`;
  }

  get peersFile(): string {
    return `${this.directory}/managers.json`;
  }

  /** @throws {FileError} if the file is damaged */
  async settings(): Promise<StateSettings> {
    return (await this.#settings.read()) ?? { kind: 'file' };
  }

  async setSettings(settings: StateSettings): Promise<void> {
    await this.#settings.write(settings);
  }

  /** Checks whether this host holds a complete state, which no accident may delete. */
  async hasState(): Promise<boolean> {
    const names = await this.#names();
    if (names.includes(INCOMPLETE)) return false;
    return [...STATE_FILES, ...SETTINGS_FILES].some((name) => names.includes(name));
  }

  /** Marks the cluster state as incomplete, and thus safe to delete, until {@link setComplete}. */
  async setIncomplete(): Promise<void> {
    await this.#incomplete.write({});
  }

  /** Call this once a node has joined the new cluster. */
  async setComplete(): Promise<void> {
    await this.#incomplete.remove();
  }

  async newestBackup(): Promise<{ readonly path: string; readonly atMs: number } | undefined> {
    const names = await readdir(this.backupDirectory).catch(() => []);
    const backups = names
      .flatMap((name) => {
        const parsed = parseBackupName(name);
        return parsed === undefined ? [] : [{ path: `${this.backupDirectory}/${name}`, ...parsed }];
      })
      .sort((a, b) => b.atMs - a.atMs || b.revision - a.revision);
    // A date in the future is wrong, or this clock is. The revision then decides.
    const nowMs = SYSTEM_CLOCK.epochMs();
    const past = backups.find(({ atMs }) => atMs <= nowMs);
    return backups.find((one) => one === past || one.revision > (past?.revision ?? -1));
  }

  /** Moves the files of the state to a new subdirectory, and returns its path. */
  async setAside(nowMs: number): Promise<string> {
    const time = new Date(nowMs).toISOString().replace(/[-:]|\.\d+/g, '');
    const aside = `${this.directory}/replaced-${time}`;
    await mkdir(aside, { recursive: true, mode: 0o700 });
    await this.#move(this.directory, aside);
    this.stateKey.forget();
    return aside;
  }

  /** Moves the cluster state files back from the subdirectory that {@link setAside} created. */
  async putBack(aside: string): Promise<void> {
    await this.#move(aside, this.directory);
    await rm(aside, { recursive: true });
  }

  /** Deletes all files but the backups, which can restore a cluster deleted by mistake. */
  async erase(): Promise<void> {
    if (await this.hasState()) {
      // A full disk must not prevent the deletion.
      await this.setIncomplete().catch(() => {});
    }
    await this.stateKey.remove();
    for (const name of [...STATE_FILES, ...SETTINGS_FILES]) {
      await rm(`${this.directory}/${name}`, { recursive: true, force: true });
    }
    await this.setComplete();
  }

  /** Deletes the SQLite store after a migration to etcd. */
  async removeStateFile(): Promise<void> {
    for (const suffix of ['', '-wal', '-shm']) await rm(this.stateFile + suffix, { force: true });
  }

  async #names(): Promise<readonly string[]> {
    return (await readdir(this.directory).catch(ignoreMissing)) ?? [];
  }

  async #move(from: string, to: string): Promise<void> {
    for (const name of [...STATE_FILES, ...SETTINGS_FILES]) {
      await rename(`${from}/${name}`, `${to}/${name}`).catch(ignoreMissing);
    }
  }
}

/** Saved list of the managers. After a restart, they need it before the store is available. */
export class ManagerPeers {
  readonly #file: SavedValue<readonly ManagerPeer[]>;
  #peers: readonly ManagerPeer[] = [];
  #isUnsaved = false;
  #isLost = false;

  private constructor(path: string) {
    this.#file = new SavedValue(path, () => this.#peers);
  }

  /** @throws {FileError} if a newer weft wrote the file */
  static async read(path: string, log: Log): Promise<ManagerPeers> {
    const managers = new ManagerPeers(path);
    try {
      managers.#peers = (await managers.#file.readAs({ schema: peersSchema })) ?? [];
    } catch (error) {
      tolerateDamage(log, error);
      managers.#isLost = true;
    }
    return managers;
  }

  /** True from a damaged file until {@link set}. */
  get isLost(): boolean {
    return this.#isLost;
  }

  /** Uses a list in place of a lost one, without saving it. */
  assume(peers: readonly ManagerPeer[]): void {
    this.#peers = peers;
  }

  get all(): readonly ManagerPeer[] {
    return this.#peers;
  }

  addressOf(nodeId: string): string | undefined {
    return this.#peers.find((peer) => peer.nodeId === nodeId)?.address;
  }

  /** Replaces the list of managers in memory. {@link ManagerPeers.save} writes the list. */
  set(peers: readonly ManagerPeer[]): void {
    if (!this.#isLost && isSameJson(peers, this.#peers)) return;
    this.#isLost = false;
    this.#peers = peers;
    this.#isUnsaved = true;
  }

  /** @throws {FileError} DISK_REFUSES if the write fails; the next call retries it */
  async save(): Promise<void> {
    if (!this.#isUnsaved) return;
    this.#isUnsaved = false;
    try {
      await this.#file.save();
    } catch (error) {
      this.#isUnsaved = true;
      throw error;
    }
  }
}

/** Checks whether `error` means a missing or damaged state. Others may be temporary. */
function isDamage(error: unknown): boolean {
  if (error instanceof StoreError) return DAMAGES.has(error.detail.code);
  return isFileDamage(error);
}

/** Returns the remedy for a store that does not open, or undefined if `error` may be temporary. */
export async function damageAdvice(
  files: ManagerFiles,
  error: unknown,
): Promise<string | undefined> {
  if (!isDamage(error)) return undefined;
  if (!isFileDamage(error) || error.detail.path !== files.settingsFile)
    return await restoreAdvice(files);
  // Only the operator knows whether a store on this disk is the leftover of a migration.
  return (
    'The file only names the cluster store, so restore no backup. Copy it from another manager, or write ' +
    '{"kind":"file"} into it for SQLite, {"kind":"members"} for --ha, or ' +
    '{"kind":"etcd","endpoints":[…],"prefix":…} with any "tls" and "credentials" for your own etcd'
  );
}

export async function restoreAdvice(files: ManagerFiles): Promise<string> {
  const { kind } = await files.settings().catch(() => ({ kind: 'file' }) as const);
  const flag = kind === 'members' ? ' --ha' : '';
  const newest = await files.newestBackup();
  const others =
    kind === 'file'
      ? ''
      : 'If other managers of the cluster run, use "weft leave --force", and join them again. Otherwise: ';
  if (newest === undefined) {
    return `${others}There is no backup in ${files.backupDirectory}. Restore one from elsewhere: "weft init${flag} --restore FILE"`;
  }
  const { path, atMs } = newest;
  const time = `${new Date(atMs).toISOString().slice(0, 16).replace('T', ' ')} UTC`;
  const unlock = (await isLocked(path)) ? ' --unlock-key -' : '';
  return `${others}Restore the newest backup (${time}): "weft init${flag} --restore ${path}${unlock}"`;
}

async function isLocked(path: string): Promise<boolean> {
  try {
    for await (const line of readBackupLines(path)) {
      return line.kind === 'header' && line.header.stateKey.lock !== 'none';
    }
  } catch {
    // Ignore an unreadable backup here, because the restore command reports that error.
  }
  return false;
}
