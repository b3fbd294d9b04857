import type { ChildProcess } from 'node:child_process';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';

/** Maximum length of a program's output in an error message. */
const TAIL_CHARACTERS = 2_000;

/**
 * Starts a program that runs until the lab closes, and waits until its output matches `ready`.
 * Reads and discards later output, so that the program never blocks on a full pipe.
 *
 * @throws {Error} with the program's output if the program exits before it is ready
 */
export async function startDaemon(
  lab: Lab,
  netns: string | LabHost,
  command: readonly string[],
  ready: Pick<RegExp, 'test'>,
): Promise<ChildProcess> {
  const child = lab.spawn(netns, command);
  let tail = '';
  await new Promise<void>((resolve, reject) => {
    for (const stream of [child.stdout, child.stderr]) {
      stream?.on('data', (chunk) => {
        tail = (tail + String(chunk)).slice(-TAIL_CHARACTERS);
        if (ready.test(tail)) resolve();
      });
    }
    child.once('error', reject);
    child.once('exit', () => reject(new Error(`${command.join(' ')} exited: ${tail.trim()}`)));
  });
  return child;
}
