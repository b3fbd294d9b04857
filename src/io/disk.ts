import { closeSync, constants, openSync, writeFileSync } from 'node:fs';
import { access, open, readdir, readFile, rm, statfs } from 'node:fs/promises';
import { ignoreMissing } from './file-error.ts';
import { type AtomicWrite, type FileContent, replaceFile } from './replace-file.ts';

/** Size of a probe's write: about the files of one new task. */
const WRITE_BYTES = 16 * 1024;

export interface DiskProbe {
  /** Checks for free space and write access. A disk that fails this may still take root's writes. */
  looksSound(): Promise<boolean>;
  write(): Promise<void>;
}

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
  probe(directory: string): DiskProbe;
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
  probe,
};

function probe(directory: string): DiskProbe {
  const path = `${directory}/disk-probe`;
  return {
    looksSound: () =>
      Promise.all([statfs(directory), access(directory, constants.W_OK)]).then(
        ([{ bavail, bsize }]) => bavail * bsize >= WRITE_BYTES,
        () => false,
      ),
    async write() {
      const file = await open(path, 'w', 0o600);
      try {
        await rm(path);
        await file.writeFile(new Uint8Array(WRITE_BYTES));
        await file.datasync();
      } finally {
        await file.close();
      }
    },
  };
}
