import { closeSync, constants, openSync, writeFileSync } from 'node:fs';
import { readdir, readFile, rm } from 'node:fs/promises';
import { ignoreMissing } from './file-error.ts';
import { type AtomicWrite, type FileContent, replaceFile } from './replace-file.ts';

/** Files of a host. Text is UTF-8. */
export interface Disk {
  /** Returns undefined for a missing file. */
  read(path: string): Promise<string | undefined>;
  /** Returns the names in a directory, and none for a missing one. */
  list(directory: string): Promise<string[]>;
  /** See {@link replaceFile}. */
  replace(path: string, content: FileContent, options: AtomicWrite): Promise<void>;
  /** Appends to an existing file of a tmpfs, where that costs less than the thread pool. */
  append(path: string, text: string): void;
  /** Ignores a missing file. */
  remove(path: string): Promise<void>;
  bootId(): Promise<string>;
}

let bootId: string | undefined;

/** Returns the kernel's boot ID, which changes with every reboot. */
export async function readBootId(): Promise<string> {
  bootId ??= (await readFile('/proc/sys/kernel/random/boot_id', 'utf8')).trim();
  return bootId;
}

export const SYSTEM_DISK: Disk = {
  read: (path) => readFile(path, 'utf8').catch(ignoreMissing),
  list: async (directory) => (await readdir(directory).catch(ignoreMissing)) ?? [],
  replace: replaceFile,
  append(path, text) {
    const file = openSync(path, constants.O_WRONLY | constants.O_APPEND);
    try {
      writeFileSync(file, text);
    } finally {
      closeSync(file);
    }
  },
  remove: (path) => rm(path, { force: true }),
  bootId: readBootId,
};
