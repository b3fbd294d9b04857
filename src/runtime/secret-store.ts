import { mkdir, readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Log } from '../core/capabilities.ts';
import { isInMemory } from '../io/linux/file-system.ts';
import type { RunCommand } from '../io/process.ts';
import { writeAtomically } from '../io/replace-file.ts';
import type { ContentAssignment } from '../protocol/session-protocol.ts';

export interface SecretStoreDeps {
  readonly log: Log;
  readonly run: RunCommand;
}

/**
 * Holds the data of the secrets and configs that this node's tasks use.
 *
 * The store holds the data in memory and copies it to a tmpfs, never to disk. A restarted agent
 * loads the copies, so it needs no manager. If the directory is on a disk, the store mounts a tmpfs
 * over it until the store is empty.
 */
export class SecretStore {
  readonly #deps: SecretStoreDeps;
  readonly #directory: string;
  /** Data by id. BOUNDED by the secrets and configs that this node's tasks use. */
  readonly #contents = new Map<string, Uint8Array>();
  /** State of the directory. Unknown at startup and after a failed mount or removal. */
  #state: 'unknown' | 'ready' | 'removed' = 'unknown';

  /** @param directory - Directory under the run directory that holds only secrets and configs. */
  constructor(deps: SecretStoreDeps, directory: string) {
    this.#deps = deps;
    this.#directory = directory;
  }

  /** Returns undefined if this node has not received the data. */
  get(id: string): Uint8Array | undefined {
    return this.#contents.get(id);
  }

  /** Loads what was saved before the agent restarted. Call once, before any other method. */
  async loadSaved(): Promise<void> {
    for (const name of await readdir(this.#directory).catch(() => [])) {
      const data = await readFile(join(this.#directory, name)).catch(() => undefined);
      // Skip half-written secret files: their names end in `.new`, so they are not valid ids.
      if (data !== undefined && isId(name)) this.#contents.set(name, data);
    }
  }

  /**
   * Stores new secrets and configs, and deletes unused ones. The data of an id never changes. File
   * errors are only logged, because the copy in memory is authoritative.
   *
   * @param received - Secrets and configs from the leader. Known ones may be omitted.
   * @param used - Ids of the secrets and configs that this node's tasks use.
   */
  async take(received: readonly ContentAssignment[], used: ReadonlySet<string>): Promise<void> {
    for (const id of [...this.#contents.keys()]) {
      if (used.has(id)) continue;
      this.#contents.delete(id);
      const remove = () => rm(join(this.#directory, id), { force: true });
      await this.#attempt('cannot delete the file of a secret or config', remove, id);
    }
    for (const { id, data } of received) {
      if (!used.has(id) || !isId(id) || this.#contents.has(id)) continue;
      const bytes = Buffer.from(data, 'base64');
      this.#contents.set(id, bytes);
      const write = () => this.#write(id, bytes);
      await this.#attempt('cannot write the file of a secret or config', write, id);
    }
    if (this.#contents.size > 0 || this.#state === 'removed') return;
    await this.#attempt('cannot remove the secrets directory', () => this.#removeDirectory());
  }

  async #attempt(failure: string, action: () => Promise<void>, id?: string): Promise<void> {
    try {
      await action();
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      this.#deps.log.error({ id, reason: code ?? message }, failure);
    }
  }

  async #write(id: string, bytes: Uint8Array): Promise<void> {
    if (this.#state !== 'ready') await this.#makeDirectory();
    this.#state = 'ready';
    await writeAtomically(join(this.#directory, id), bytes, { durability: 'none' });
  }

  async #makeDirectory(): Promise<void> {
    this.#state = 'unknown';
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    if (await isInMemory(this.#directory)) return;
    await this.#deps.run([
      'mount',
      '-t',
      'tmpfs',
      '-o',
      'mode=0700,nosuid,nodev,noexec',
      'weft',
      this.#directory,
    ]);
  }

  async #removeDirectory(): Promise<void> {
    this.#state = 'unknown';
    if (await isInMemory(this.#directory)) {
      // The unmount fails harmlessly if the run directory itself is a tmpfs.
      await this.#deps.run(['umount', '--lazy', this.#directory]).catch(() => {});
      await rm(this.#directory, { recursive: true, force: true });
    }
    this.#state = 'removed';
  }
}

/** Checks whether an id is safe to use as a file name. */
function isId(id: string): boolean {
  return /^[A-Za-z0-9_-]+$/.test(id);
}
