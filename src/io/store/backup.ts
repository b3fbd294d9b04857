import type { Store } from '../../core/store.ts';
import { StoreError } from '../../core/store-error.ts';
import { replaceFile } from '../replace-file.ts';
import { BackupError } from './backup-error.ts';
import {
  BackupDigest,
  type BackupHeader,
  formatEntry,
  formatHeader,
  formatTrailer,
  parseEntry,
  readBackupLines,
} from './backup-format.ts';
import { type CopiedEntry, checkFinished, fillStore } from './copy.ts';
import { ValueSealing } from './sealed.ts';
import type { StateKeyFile } from './state-key.ts';
import { unwrapKey, wrapKey } from './wrapped-key.ts';

/** Lines are gathered to about so many characters for one write. */
const CHUNK_CHARS = 64 * 1024;

/** What a backup is made of. */
export interface BackupSource {
  /** The one underneath the {@link SealedStore}: values leave it as they lie there. */
  readonly store: Store;
  /** 32 bytes, which open the values. */
  readonly stateKey: Uint8Array;
  readonly clusterId: string;
  /** Wall-clock time. */
  readonly nowMs: number;
  /**
   * What opens the backup: the unlock key of managers that are locked, or a passphrase. Without one the state
   * key lies in it as it is, as in a copy of a manager's state directory: whoever has the backup can read all
   * secrets of the cluster, and those of later in any copy of the store.
   */
  readonly secret?: string;
}

/**
 * The text of a backup, in parts: for a file ({@link writeBackup}) or whoever fetches it. Each entry is opened
 * before it is written, so that a backup that comes to its end can be restored.
 *
 * @throws {StoreError} STORE_SEALED if the state key does not open an entry; UNLOCK_KEY_MALFORMED;
 *   STORE_UNFINISHED; and as the store does
 */
export async function* formatBackup(source: BackupSource): AsyncGenerator<string> {
  const { store, stateKey, clusterId, nowMs, secret } = source;
  const wrapped = await wrapKey(stateKey, secret);
  await checkFinished(store);
  const { entries, revision } = await store.list('');
  const time = new Date(nowMs).toISOString();
  const sealing = new ValueSealing(stateKey);
  const digest = new BackupDigest();
  let chunk = formatHeader({ time, clusterId, revision, stateKey: wrapped });
  digest.add(chunk);
  for (const { key, value } of entries) {
    const line = formatEntry(key, sealing.check(key, value));
    digest.add(line);
    chunk += line;
    if (chunk.length < CHUNK_CHARS) continue;
    yield chunk;
    chunk = '';
  }
  yield chunk + formatTrailer(digest.finish(), stateKey);
}

/**
 * Writes a backup to a file for its owner alone, which is whole and durable when this resolves. Before, there is
 * no file, or the one that was there.
 *
 * @throws {StoreError} as {@link formatBackup}
 * @throws {Error} of the system
 */
export async function writeBackup(path: string, source: BackupSource): Promise<void> {
  await replaceFile(path, formatBackup(source));
}

/** A backup that was read to its end and is as it was written. */
export interface Backup extends Omit<BackupHeader, 'stateKey'> {
  readonly path: string;
  readonly stateKey: Uint8Array;
  /** The unlock key that opened it: the managers of this cluster are locked. */
  readonly unlockKey?: string;
  readonly entries: number;
  /** Its last line: that of no other backup. */
  readonly end: string;
}

/**
 * Reads a backup, and verifies every byte of it. What comes from a stream is saved to a file first
 * ({@link replaceFile}): it is read again when it is restored.
 *
 * @param secret - As it was for {@link BackupSource}. Not looked at if the backup is not locked.
 * @throws {BackupError} with any code; the message says what to do
 */
export async function readBackup(path: string, secret?: string): Promise<Backup> {
  let header: BackupHeader | undefined;
  for await (const line of readBackupLines(path)) {
    if (line.kind === 'header') header = line.header;
    if (line.kind !== 'end' || header === undefined) continue;
    // Only now is a key that does not open certainly the wrong one.
    const stateKey = await openKey(path, header, secret);
    if (line.line !== formatTrailer(line.sum, stateKey)) {
      const reason = 'somebody without its state key has changed it';
      throw new BackupError({ code: 'BACKUP_DAMAGED', path, reason });
    }
    const { time, clusterId, revision } = header;
    const isUnlocked = header.stateKey.lock === 'unlock-key' && secret !== undefined;
    return {
      path,
      time,
      clusterId,
      revision,
      stateKey,
      ...(isUnlocked && { unlockKey: secret }),
      entries: line.sum.entries,
      end: line.line,
    };
  }
  throw new BackupError({ code: 'BACKUP_FOREIGN', path });
}

/** Where a backup is restored to. */
export interface RestoreTarget {
  /** Empty, and to be the one underneath the {@link SealedStore}. */
  readonly store: Store;
  /** Gets the backup's state key, locked if the backup's managers were. */
  readonly stateKeyFile: StateKeyFile;
}

/**
 * Restores a backup. After a failure or a crash it can be done again, and {@link checkFinished} refuses the store
 * until then.
 *
 * @throws {StoreError} STORE_NOT_EMPTY, or STATE_KEY_UNUSABLE if the file has another key
 * @throws {BackupError} BACKUP_DAMAGED if the file is not the same any more
 */
export async function restoreBackup(backup: Backup, target: RestoreTarget): Promise<void> {
  const { stateKey: key, unlockKey } = backup;
  const entries = async function* (): AsyncGenerator<CopiedEntry> {
    // The store is empty and marked as unfinished by now: no other key can have belonged to it.
    await target.stateKeyFile.create({ key, ...(unlockKey !== undefined && { unlockKey }) });
    yield* readEntries(backup);
  };
  await fillStore(target.store, entries());
}

async function* readEntries({ path, end }: Backup): AsyncGenerator<CopiedEntry> {
  for await (const line of readBackupLines(path)) {
    if (line.kind === 'entry') yield parseEntry(path, line.json);
    if (line.kind !== 'end' || line.line === end) continue;
    throw new BackupError({ code: 'BACKUP_DAMAGED', path, reason: 'it was replaced meanwhile' });
  }
}

async function openKey(path: string, header: BackupHeader, secret?: string): Promise<Uint8Array> {
  const { stateKey } = header;
  if (stateKey.lock === 'none') return await unwrapKey(stateKey);
  const { lock } = stateKey;
  if (secret === undefined) throw new BackupError({ code: 'BACKUP_LOCKED', path, lock });
  try {
    return await unwrapKey(stateKey, secret);
  } catch (error) {
    if (!(error instanceof StoreError)) throw error;
    throw new BackupError({ code: 'BACKUP_KEY_WRONG', path, lock }, { cause: error });
  }
}
