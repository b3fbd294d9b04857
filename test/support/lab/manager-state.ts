import { copyFileSync, existsSync, mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { ManagerFiles } from '../../../src/host/manager/manager-files.ts';
import { SealedStore } from '../../../src/store/sealed.ts';
import { SqliteStore } from '../../../src/store/sqlite.ts';
import type { LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';

/**
 * Reads the SQLite cluster store of a single manager. Works on a copy, because the manager has
 * exclusive use of the file.
 *
 * @returns a snapshot that lists the stored values by key prefix
 */
export async function readState(
  lab: Lab,
  manager: LabAgent,
): Promise<{ readonly list: (prefix: string) => readonly unknown[] }> {
  const { stateFile, stateKey } = new ManagerFiles(manager.stateDirectory);
  const key = await stateKey.read();
  if (key?.kind !== 'open') throw new Error(`Cannot read the state of ${manager.host.name}`);
  const copy = mkdtempSync(join(lab.folder, 'store-'));
  const path = join(copy, 'state.db');
  try {
    for (const suffix of ['', '-wal']) {
      if (existsSync(stateFile + suffix)) copyFileSync(stateFile + suffix, path + suffix);
    }
    const store = new SealedStore(SqliteStore.open({ path, log: SILENT_LOG }), key.key);
    const { entries } = await store.list('');
    await store.close();
    return {
      list: (prefix) =>
        entries.flatMap(({ key, value }) => (key.startsWith(prefix) ? [value] : [])),
    };
  } finally {
    rmSync(copy, { recursive: true });
  }
}
