import { existsSync, statfsSync, statSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import type { Scope } from '../../core/scope.ts';
import { listTableFiles } from '../../dataplane/table-files.ts';
import { removeFile } from '../../io/json-file.ts';
import { replaceFile } from '../../io/replace-file.ts';

const WATCH_INTERVAL_MS = 5_000;
const MIB = 1024 * 1024;
/** Unit of `blocks` in stat(2). */
const BLOCK_BYTES = 512;

export function flowFileIn(runDirectory: string): string {
  return `${runDirectory}/flows`;
}

/** Deletes the connection table and the client table. */
export async function removeFlowFiles(runDirectory: string): Promise<void> {
  for (const { path } of tablesIn(runDirectory)) await removeFile(path);
}

/** Describes the problem and its remedy if the tables lack room for their full size. */
export function flowFileProblem(runDirectory: string): string | undefined {
  const tables = tablesIn(runDirectory);
  if (tables.length === 0) return undefined; // A host outside a cluster has no tables.
  const { blocks, bavail, bsize } = statfsSync(runDirectory);
  const isUnlimited = blocks === 0; // A tmpfs with size=0 has no limit.
  const neededBytes = tables.reduce((sum, table) => sum + missingBytes(table), 0);
  if (isUnlimited || bavail * bsize >= neededBytes) return undefined;
  const [free, needed] = [bavail * bsize, neededBytes].map((bytes) => Math.ceil(bytes / MIB));
  return `The file system of ${runDirectory} is almost full: ${free} MiB are free, and ${flowFileIn(runDirectory)} can need ${needed} MiB more. Free some space, or new containers may fail to start`;
}

/** Warns when the run directory begins to lack room, and when it is full. */
export function watchRoom(runDirectory: string, scope: Scope): void {
  let warned: 'never' | 'of lack' | 'of fullness' = 'never';
  const check = (): number => {
    const problem = flowFileProblem(runDirectory);
    if (problem === undefined) warned = 'never';
    else if (warned !== 'of fullness') {
      const isFull = statfsSync(runDirectory).bavail === 0 || hasMovedTable(runDirectory);
      const isNews = isFull || warned === 'never';
      if (isNews) scope.log.warn({ problem, isFull }, 'the run directory lacks room');
      warned = isFull ? 'of fullness' : 'of lack';
    }
    return WATCH_INTERVAL_MS;
  };
  scope.loop('room in the run directory', check).wake();
}

/** Checks whether a table has left its file, which frees some room. */
function hasMovedTable(runDirectory: string): boolean {
  return tablesIn(runDirectory).some(
    ({ path }) => statSync(path, { throwIfNoEntry: false })?.size === 0,
  );
}

function tablesIn(runDirectory: string): readonly { path: string; bytes: number }[] {
  return existsSync(runDirectory) ? listTableFiles(flowFileIn(runDirectory)) : [];
}

/** Returns the bytes that a sparse file can still allocate. 0 if the file does not exist. */
function missingBytes({ path, bytes }: { path: string; bytes: number }): number {
  const file = statSync(path, { throwIfNoEntry: false });
  return file === undefined ? 0 : Math.max(0, bytes - file.blocks * BLOCK_BYTES);
}

/**
 * Returns a gossip generation above all earlier ones, so that peers do not discard this agent's
 * messages as stale. A timestamp would not do, because the clock can be set back. Saves it in the
 * run directory, which stays writable when the disk is read-only or full.
 *
 * @param last - Generation in the node's identity file.
 */
export async function nextGeneration(
  runDirectory: string,
  last: number,
  nowMs: number,
): Promise<number> {
  const path = `${runDirectory}/generation`;
  const text = await readFile(path, 'utf8').catch(() => '');
  const ofBoot = /^\d{1,15}\n$/.test(text) ? Number(text) : 0;
  const generation = Math.max(nowMs, last + 1, ofBoot + 1);
  await replaceFile(path, `${generation}\n`).catch(() => {}); // Ignore a failed write, because the node's identity file also stores the gossip generation.
  return generation;
}
