import { statfsSync, statSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { FLOW_CAPACITY } from '../../dataplane/data-plane.ts';
import { replaceFile } from '../../io/replace-file.ts';
import { flowTableBytes } from '../../routing-mesh/flow-table.ts';

const MIB = 1024 * 1024;
/** Unit of `blocks` in stat(2). */
const BLOCK_BYTES = 512;

/** Path of a node's flow table. */
export function flowFileIn(runDirectory: string): string {
  return `${runDirectory}/flows`;
}

/**
 * Checks that the flow table can grow to its full size. The kernel ends the agent (SIGBUS) when the file system has no
 * room for a flow.
 *
 * @returns the problem and what to do; undefined if there is room
 */
export function flowFileProblem(runDirectory: string): string | undefined {
  const path = flowFileIn(runDirectory);
  const file = statSync(path, { throwIfNoEntry: false });
  if (file === undefined) return undefined; // this host is in no cluster
  const { blocks, bavail, bsize } = statfsSync(runDirectory);
  const isUnlimited = blocks === 0; // tmpfs with size=0
  const neededBytes = flowTableBytes(FLOW_CAPACITY) - file.blocks * BLOCK_BYTES;
  if (isUnlimited || bavail * bsize >= neededBytes) return undefined;
  const [free, needed] = [bavail * bsize, neededBytes].map((bytes) => Math.ceil(bytes / MIB));
  return `The file system of ${runDirectory} is almost full: ${free} MiB are free, and ${path} can need ${needed} MiB more. Without them the agent ends: make room`;
}

/**
 * Chooses the gossip generation of an agent that starts: above all earlier ones, or other nodes would take its messages
 * for old ones. The clock alone is not enough, because it can be set back. The state directory may be read-only or full,
 * so the run directory keeps the generation, too.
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
  await replaceFile(path, `${generation}\n`).catch(() => {}); // the identity file has it as a rule
  return generation;
}
