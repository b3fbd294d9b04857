import {
  chmodSync,
  chownSync,
  closeSync,
  type Dirent,
  lchownSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  statfsSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join, normalize } from 'node:path';
import { errorText } from '../../core/coded-error.ts';
import { append } from '../../core/collections.ts';
import { chdir, check, chroot, close, open, SyscallError, setns, unshare } from './ffi.ts';
import { O_CLOEXEC } from './kernel-constants.ts';
import {
  bindMount,
  bindReadOnly,
  coverReadOnly,
  detachMount,
  hideMounts,
  mountTmpfs,
  moveMount,
  withPath,
} from './mount.ts';

/** File that is visible only inside a task's mount namespace. */
export interface SecretFile {
  /** Absolute path of the file in the task's mount namespace. */
  readonly path: string;
  readonly uid: number;
  readonly gid: number;
  /** Permission bits of the file. */
  readonly mode: number;
  readonly data: Uint8Array;
  /**
   * True to mount the file over a symbolic link at `path`, instead of over the file that the link
   * points to. The host may replace the linked file, as with /etc/resolv.conf, which would remove
   * the mount.
   */
  readonly overLink?: true;
}

/** Differences between a task's mount namespace and the host's filesystem. */
export interface SecretMounts {
  readonly files: readonly SecretFile[];
  /** Directories that appear empty to the task. Those missing on the host are ignored. */
  readonly hidden?: readonly string[];
}

/** Error for a file that cannot be mounted. `reason` completes "Cannot put … at PATH: ". */
export class SecretMountError extends Error {
  override readonly name = 'SecretMountError';
  readonly path: string;
  readonly reason: string;

  constructor(detail: { readonly path: string; readonly reason: string }, options?: ErrorOptions) {
    super(`Cannot put a file at ${detail.path}: ${detail.reason}`, options);
    this.path = detail.path;
    this.reason = detail.reason;
  }
}

/**
 * Maximum number of mounts stacked on the temporary mount point of the tmpfs that holds a task's
 * secrets. The original mount is one. Recursive bind mounts of an ancestor directory and of `/` can
 * each add a duplicate.
 */
const COPIES_MAX = 3;

const CLONE_NEWNS = 0x2_0000;
/** Path of the calling thread's mount namespace. */
const NAMESPACE = '/proc/thread-self/ns/mnt';

/** Spare capacity of the tmpfs. The task may create files in its directories there. */
const SPARE_BYTES = 16 * 1024 * 1024;
const SPARE_FILES = 8_192;
const PAGE_BYTES = 4_096;
/** Maximum entries of a directory that is rebuilt to add a secret. Each needs a bind mount. */
const ENTRIES_MAX = 4_096;

/** Filesystems whose entries the kernel generates, so none can be added (linux/magic.h). */
const KERNEL_FILE_SYSTEMS: ReadonlySet<number> = new Set([
  0x9fa0, // procfs
  0x6265_6572, // sysfs
  0x0027_e0eb, // cgroup
  0x6367_7270, // cgroup2
  0x0000_1cd1, // devpts
]);

/** File or new directory tree on the tmpfs, to be mounted at the path `at`. */
interface Tree {
  /** Path of the file or directory on the tmpfs that holds the task's secrets. */
  readonly source: string;
  readonly at: string;
}

/** Plan of the mounts that add secrets and configs to a task's mount namespace. */
interface Placement {
  /** Secret and config files to mount over files that exist on the host. */
  readonly covers: Tree[];
  /** Files and directories that the host lacks, by their existing parent directory. */
  readonly additions: Map<string, Tree[]>;
}

/**
 * Creates a mount namespace that adds the files of `view`, read-only, to the host's filesystem. The
 * files are invisible outside the namespace.
 *
 * If a path does not exist on the host, its nearest existing directory is rebuilt on a tmpfs. The
 * rebuilt directory has a bind mount for each existing entry, plus the new entries. Writes below
 * existing entries still reach the host. Entries later created, replaced or removed directly in
 * that directory are not shared between host and namespace.
 *
 * The calling thread temporarily enters the namespace, so it must have no other work. All calls are
 * synchronous, because Node's other threads stay in the host's namespace.
 *
 * @param scratch - Directory that serves as the temporary mount point of the tmpfs.
 * @returns a descriptor that keeps the namespace alive and is valid on all threads
 * @throws {SecretMountError} if a file cannot be placed at its path
 * @throws {SyscallError} if the kernel refuses
 */
export function createSecretMounts(scratch: string, view: SecretMounts): number {
  const original = openNamespace();
  try {
    check(unshare(CLONE_NEWNS), 'unshare', 'make a mount namespace');
    try {
      return arrange(scratch, view);
    } finally {
      check(setns(original, CLONE_NEWNS), 'setns', 'return from a mount namespace');
    }
  } finally {
    close(original);
  }
}

/** Bypasses Node's `fs` module, which would close the descriptor when the thread exits. */
function openNamespace(): number {
  return check(open(NAMESPACE, O_CLOEXEC), 'open', 'open a mount namespace');
}

/** Mounts the files in the thread's current namespace, and returns a descriptor of it. */
function arrange(scratch: string, { files, hidden = [] }: SecretMounts): number {
  hideMounts();
  const pages = files.map(({ data }) => Math.ceil(data.length / PAGE_BYTES));
  const bytes = pages.reduce((sum, count) => sum + count, 0) * PAGE_BYTES + SPARE_BYTES;
  const names = files.reduce((sum, { path }) => sum + path.split('/').length, 0);
  mountTmpfs(scratch, { bytes, files: names + SPARE_FILES, mode: 0o755 });
  const { covers, additions } = placeAll(scratch, files);
  for (const { source, at } of covers) named(at, () => coverReadOnly(source, at));
  hideAll(join(scratch, 'empty'), hidden);
  // The deepest come first, so that the copy of a parent includes those of its subdirectories.
  const directories = [...additions.keys()].sort((a, b) => b.length - a.length);
  const copyOf = (index: number): string => join(scratch, `rebuilt-${index}`);
  for (const [index, directory] of directories.entries()) {
    const trees = additions.get(directory) ?? [];
    named(trees[0]?.at ?? directory, () => rebuild(directory, copyOf(index), trees));
  }
  const namespace = openNamespace();
  const root = directories.indexOf('/');
  if (root >= 0) enterRoot(scratch, copyOf(root));
  // Unmount the tmpfs, including the duplicates that bind mounts of its ancestors created.
  for (let copies = 0; copies < COPIES_MAX && detachMount(scratch); copies += 1);
  return namespace;
}

/** Mounts an empty directory over each of `directories` that exists. */
function hideAll(empty: string, directories: readonly string[]): void {
  mkdirSync(empty, { mode: 0o755 });
  for (const directory of directories) {
    const isThere = statSync(directory, { throwIfNoEntry: false })?.isDirectory() === true;
    if (isThere) named(directory, () => bindReadOnly(empty, directory));
  }
}

/** Runs `action` and converts any error to a {@link SecretMountError} for `path`. */
function named<T>(path: string, action: () => T): T {
  try {
    return action();
  } catch (error) {
    if (error instanceof SecretMountError) throw error;
    const { code } = error as { readonly code?: string };
    if (error instanceof SyscallError || code === undefined) {
      throw new SecretMountError({ path, reason: errorText(error) }, { cause: error });
    }
    throw new SecretMountError({ path, reason: reasonOf(code) }, { cause: error });
  }
}

function reasonOf(code: string): string {
  if (code === 'EEXIST') return 'another secret or config is there';
  if (code === 'ENOTDIR') return 'its parent is not a directory';
  if (code === 'EISDIR') return 'a directory is there';
  if (code === 'ELOOP') return 'its symbolic links lead nowhere';
  if (code === 'ENAMETOOLONG') return 'its name is too long';
  if (code === 'ENOSPC') return 'this node has no memory left for it';
  return code;
}

/** Writes the files to the tmpfs, grouped by mount point. Returns the mounts to create. */
function placeAll(scratch: string, files: readonly SecretFile[]): Placement {
  const covers: Tree[] = [];
  const additions = new Map<string, Tree[]>();
  /** Files and directory trees to mount, keyed by mount point. */
  const trees = new Map<string, Tree>();
  for (const file of files) {
    named(file.path, () => {
      const { directory, missing } = nearest(file);
      const [first = ''] = missing;
      const isCover = missing.length === 0;
      const at = isCover ? directory : join(directory, first);
      const known = trees.get(at);
      const tree = known ?? { source: join(scratch, `tree-${trees.size}`), at };
      if (known === undefined) {
        trees.set(at, tree);
        if (isCover) covers.push(tree);
        else append(additions, directory, tree);
      }
      write(join(tree.source, ...missing.slice(1)), tree.source, file);
    });
  }
  return { covers, additions };
}

/**
 * Splits a path into its longest existing prefix, with links resolved, and the missing components.
 * If the file exists, `directory` is its path and `missing` is empty.
 */
function nearest({ path, overLink }: SecretFile): {
  readonly directory: string;
  readonly missing: readonly string[];
} {
  // Normalize without resolving symbolic links, as Docker does (Go's filepath.Clean).
  const clean = normalize(path).replace(/(.)\/+$/, '$1');
  if (!clean.startsWith('/')) {
    throw new SecretMountError({ path, reason: 'it is no absolute path' });
  }
  const missing: string[] = [];
  let known = clean;
  while (lstatSync(known, { throwIfNoEntry: false }) === undefined) {
    missing.unshift(basename(known));
    known = dirname(known);
  }
  if (overLink === true && known === clean && lstatSync(clean).isSymbolicLink()) {
    return { directory: join(resolveLinks(path, dirname(clean)), basename(clean)), missing };
  }
  const directory = resolveLinks(path, known);
  if (missing.length === 0 && statSync(directory).isDirectory()) {
    throw new SecretMountError({ path, reason: 'a directory is there' });
  }
  if (KERNEL_FILE_SYSTEMS.has(statfsSync(directory).type)) {
    throw new SecretMountError({ path, reason: `${directory} is the kernel's own` });
  }
  return { directory, missing };
}

function resolveLinks(path: string, known: string): string {
  try {
    return realpathSync(known);
  } catch (error) {
    const reason = `${known} is a symbolic link that leads nowhere`;
    throw new SecretMountError({ path, reason }, { cause: error });
  }
}

/** Writes a file and creates its parent directories up to `root`. */
function write(path: string, root: string, file: SecretFile): void {
  if (path !== root) mkdirSync(dirname(path), { recursive: true });
  // Set the directory permissions explicitly, so that the umask cannot lock out the task's user.
  for (let above = dirname(path); above.length >= root.length; above = dirname(above)) {
    chmodSync(above, 0o755);
  }
  writeFileSync(path, file.data, { flag: 'wx', mode: 0o600 });
  chownSync(path, file.uid, file.gid);
  chmodSync(path, file.mode); // chmod must follow chown, which clears setuid and setgid.
}

/**
 * Mounts a tmpfs copy of `directory` over the original, with the same entries plus the new files in
 * `trees`.
 *
 * Resolves the path only once, to prevent a symlink race. The task's user could otherwise replace
 * `directory` with a link to a forbidden directory.
 */
function rebuild(directory: string, copy: string, trees: readonly Tree[]): void {
  withPath(directory, (pinned) => {
    if (readlinkSync(pinned) === directory) return rebuildAt(pinned, { directory, copy, trees });
    const reason = `${directory} was replaced meanwhile`;
    throw new SecretMountError({ path: trees[0]?.at ?? directory, reason });
  });
}

function rebuildAt(
  pinned: string,
  options: { readonly directory: string; readonly copy: string; readonly trees: readonly Tree[] },
): void {
  const { directory, copy, trees } = options;
  const entries = readdirSync(pinned, { withFileTypes: true });
  if (entries.length > ENTRIES_MAX) {
    const reason = `${directory} has ${entries.length} entries, and ${ENTRIES_MAX} can be kept beside it`;
    throw new SecretMountError({ path: trees[0]?.at ?? directory, reason });
  }
  const { uid, gid, mode } = statSync(pinned);
  mkdirSync(copy);
  chownSync(copy, uid, gid);
  chmodSync(copy, mode & 0o7777);
  if (directory === '/') bindMount(copy, copy); // Only a mount point can be moved to /.
  for (const entry of entries) copyEntry(entry, pinned, copy);
  for (const { source, at } of trees) {
    const place = join(copy, basename(at));
    makeMountPoint(place, statSync(source).isDirectory());
    bindReadOnly(source, place);
  }
  if (directory !== '/') bindMount(copy, pinned);
}

/** Recreates an entry in the copy, as a symbolic link or a bind mount, unless it is gone. */
function copyEntry(entry: Dirent, directory: string, copy: string): void {
  const from = join(directory, entry.name);
  const to = join(copy, entry.name);
  try {
    // Confirm the entry's type with lstat, because a file may be mounted over the symbolic link.
    if (entry.isSymbolicLink() && lstatSync(from).isSymbolicLink()) {
      const { uid, gid } = lstatSync(from);
      symlinkSync(readlinkSync(from), to);
      lchownSync(to, uid, gid);
      return;
    }
    makeMountPoint(to, entry.isDirectory());
    bindMount(from, to);
  } catch (error) {
    if ((error as { readonly code?: string }).code !== 'ENOENT') throw error;
  }
}

function makeMountPoint(path: string, isDirectory: boolean): void {
  if (isDirectory) mkdirSync(path);
  else closeSync(openSync(path, 'wx', 0o600));
}

/** Makes the copy of `/` the root of the namespace, for all processes that enter later. */
function enterRoot(scratch: string, root: string): void {
  check(chdir(root), 'chdir', `enter ${root}`);
  moveMount('.', '/');
  detachMount(scratch); // Unmount before chroot, which would make this path unreachable.
  check(chroot('.'), 'chroot', 'change the root');
}
