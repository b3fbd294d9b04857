import { existsSync, statfsSync, statSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { clientFileOf } from '../../dataplane/client-file.ts';
import { CONNECTION_FILE_BYTES, connectionFileOf } from '../../dataplane/connection-file.ts';
import { FLOW_CAPACITY } from '../../dataplane/data-plane.ts';
import { removeFile } from '../../io/json-file.ts';
import { replaceFile } from '../../io/replace-file.ts';
import { CLIENT_TABLE_BYTES } from '../../routing-mesh/client-table.ts';
import { flowTableBytes } from '../../routing-mesh/flow-table.ts';

const MIB = 1024 * 1024;
/** Unit of `blocks` in stat(2). */
const BLOCK_BYTES = 512;

/** Returns the path of the memory-mapped file that holds a node's connection tracking table. */
export function flowFileIn(runDirectory: string): string {
  return `${runDirectory}/flows`;
}

/** Deletes the flow table, the connection table and the client table. */
export async function removeFlowFiles(runDirectory: string): Promise<void> {
  await removeFile(flowFileIn(runDirectory));
  await removeFile(connectionFileOf(flowFileIn(runDirectory)));
  await removeFile(clientFileOf(flowFileIn(runDirectory)));
}

/**
 * Checks that the file system has room for the memory-mapped flow table at its full size. Otherwise
 * a new flow can crash the agent with SIGBUS.
 *
 * @returns a message with the problem and its remedy; undefined if there is room
 */
export function flowFileProblem(runDirectory: string): string | undefined {
  const path = flowFileIn(runDirectory);
  if (!existsSync(path)) return undefined; // A host outside a cluster has no flow table.
  const { blocks, bavail, bsize } = statfsSync(runDirectory);
  const isUnlimited = blocks === 0; // A tmpfs with size=0 has no limit.
  const neededBytes =
    missingBytes(path, flowTableBytes(FLOW_CAPACITY)) +
    missingBytes(connectionFileOf(path), CONNECTION_FILE_BYTES) +
    missingBytes(clientFileOf(path), CLIENT_TABLE_BYTES);
  if (isUnlimited || bavail * bsize >= neededBytes) return undefined;
  const [free, needed] = [bavail * bsize, neededBytes].map((bytes) => Math.ceil(bytes / MIB));
  return `The file system of ${runDirectory} is almost full: ${free} MiB are free, and ${path} can need ${needed} MiB more. Free some space, or the agent may crash`;
}

/** Returns the bytes that a sparse file can still allocate. 0 if the file does not exist. */
function missingBytes(path: string, fullBytes: number): number {
  const file = statSync(path, { throwIfNoEntry: false });
  return file === undefined ? 0 : fullBytes - file.blocks * BLOCK_BYTES;
}

/**
 * Returns a gossip generation (restart counter) above all earlier ones, so that peers do not
 * discard this agent's messages as stale. A timestamp alone would not do, because the clock can be
 * set back.
 *
 * Saves the new generation in the run directory, which stays writable when the disk is read-only or
 * full.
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
