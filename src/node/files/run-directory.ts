import { readdir, rm, rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import type { Log } from '../../core/capabilities.ts';

/** Names of the entries that can outlast the node. A partly written file has a suffix. */
const OWN_ENTRY =
  /^(?:(?:contents|etcd|task-files)$|flows$|generation|attachments\.json|endpoints\.jsonl|labelled-containers\.json|published-ports\.nft)/;

/**
 * Deletes the run directory of a node that was cleaned up. Keeps the directory if it has other
 * files, because `--run-dir` may name a shared directory.
 */
export async function removeRunDirectory(directory: string, log: Log): Promise<void> {
  try {
    for (const name of await readdir(directory)) {
      if (OWN_ENTRY.test(name)) await rm(join(directory, name), { recursive: true, force: true });
    }
    await rmdir(directory);
  } catch (error) {
    const files = await readdir(directory).catch(() => []);
    log.warn({ directory, files, error: String(error) }, 'cannot remove the run directory');
  }
}
