import type { FileHandle } from 'node:fs/promises';
import files from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';

type Step = (...given: unknown[]) => Promise<unknown>;

/**
 * Operations that change the disk: functions of `node:fs/promises`, followed by methods of an open
 * file.
 */
const STEPS = ['mkdir', 'open', 'rename', 'rm'] as const;
const HANDLE_STEPS = ['writeFile', 'sync', 'close'] as const;

/**
 * Runs `work` and simulates a crash after `count` file operations: the next operation never
 * returns. Earlier operations remain on disk, whether synced or not.
 *
 * @returns true if `work` finished before the crash
 */
export async function stoppedAfter(count: number, work: () => Promise<unknown>): Promise<boolean> {
  const { promise: stopped, resolve: stop } = Promise.withResolvers<boolean>();
  const probe = await files.open('/dev/null');
  const opened = new Set<FileHandle>([probe]);
  let left = count;
  const replace = (owner: object, name: string): (() => void) => {
    const steps = owner as Record<string, Step>;
    const original = steps[name] as Step;
    steps[name] = async function (this: unknown, ...given) {
      if (left === 0) {
        stop(false);
        return await new Promise(() => {});
      }
      left -= 1;
      const result = await original.apply(this, given);
      if (name === 'open') opened.add(result as FileHandle);
      if (name === 'close') opened.delete(this as FileHandle);
      return result;
    };
    return () => {
      steps[name] = original;
    };
  };
  const restores = [
    ...STEPS.map((name) => replace(files, name)),
    ...HANDLE_STEPS.map((name) => replace(Object.getPrototypeOf(probe), name)),
  ];
  syncBuiltinESMExports();
  try {
    return await Promise.race([work().then(() => true), stopped]);
  } finally {
    for (const restore of restores) restore();
    syncBuiltinESMExports();
    for (const file of opened) await file.close();
  }
}
