import { mkdir, readdir, rename, rm } from 'node:fs/promises';
import { z } from 'zod';
import { parseBackupName } from '../../io/store/rotating-backups.ts';
import { StateKeyFile } from '../../io/store/state-key.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import { type RecoveredSide, recoveredSideSchema } from '../../manager/protocol/recovery.ts';
import { type StateSettings, stateSettingsSchema } from './manager-state.ts';

/** Files and directories that make up the state; backups are not among them. */
const STATE_FILES = ['state.key', 'state.db', 'state.db-wal', 'state.db-shm', 'etcd'] as const;
/** Files that say where the state is, and who has it. */
const SETTINGS_FILES = ['managers.json', 'state.json', 'superseded.json', 'forcing'] as const;
/** Marks a state that is being made or removed: nobody misses it if that does not end. */
const INCOMPLETE = 'incomplete';

/** What a manager keeps on its host's disk: how to get at the cluster's state, and perhaps that itself. */
export class ManagerFiles {
  readonly directory: string;
  /** The key that opens the state. */
  readonly stateKey: StateKeyFile;
  /** Recovered cluster in whose favour this host has stopped managing with this state. */
  readonly superseded: VersionedFile<RecoveredSide>;
  /** Mark of a `--force-new-cluster` that has begun and not finished. */
  readonly forcing: VersionedFile<object>;
  readonly #settings: VersionedFile<StateSettings>;
  readonly #incomplete: VersionedFile<object>;

  /** @param stateDirectory - The agent's. */
  constructor(stateDirectory: string) {
    this.directory = `${stateDirectory}/manager`;
    this.stateKey = new StateKeyFile(`${this.directory}/state.key`);
    const settings = { schema: stateSettingsSchema, migrations: [] };
    this.#settings = new VersionedFile(`${this.directory}/state.json`, settings);
    const side = { schema: recoveredSideSchema, migrations: [] };
    this.superseded = new VersionedFile(`${this.directory}/superseded.json`, side);
    const mark = { schema: z.object({}), migrations: [] };
    this.forcing = new VersionedFile(`${this.directory}/forcing`, mark);
    this.#incomplete = new VersionedFile(`${this.directory}/${INCOMPLETE}`, mark);
  }

  /** The state of a cluster with one manager. */
  get stateFile(): string {
    return `${this.directory}/state.db`;
  }

  /** The data of this manager's etcd member. */
  get memberDirectory(): string {
    return `${this.directory}/etcd`;
  }

  get backupDirectory(): string {
    return `${this.directory}/backups`;
  }

  get peersFile(): string {
    return `${this.directory}/managers.json`;
  }

  /** Reads the place of the state. @throws {FileError} if the file is damaged */
  async settings(): Promise<StateSettings> {
    return (await this.#settings.read()) ?? { kind: 'file' };
  }

  async setSettings(settings: StateSettings): Promise<void> {
    await this.#settings.write(settings);
  }

  /** Says whether there is a state that somebody may miss. */
  async hasState(): Promise<boolean> {
    const names = await this.#names();
    if (names.includes(INCOMPLETE)) return false;
    return [...STATE_FILES, ...SETTINGS_FILES].some((name) => names.includes(name));
  }

  /** Notes that a state is being made. {@link erase} may remove it until {@link setComplete}. */
  async setIncomplete(): Promise<void> {
    await this.#incomplete.write({});
  }

  /** Notes that the cluster has a node, and its state is needed from now on. */
  async setComplete(): Promise<void> {
    await this.#incomplete.remove();
  }

  /** The newest backup on this host; undefined if there is none. */
  async newestBackup(): Promise<{ readonly path: string; readonly atMs: number } | undefined> {
    const names = await readdir(this.backupDirectory).catch(() => []);
    const [newest] = names
      .flatMap((name) => {
        const parsed = parseBackupName(name);
        return parsed === undefined ? [] : [{ path: `${this.backupDirectory}/${name}`, ...parsed }];
      })
      .sort((a, b) => b.atMs - a.atMs || b.revision - a.revision);
    return newest;
  }

  /**
   * Moves the state to a directory of its own, so that another one can take its place.
   *
   * @returns the directory
   */
  async setAside(nowMs: number): Promise<string> {
    const time = new Date(nowMs).toISOString().replace(/[-:]|\.\d+/g, '');
    const aside = `${this.directory}/replaced-${time}`;
    await mkdir(aside, { recursive: true, mode: 0o700 });
    await this.#move(this.directory, aside);
    this.stateKey.forget();
    return aside;
  }

  /** Undoes {@link setAside}. */
  async putBack(aside: string): Promise<void> {
    await this.#move(aside, this.directory);
    await rm(aside, { recursive: true });
  }

  /** Removes all of it but backups: whoever ends a cluster by mistake has them. */
  async erase(): Promise<void> {
    if (await this.hasState()) {
      // A full disk must not keep anybody from removing files.
      await this.setIncomplete().catch(() => {});
    }
    await this.stateKey.remove();
    for (const name of [...STATE_FILES, ...SETTINGS_FILES]) {
      await rm(`${this.directory}/${name}`, { recursive: true, force: true });
    }
    await this.setComplete();
  }

  /** The state is elsewhere by now. */
  async removeStateFile(): Promise<void> {
    for (const suffix of ['', '-wal', '-shm']) await rm(this.stateFile + suffix, { force: true });
  }

  async #names(): Promise<readonly string[]> {
    return await readdir(this.directory).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return [];
      throw error;
    });
  }

  async #move(from: string, to: string): Promise<void> {
    for (const name of [...STATE_FILES, ...SETTINGS_FILES]) {
      await rename(`${from}/${name}`, `${to}/${name}`).catch((error: NodeJS.ErrnoException) => {
        if (error.code !== 'ENOENT') throw error;
      });
    }
  }
}
