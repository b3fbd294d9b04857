import { readFile } from 'node:fs/promises';
import { replaceFile } from '../../io/replace-file.ts';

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
