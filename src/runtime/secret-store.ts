import { mkdir, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Log } from '../core/capabilities.ts';
import { isInMemory } from '../io/linux/file-system.ts';
import type { RunCommand } from '../io/process.ts';
import type { ContentAssignment } from '../manager/protocol/session-protocol.ts';

/** What a {@link SecretStore} works with. */
export interface SecretStoreDeps {
  readonly log: Log;
  readonly run: RunCommand;
}

/**
 * What is in the secrets and configs that this node's tasks use. It is kept in memory, and in files on a
 * tmpfs for an agent that starts anew while no manager answers; never on a disk. Where the directory is
 * on one, a tmpfs is mounted over it for as long as there is something in it.
 */
export class SecretStore {
  readonly #deps: SecretStoreDeps;
  readonly #directory: string;
  /** By id. BOUNDED by what the tasks of this node use. */
  readonly #contents = new Map<string, Uint8Array>();
  /** State of the directory. An earlier agent or a failed step leaves it unknown. */
  #state: 'unknown' | 'ready' | 'removed' = 'unknown';

  /** @param directory - Below the run directory; the store's own. */
  constructor(deps: SecretStoreDeps, directory: string) {
    this.#deps = deps;
    this.#directory = directory;
  }

  /** The content with this id; undefined if this node was not told. */
  get(id: string): Uint8Array | undefined {
    return this.#contents.get(id);
  }

  /** Reads what an earlier agent kept. Call it first and once. */
  async recall(): Promise<void> {
    for (const name of await readdir(this.#directory).catch(() => [])) {
      const data = await readFile(join(this.#directory, name)).catch(() => undefined);
      // A file that is not whole yet has another name.
      if (data !== undefined && isId(name)) this.#contents.set(name, data);
    }
  }

  /**
   * Takes over what the manager told, and forgets what is not used any more. A content never changes.
   * Trouble with files is logged: what is in memory is what counts.
   *
   * @param told - All that is new; what is known need not be told again.
   * @param used - Ids of what the tasks of this node use.
   */
  async take(told: readonly ContentAssignment[], used: ReadonlySet<string>): Promise<void> {
    for (const id of [...this.#contents.keys()]) {
      if (used.has(id)) continue;
      this.#contents.delete(id);
      const remove = () => rm(join(this.#directory, id), { force: true });
      await this.#attempt('the file of a secret or config stays', remove, id);
    }
    for (const { id, data } of told) {
      if (!used.has(id) || !isId(id) || this.#contents.has(id)) continue;
      const bytes = Buffer.from(data, 'base64');
      this.#contents.set(id, bytes);
      const write = () => this.#write(id, bytes);
      await this.#attempt('a secret or config is kept in memory alone', write, id);
    }
    if (this.#contents.size > 0 || this.#state === 'removed') return;
    await this.#attempt('the directory of contents stays', () => this.#removeDirectory());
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
    const path = join(this.#directory, id);
    await writeFile(`${path}.new`, bytes, { mode: 0o600 });
    await rename(`${path}.new`, path);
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
      // On a run directory that is in memory itself there is nothing to unmount.
      await this.#deps.run(['umount', '--lazy', this.#directory]).catch(() => {});
      await rm(this.#directory, { recursive: true, force: true });
    }
    this.#state = 'removed';
  }
}

/** An id becomes the name of a file. */
function isId(id: string): boolean {
  return /^[A-Za-z0-9_-]+$/.test(id);
}
