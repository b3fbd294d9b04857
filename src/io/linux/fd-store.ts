import { readdir, readFile, rm, writeFile } from 'node:fs/promises';
import type { Log } from '../../core/capabilities.ts';
import { diskFault } from '../file-error.ts';
import { killProcess, runCommand, spawnDetached } from '../process.ts';
import { seesContainerHost } from './container-host.ts';
import { FdQueue, socketPair } from './fd-queue.ts';
import { check, close, memfdCreate, pidfdGetfd, pidfdOpen } from './ffi.ts';
import { MFD_CLOEXEC } from './kernel-constants.ts';

const SHELL = '/bin/sh';
/** Name of the keeper process in `ps`. The agent's run directory follows it. */
const KEEPER_NAME = 'weft-keeper';
/** The keeper's script blocks forever, because its stdin is connected to its own stdout. */
const KEEPER_SCRIPT = 'read -r never';
/** Descriptor numbers of the socket pair in the keeper. */
const KEEPER_INLET = 3;
const KEEPER_OUTLET = 4;

/**
 * Store that keeps file descriptors open while no agent runs. TAPs keep their carrier, ports stay
 * bound, and the kernel queues arriving packets. An idle keeper process holds the descriptors in an
 * {@link FdQueue}, from which the next agent retrieves them.
 *
 * An agent that cannot access the previous keeper opens new descriptors instead.
 */
export class FdStore {
  readonly #queue: FdQueue;
  readonly #pid: number;
  readonly #file: string;
  /** Unclaimed descriptors. The map is BOUNDED by the previous agent's TAPs and sockets. */
  readonly #offered: Map<string, number>;

  private constructor(
    queue: FdQueue,
    pid: number,
    file: string,
    offered: ReadonlyMap<string, number>,
  ) {
    this.#queue = queue;
    this.#pid = pid;
    this.#file = file;
    this.#offered = new Map(offered);
  }

  /** Checks whether a keeper process runs for the run directory. */
  static async hasKeeper(directory: string): Promise<boolean> {
    return (await findKeeper(pidFileIn(directory), directory)) !== undefined;
  }

  /**
   * Attaches to the previous agent's keeper, or starts one. The run `directory` holds its PID file,
   * without which it is found by its command line. No other agent may use that directory.
   */
  static async open(log: Log, directory: string): Promise<FdStore> {
    const file = pidFileIn(directory);
    const pid = await findKeeper(file, directory);
    const found = pid === undefined ? undefined : reach(pid);
    if (pid !== undefined && found !== undefined) {
      await noteKeeper(file, pid);
      return new FdStore(found, pid, file, offer(found));
    }
    if (pid !== undefined) {
      // Kill the keeper, whose descriptors would prevent reopening the same TAPs and ports.
      log.warn({ pid }, 'cannot access the descriptors of the previous agent: closing them');
      killProcess(pid);
    }
    const queue = FdQueue.create();
    const started = await startKeeper(queue, directory);
    await noteKeeper(file, started);
    return new FdStore(queue, started, file, new Map());
  }

  /** Claims a descriptor of the previous agent. The caller owns it; a duplicate stays stored. */
  take(name: string): number | undefined {
    const fd = this.#offered.get(name);
    this.#offered.delete(name);
    return fd;
  }

  /** True while a descriptor of the previous agent is unclaimed. */
  get hasOffers(): boolean {
    return this.#offered.size > 0;
  }

  /** Checks whether the previous agent stored a file descriptor under `name` that is unclaimed. */
  offers(name: string): boolean {
    return this.#offered.has(name);
  }

  /** Keeps a duplicate of `fd` for the next agent until {@link drop}. Returns false if full. */
  keep(name: string, fd: number): boolean {
    return this.#queue.send({ name, fd });
  }

  /** Claims the descriptors of a numbered group, in order. */
  takeGroup(name: string): readonly number[] {
    const fds: number[] = [];
    for (;;) {
      const fd = this.take(memberName(name, fds.length));
      if (fd === undefined) break;
      fds.push(fd);
    }
    return fds;
  }

  /** Keeps `fds` as a numbered group. Those before `first` are stored already. False if full. */
  keepGroup(name: string, fds: readonly number[], first: number): boolean {
    return fds
      .slice(first)
      .map((fd, index) => this.keep(memberName(name, first + index), fd))
      .every((isKept) => isKept);
  }

  /** Closes the first `count` stored descriptors of a group. */
  dropGroup(name: string, count: number): void {
    const names = new Set<string>();
    for (let index = 0; index < count; index += 1) names.add(memberName(name, index));
    if (names.size > 0) this.drop(names);
  }

  /** Closes the duplicates of the named file descriptors that were stored for the next agent. */
  drop(names: ReadonlySet<string>): void {
    for (const one of this.#queue.receiveAll()) {
      if (!names.has(one.name)) this.#queue.send(one);
      close(one.fd);
    }
    for (const name of names) {
      const fd = this.take(name);
      if (fd !== undefined) close(fd);
    }
  }

  /** Closes the unclaimed descriptors. Call it after claiming all that are still needed. */
  dropOffered(): void {
    if (this.#offered.size > 0) this.drop(new Set(this.#offered.keys()));
  }

  /** Detaches from the keeper, which keeps the stored descriptors open for the next agent. */
  close(): void {
    this.#queue.close();
    for (const fd of this.#offered.values()) close(fd);
    this.#offered.clear();
  }

  /** Kills the keeper process, and so closes all file descriptors stored for the next agent. */
  async end(): Promise<void> {
    this.close();
    killProcess(this.#pid);
    await rm(this.#file, { force: true });
  }
}

export type SpareStore = Pick<FdStore, 'take' | 'keep'>;

/**
 * Opens a memfd that stands in for a file while the run directory is full. It has the content that
 * the previous agent left. The caller owns the descriptor.
 */
export function openSpare(store: SpareStore | undefined, name: string): number {
  const kept = store?.take(`spare ${name}`);
  if (kept !== undefined) return kept;
  const fd = check(memfdCreate(`weft-${name}`, MFD_CLOEXEC), 'memfd_create', 'make a spare file');
  store?.keep(`spare ${name}`, fd);
  return fd;
}

/** Returns the stored name of a group's `index`th descriptor. Index 0 has the group's name. */
function memberName(name: string, index: number): string {
  return index === 0 ? name : `${name}, ${index}`;
}

/** Returns duplicates of all queued descriptors, and leaves the descriptors in the queue. */
function offer(queue: FdQueue): ReadonlyMap<string, number> {
  const all = queue.receiveAll();
  for (const one of all) queue.send(one);
  return new Map(all.map(({ name, fd }) => [name, fd]));
}

async function findKeeper(file: string, directory: string): Promise<number | undefined> {
  const noted = Number(await readFile(file, 'latin1').catch(() => ''));
  if (Number.isSafeInteger(noted) && noted > 0 && (await isKeeper(noted, directory))) return noted;
  const pids = (await readdir('/proc')).map(Number).filter(Number.isInteger);
  const keepers = await Promise.all(pids.map((pid) => isKeeper(pid, directory)));
  return pids.find((_, index) => keepers[index]);
}

/** Writes the PID file, unless the directory is full. The file only saves a search. */
async function noteKeeper(file: string, pid: number): Promise<void> {
  await writeFile(file, `${pid}\n`, { mode: 0o600 }).catch((error: unknown) => {
    if (diskFault(error) === undefined) throw error;
  });
}

async function isKeeper(pid: number, directory: string): Promise<boolean> {
  const wanted = [SHELL, ...keeperArguments(directory)].map((word) => `${word}\0`).join('');
  return (await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')) === wanted;
}

function keeperArguments(directory: string): readonly string[] {
  return ['-c', KEEPER_SCRIPT, KEEPER_NAME, directory];
}

/** Copies the keeper's socket pair with pidfd_getfd(2). Undefined if it has exited or refuses. */
function reach(pid: number): FdQueue | undefined {
  const pidfd = pidfdOpen(pid);
  if (pidfd < 0) return undefined;
  const inlet = pidfdGetfd(pidfd, KEEPER_INLET);
  const outlet = pidfdGetfd(pidfd, KEEPER_OUTLET);
  close(pidfd);
  if (inlet >= 0 && outlet >= 0) return new FdQueue(inlet, outlet);
  for (const fd of [inlet, outlet]) if (fd >= 0) close(fd);
  return undefined;
}

/**
 * Returns the command that starts the keeper's shell. An agent in a container prefers the host's
 * shell, so that the keeper does not keep the file system of a removed container busy.
 */
async function keeperShell(): Promise<readonly string[]> {
  if (!seesContainerHost()) return [SHELL];
  const onHost = ['nsenter', '--mount=/proc/1/ns/mnt', '--', SHELL];
  return await runCommand([...onHost, '-c', KEEPER_SCRIPT], { input: '\n' }).then(
    () => onHost,
    () => [SHELL], // Some container hosts have no shell.
  );
}

async function startKeeper(queue: FdQueue, directory: string): Promise<number> {
  const shell = await keeperShell();
  const [stdin, stdout] = socketPair();
  try {
    const { pid } = await spawnDetached([...shell, ...keeperArguments(directory)], {
      directory: '/',
      env: {},
      stdin,
      stdout,
      stderr: stdout,
      more: [queue.inlet, queue.outlet],
    });
    return check(pid, 'spawn', 'keep descriptors for the next agent');
  } finally {
    close(stdin);
    close(stdout);
  }
}

function pidFileIn(directory: string): string {
  return `${directory}/keeper.pid`;
}
