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
import { chdir, check, chroot, close, open, SyscallError, setns, unshare } from './ffi.ts';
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

/** A file that the processes of a namespace are to see. */
export interface SecretFile {
  /** Absolute. */
  readonly path: string;
  readonly uid: number;
  readonly gid: number;
  /** Permission bits. */
  readonly mode: number;
  readonly data: Uint8Array;
  /**
   * Where `path` is a symbolic link, it is the link that is covered, not what it leads to. The host may
   * replace that, as it does with the target of /etc/resolv.conf, and then the cover would be gone.
   */
  readonly overLink?: true;
}

/** What a namespace shows otherwise than the host. */
export interface SecretMounts {
  readonly files: readonly SecretFile[];
  /** Directories that are empty here. Those that the host does not have are left out. */
  readonly hidden?: readonly string[];
}

/** A file that cannot be put where it is to be. `reason` goes on after "Cannot put … at PATH: ". */
export class PrivateFileError extends Error {
  override readonly name = 'PrivateFileError';
  readonly path: string;
  readonly reason: string;

  constructor(detail: { readonly path: string; readonly reason: string }, options?: ErrorOptions) {
    super(`Cannot put a file at ${detail.path}: ${detail.reason}`, options);
    this.path = detail.path;
    this.reason = detail.reason;
  }
}

/** A directory that holds the scratch one is copied once as itself, and once in the root. */
const COPIES_MAX = 3;

const CLONE_NEWNS = 0x2_0000;
const O_CLOEXEC = 0o2_000_000;
/** That of the calling thread. */
const NAMESPACE = '/proc/thread-self/ns/mnt';

/** Room in memory for what a task itself makes in directories that are rebuilt. */
const SPARE_BYTES = 16 * 1024 * 1024;
const SPARE_FILES = 8_192;
const PAGE_BYTES = 4_096;
/** Entries of a directory that can be rebuilt: each is a mount. */
const ENTRIES_MAX = 4_096;

/** File systems in which nothing can be rebuilt, since the kernel makes their entries (linux/magic.h). */
const KERNEL_FILE_SYSTEMS: ReadonlySet<number> = new Set([
  0x9fa0, // procfs
  0x6265_6572, // sysfs
  0x0027_e0eb, // cgroup
  0x6367_7270, // cgroup2
  0x0000_1cd1, // devpts
]);

/** Something that becomes visible at `at`: a file, or a directory with files that had no place so far. */
interface Tree {
  /** Where it lies on the tmpfs. */
  readonly source: string;
  readonly at: string;
}

/** What has to be mounted where. */
interface Placement {
  /** Files over existing ones. */
  readonly covers: Tree[];
  /** New entries, by the directory that is to have them. */
  readonly additions: Map<string, Tree[]>;
}

/**
 * Gives the calling thread a mount namespace of its own in which the files of `view` exist, read-only, and
 * nothing else is changed. Outside of it there is no trace of them. Where a file has no place on the host, its
 * nearest existing directory is rebuilt on a tmpfs: each entry that it has is mounted into it, the new
 * ones beside them. So what is written below entries that exist goes to the host as ever; entries that
 * are made, replaced or removed in that very directory later are seen on their own side alone.
 *
 * The calling thread is elsewhere meanwhile, so it must be used for nothing else, and all is done
 * synchronously: Node's other threads stay where they are.
 *
 * @param scratch - A directory that a tmpfs is mounted on meanwhile.
 * @returns a descriptor of the namespace, valid on all threads, which keeps it alive
 * @throws {PrivateFileError} if a file cannot be where it is to be
 * @throws {SyscallError} if the kernel refuses
 */
export function makePrivateFiles(scratch: string, view: SecretMounts): number {
  const home = openNamespace();
  try {
    check(unshare(CLONE_NEWNS), 'unshare', 'make a mount namespace');
    try {
      return arrange(scratch, view);
    } finally {
      check(setns(home, CLONE_NEWNS), 'setns', 'return from a mount namespace');
    }
  } finally {
    close(home);
  }
}

/** The calling thread's. Not by Node, which would close it with the thread. */
function openNamespace(): number {
  return check(open(NAMESPACE, O_CLOEXEC), 'open', 'open a mount namespace');
}

/** Arranges all in the namespace that the thread is in. @returns a descriptor of it */
function arrange(scratch: string, { files, hidden = [] }: SecretMounts): number {
  hideMounts();
  const pages = files.map(({ data }) => Math.ceil(data.length / PAGE_BYTES));
  const bytes = pages.reduce((sum, count) => sum + count, 0) * PAGE_BYTES + SPARE_BYTES;
  const names = files.reduce((sum, { path }) => sum + path.split('/').length, 0);
  mountTmpfs(scratch, { bytes, files: names + SPARE_FILES, mode: 0o755 });
  const { covers, additions } = placeAll(scratch, files);
  for (const { source, at } of covers) named(at, () => coverReadOnly(source, at));
  hideAll(join(scratch, 'empty'), hidden);
  // The deepest first, so that what holds it is rebuilt with it.
  const directories = [...additions.keys()].sort((a, b) => b.length - a.length);
  const copyOf = (index: number): string => join(scratch, `rebuilt-${index}`);
  for (const [index, directory] of directories.entries()) {
    const trees = additions.get(directory) ?? [];
    named(trees[0]?.at ?? directory, () => rebuild(directory, copyOf(index), trees));
  }
  const namespace = openNamespace();
  const root = directories.indexOf('/');
  if (root >= 0) enterRoot(scratch, copyOf(root));
  // Where it was copied with a directory that holds it, the copy goes, too.
  for (let copies = 0; copies < COPIES_MAX && detachMount(scratch); copies += 1);
  return namespace;
}

/** Shows an empty directory in place of each of `directories` that is there. */
function hideAll(empty: string, directories: readonly string[]): void {
  mkdirSync(empty, { mode: 0o755 });
  for (const directory of directories) {
    const isThere = statSync(directory, { throwIfNoEntry: false })?.isDirectory() === true;
    if (isThere) named(directory, () => bindReadOnly(empty, directory));
  }
}

/** Names the file at fault in whatever goes wrong. */
function named<T>(path: string, action: () => T): T {
  try {
    return action();
  } catch (error) {
    if (error instanceof PrivateFileError) throw error;
    const { code } = error as { readonly code?: string };
    if (error instanceof SyscallError || code === undefined) {
      throw new PrivateFileError({ path, reason: (error as Error).message }, { cause: error });
    }
    throw new PrivateFileError({ path, reason: reasonOf(code) }, { cause: error });
  }
}

function reasonOf(code: string): string {
  if (code === 'EEXIST') return 'another secret or config is there';
  if (code === 'ENOTDIR') return 'what is to hold it is no directory';
  if (code === 'EISDIR') return 'a directory is there';
  if (code === 'ELOOP') return 'its symbolic links lead nowhere';
  if (code === 'ENAMETOOLONG') return 'its name is too long';
  if (code === 'ENOSPC') return 'this node has no memory left for it';
  return code;
}

/** Writes all files to the tmpfs, each in the tree that will be mounted for it. */
function placeAll(scratch: string, files: readonly SecretFile[]): Placement {
  const covers: Tree[] = [];
  const additions = new Map<string, Tree[]>();
  /** By where they will be. */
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
        else add(additions, directory, tree);
      }
      write(join(tree.source, ...missing.slice(1)), tree.source, file);
    });
  }
  return { covers, additions };
}

function add(additions: Map<string, Tree[]>, directory: string, tree: Tree): void {
  const trees = additions.get(directory);
  if (trees === undefined) additions.set(directory, [tree]);
  else trees.push(tree);
}

/**
 * Finds the part of a path that exists, through symbolic links.
 *
 * @returns its true path, and the names that are missing below it; none if it is a file, which then is
 *   what `directory` names
 */
function nearest({ path, overLink }: SecretFile): {
  readonly directory: string;
  readonly missing: readonly string[];
} {
  // As Docker cleans it (Go's filepath.Clean): by the text, not by where links lead.
  const clean = normalize(path).replace(/(.)\/+$/, '$1');
  if (!clean.startsWith('/')) {
    throw new PrivateFileError({ path, reason: 'it is no absolute path' });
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
    throw new PrivateFileError({ path, reason: 'a directory is there' });
  }
  if (KERNEL_FILE_SYSTEMS.has(statfsSync(directory).type)) {
    throw new PrivateFileError({ path, reason: `${directory} is the kernel's own` });
  }
  return { directory, missing };
}

function resolveLinks(path: string, known: string): string {
  try {
    return realpathSync(known);
  } catch (error) {
    const reason = `${known} is a symbolic link that leads nowhere`;
    throw new PrivateFileError({ path, reason }, { cause: error });
  }
}

/** Writes a file, with the directories between `root` and it. */
function write(path: string, root: string, file: SecretFile): void {
  if (path !== root) mkdirSync(dirname(path), { recursive: true });
  // By hand: a umask must not keep the task's user out.
  for (let above = dirname(path); above.length >= root.length; above = dirname(above)) {
    chmodSync(above, 0o755);
  }
  writeFileSync(path, file.data, { flag: 'wx', mode: 0o600 });
  chownSync(path, file.uid, file.gid);
  chmodSync(path, file.mode); // last: a change of owner takes bits away
}

/**
 * Puts a directory of the same entries in place of `directory`, with `trees` beside them.
 *
 * The task's user may own the directory above, and replace `directory` at any moment by a link to a
 * directory that the user may not enter. So its path is looked up once.
 */
function rebuild(directory: string, copy: string, trees: readonly Tree[]): void {
  withPath(directory, (pinned) => {
    if (readlinkSync(pinned) === directory) return rebuildAt(pinned, { directory, copy, trees });
    const reason = `${directory} was replaced meanwhile`;
    throw new PrivateFileError({ path: trees[0]?.at ?? directory, reason });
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
    throw new PrivateFileError({ path: trees[0]?.at ?? directory, reason });
  }
  const { uid, gid, mode } = statSync(pinned);
  mkdirSync(copy);
  chownSync(copy, uid, gid);
  chmodSync(copy, mode & 0o7777);
  if (directory === '/') bindMount(copy, copy); // a mount of its own, to be moved
  for (const entry of entries) copyEntry(entry, pinned, copy);
  for (const { source, at } of trees) {
    const place = join(copy, basename(at));
    makeMountPoint(place, statSync(source).isDirectory());
    bindReadOnly(source, place);
  }
  if (directory !== '/') bindMount(copy, pinned);
}

/** Shows one entry of a directory in its copy. One that is gone by then is left out. */
function copyEntry(entry: Dirent, directory: string, copy: string): void {
  const from = join(directory, entry.name);
  const to = join(copy, entry.name);
  try {
    // The entry itself may be a link that a file covers.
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

/** Makes the rebuilt root the namespace's: whoever enters it starts from there. */
function enterRoot(scratch: string, root: string): void {
  check(chdir(root), 'chdir', `enter ${root}`);
  moveMount('.', '/');
  detachMount(scratch); // the one below the root that is covered now
  check(chroot('.'), 'chroot', 'change the root');
}
