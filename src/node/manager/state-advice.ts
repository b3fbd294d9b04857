import { StoreError, type StoreErrorDetail } from '../../core/store-error.ts';
import { FileError } from '../../io/file-error.ts';
import { readBackupLines } from '../../io/store/backup-format.ts';
import type { ManagerFiles } from './manager-files.ts';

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
