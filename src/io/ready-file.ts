import { lstat, rm, writeFile } from 'node:fs/promises';
import { operationFailed } from '../core/coded-error.ts';

/** Empty file whose existence tells a readiness probe that the agent is ready. */
export class ReadyFile {
  readonly #path: string | undefined;

  /** @param path - Path of the file, or undefined to create no file. */
  constructor(path: string | undefined) {
    this.#path = path;
  }

  /** @throws {Error} if the file cannot be created, or the path holds something else */
  async create(): Promise<void> {
    const path = this.#path;
    if (path === undefined || (await isEmptyFile(path))) return;
    await writeFile(path, '', { flag: 'wx' }).catch((cause: NodeJS.ErrnoException) => {
      const reason = `expected a new file in a writable directory (${cause.code})`;
      throw operationFailed(`Cannot use --ready-file ${JSON.stringify(path)}: ${reason}`, {
        cause,
      });
    });
  }

  /** Removes the file. Leaves anything but an empty file, so that a wrong path destroys no data. */
  async remove(): Promise<void> {
    if (this.#path !== undefined && (await isEmptyFile(this.#path))) await rm(this.#path);
  }
}

async function isEmptyFile(path: string): Promise<boolean> {
  const stats = await lstat(path).catch(() => undefined);
  return stats?.isFile() === true && stats.size === 0;
}
