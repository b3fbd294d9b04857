import { mkdir, readdir, rename, rm } from 'node:fs/promises';
import { z } from 'zod';
import { StoreError, type StoreErrorDetail } from '../../core/store-error.ts';
import type { EtcdTls } from '../../io/etcd/etcd-endpoint.ts';
import { FileError } from '../../io/file-error.ts';
import { readBackupLines } from '../../io/store/backup-format.ts';
import { parseBackupName } from '../../io/store/rotating-backups.ts';
import { StateKeyFile } from '../../io/store/state-key.ts';
import { SavedValue, VersionedFile } from '../../io/versioned-file.ts';
import { type RecoveredSide, recoveredSideSchema } from '../../manager/protocol/recovery.ts';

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

/** Where etcd that others run keeps the cluster, and what it takes to get in. */
export interface EtcdSettings {
  readonly endpoints: readonly string[];
  /** What the cluster's keys begin with. */
  readonly prefix: string;
  readonly tls?: EtcdTls | undefined;
  readonly credentials?: { readonly user: string; readonly password: string } | undefined;
}

/** Where a cluster's state is. Secret: it may hold credentials. */
export type StateSettings =
  /** In a file of the only manager. */
  | { readonly kind: 'file' }
  /** In etcd, whose members weft runs beside the managers. */
  | { readonly kind: 'members' }
  /** In etcd that others run. */
  | ({ readonly kind: 'etcd' } & EtcdSettings);

/** A manager as the others reach it. */
export interface ManagerPeer {
  readonly nodeId: string;
  /** `host:port`. */
  readonly address: string;
}

/** Version 1 of the format; a list has no version. */
const peersSchema = z.array(z.object({ nodeId: z.string(), address: z.string() }));

/**
 * Who the cluster's managers are, on disk: when all of them start anew, they must find and know each other before
 * there is a state that could say so.
 */
export class ManagerPeers {
  readonly #file: SavedValue<readonly ManagerPeer[]>;
  #peers: readonly ManagerPeer[] = [];
  /** The file holds other managers than {@link ManagerPeers.all}. */
  #isUnsaved = false;

  private constructor(path: string) {
    this.#file = new SavedValue(path, () => this.#peers);
  }

  /** @throws {FileError} if the file is damaged, or of a newer weft */
  static async read(path: string): Promise<ManagerPeers> {
    const managers = new ManagerPeers(path);
    const { data } = peersSchema.safeParse((await managers.#file.read()) ?? []);
    if (data === undefined) {
      const reason = 'expected a list of managers, each with nodeId and address';
      throw new FileError({ code: 'FILE_DAMAGED', path, reason });
    }
    managers.#peers = data;
    return managers;
  }

  get all(): readonly ManagerPeer[] {
    return this.#peers;
  }

  /** `host:port` of a manager; undefined if the node is none. */
  addressOf(nodeId: string): string | undefined {
    return this.#peers.find((peer) => peer.nodeId === nodeId)?.address;
  }

  /** Takes the managers of the cluster. {@link ManagerPeers.save} writes them. */
  set(peers: readonly ManagerPeer[]): void {
    if (JSON.stringify(peers) === JSON.stringify(this.#peers)) return;
    this.#peers = peers;
    this.#isUnsaved = true;
  }

  /** Writes the file if it is out of date. @throws {FileError} DISK_REFUSES; call it again then */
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

/** Errors of a store after which only a backup helps. */
const DAMAGES: ReadonlySet<StoreErrorDetail['code']> = new Set([
  'STORE_MISSING',
  'STORE_CORRUPT',
  'STORE_FOREIGN',
  'STORE_SEALED',
  'STORE_UNFINISHED',
  'STATE_KEY_UNUSABLE',
]);

/** Says whether a state that fails with `error` is missing or damaged; otherwise the fault may pass. */
export function isDamage(error: unknown): boolean {
  if (error instanceof StoreError) return DAMAGES.has(error.detail.code);
  return error instanceof FileError && error.detail.code === 'FILE_DAMAGED';
}

/** Names the newest backup of this host's manager, and the command that restores it. */
export async function restoreAdvice(home: ManagerFiles): Promise<string> {
  const { kind } = await home.settings().catch(() => ({ kind: 'file' }) as const);
  const flag = kind === 'members' ? ' --ha' : '';
  const newest = await home.newestBackup();
  const others =
    kind === 'file'
      ? ''
      : 'If other managers of the cluster run, use "weft leave --force", and join them again. Otherwise: ';
  if (newest === undefined) {
    return `${others}There is no backup in ${home.backupDirectory}. Restore one from elsewhere: "weft init${flag} --restore FILE"`;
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
    // Whoever restores the backup is told what is wrong with it.
  }
  return false;
}

/** Reads {@link StateSettings}. */
export const stateSettingsSchema: z.ZodType<StateSettings> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('file') }),
  z.object({ kind: z.literal('members') }),
  z.object({
    kind: z.literal('etcd'),
    endpoints: z.array(z.string()).min(1),
    prefix: z.string(),
    tls: z
      .object({
        ca: z.string().exactOptional(),
        cert: z.string().exactOptional(),
        key: z.string().exactOptional(),
      })
      .optional(),
    credentials: z.object({ user: z.string(), password: z.string() }).optional(),
  }),
]);
