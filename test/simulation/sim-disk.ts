import type { Disk, DiskProbe } from '../../src/io/disk.ts';
import type { AtomicWrite, FileContent } from '../../src/io/replace-file.ts';
import { systemError, type World } from './world.ts';

/** Paths below a file, so that a call which avoids the simulated disk fails and changes nothing. */
export const STATE_DIRECTORY = '/dev/null/state';
export const RUN_DIRECTORY = '/dev/null/run';
/** Time after which Linux has written a rename that nobody has synced. */
const COMMIT_MS = 5_000;
/** Share of the operations that take long. */
const SLOW_SHARE = 0.02;

interface Unsynced {
  readonly path: string;
  readonly earlier: string | undefined;
  readonly atMs: number;
}

/** Files of one machine. A loss of power empties the run directory, and can undo recent changes. */
export class SimDisk implements Disk {
  readonly #world: World;
  readonly #files = new Map<string, string>();
  #unsynced: Unsynced[] = [];
  #boots = 0;

  constructor(world: World) {
    this.#world = world;
  }

  /** Takes as long as a write to the state directory. */
  wait(): Promise<void> {
    const world = this.#world;
    return world.sleep(world.chance(SLOW_SHARE) ? world.between(50, 500) : world.between(0.2, 5));
  }

  async read(path: string): Promise<string | undefined> {
    await this.#world.sleep(0.1);
    return this.#files.get(path);
  }

  async list(directory: string): Promise<string[]> {
    await this.#world.sleep(0.1);
    return this.#below(directory).map((path) => path.slice(directory.length + 1));
  }

  async replace(path: string, content: FileContent, { durability }: AtomicWrite): Promise<void> {
    await (durability === 'none' ? this.#world.sleep(0.1) : this.wait());
    this.#change(path, typeof content === 'string' ? content : [...(content as string[])].join(''));
    // The journal of the file system commits in order.
    if (durability === 'new') this.#unsynced = [];
  }

  append(path: string, text: string): void {
    const earlier = this.#files.get(path);
    if (earlier === undefined) throw systemError('ENOENT');
    this.#files.set(path, earlier + text);
  }

  async remove(path: string): Promise<void> {
    await this.#world.sleep(0.1);
    this.#change(path, undefined);
  }

  async bootId(): Promise<string> {
    return `boot ${this.#boots}`;
  }

  probe(): DiskProbe {
    return { looksSound: async () => true, write: () => this.wait() };
  }

  /** Deletes a file or a directory, as an operator does. */
  erase(path: string): void {
    for (const one of [path, ...this.#below(path)]) this.#files.delete(one);
    this.#unsynced = [];
  }

  cutPower(): void {
    const committedMs = this.#world.nowMs - this.#world.between(0, COMMIT_MS);
    const lost = this.#unsynced.filter(({ atMs }) => atMs > committedMs);
    for (const { path, earlier } of lost.reverse()) this.#set(path, earlier);
    this.erase(RUN_DIRECTORY);
    this.#boots += 1;
  }

  #change(path: string, text: string | undefined): void {
    const { nowMs } = this.#world;
    this.#unsynced = this.#unsynced.filter(({ atMs }) => atMs > nowMs - COMMIT_MS);
    this.#unsynced.push({ path, earlier: this.#files.get(path), atMs: nowMs });
    this.#set(path, text);
  }

  #set(path: string, text: string | undefined): void {
    if (text === undefined) this.#files.delete(path);
    else this.#files.set(path, text);
  }

  #below(directory: string): string[] {
    return [...this.#files.keys()].filter((path) => path.startsWith(`${directory}/`));
  }
}
