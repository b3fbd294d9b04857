import { access, constants, stat, statfs } from 'node:fs/promises';
import { dirname } from 'node:path';

/** Magic numbers of in-memory filesystems (linux/magic.h). */
const TMPFS_MAGIC = 0x0102_1994;
const RAMFS_MAGIC = 0x8584_58f6;
const EXT4_MAGIC = 0xef53;
/** Blocks that ext4 counts as free, but denies even to root (`ext4_set_resv_clusters`). */
const EXT4_WITHHELD_SHARE = 0.02;
const EXT4_WITHHELD_BLOCKS_MAX = 4096;

/** Checks whether a directory is on tmpfs or ramfs. Returns false if it does not exist. */
export async function isInMemory(directory: string): Promise<boolean> {
  const type = await statfs(directory).then(
    (stats) => stats.type,
    () => 0,
  );
  return type === TMPFS_MAGIC || type === RAMFS_MAGIC;
}

/** Checks whether a directory is on a different filesystem than its parent. */
export async function isMountPoint(directory: string): Promise<boolean> {
  const [own, parent] = await Promise.all([stat(directory), stat(dirname(directory))]);
  return own.dev !== parent.dev;
}

export interface DiskSpace {
  readonly sizeBytes: number;
  /** 0 on a read-only file system. */
  readonly availableBytes: number;
  /** The same, including the reserve that only root may use. */
  readonly freeBytes: number;
  /** 0 if the file system creates inodes on demand. */
  readonly inodes: number;
  readonly freeInodes: number;
}

/** Measures the file system of a directory. Returns undefined if the directory does not exist. */
export async function spaceOf(path: string): Promise<DiskSpace | undefined> {
  const facts = await statfs(path).catch(() => undefined);
  if (facts === undefined) return undefined;
  const isWritable = await access(path, constants.W_OK).then(
    () => true,
    () => false,
  );
  const { type, bsize, blocks, bavail, bfree, files, ffree } = facts;
  const withheld =
    type === EXT4_MAGIC
      ? Math.min(Math.floor(blocks * EXT4_WITHHELD_SHARE), EXT4_WITHHELD_BLOCKS_MAX)
      : 0;
  const usable = (count: number): number => (isWritable ? count * bsize : 0);
  return {
    sizeBytes: blocks * bsize,
    availableBytes: usable(bavail),
    freeBytes: usable(Math.max(bavail, bfree - withheld)),
    inodes: files,
    freeInodes: ffree,
  };
}
