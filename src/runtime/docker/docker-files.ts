import { chmod, chown, mkdir, readdir, rm, rmdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Log } from '../../core/capabilities.ts';
import { Serial } from '../../core/serial.ts';
import type { EngineInfo } from '../../io/docker/engine-objects.ts';
import { pathInEngine } from '../../io/docker/engine-process.ts';
import { isInMemory, isMountPoint } from '../../io/linux/file-system.ts';
import type { RunCommand } from '../../io/process.ts';
import type { FileAssignment, TaskAssignment } from '../../protocol/session-protocol.ts';
import type { ReadContent } from '../task-confinement.ts';
import { RuntimeError } from '../task-runtime.ts';

export interface DockerFilesDeps {
  readonly log: Log;
  readonly run: RunCommand;
  readonly content: ReadContent;
  /**
   * Returns the pid of the Docker Engine, which may have its own mount namespace.
   *
   * @throws {EngineError} if the engine is unreachable
   */
  readonly enginePid: () => number;
  /** Asks the engine anew, because it may have restarted with other settings. */
  readonly engineInfo: () => Promise<EngineSecurity>;
}

type EngineSecurity = Pick<EngineInfo, 'dataDirectory' | 'remapsUsers' | 'hasSelinux'>;
type Owner = Pick<FileAssignment, 'uid' | 'gid'>;

/** File that a container gets as a mount. */
export interface MountedFile {
  /** Path in the engine's mount namespace. */
  readonly source: string;
  readonly target: string;
  /** True if SELinux keeps the file from the container until it has the container's label. */
  readonly needsLabel: boolean;
  readonly isWritable?: boolean;
}

/**
 * Stores secrets and configs as files that the engine bind-mounts into containers. Each task has
 * one directory in the engine's mount namespace. The files are in memory and never on disk. A
 * container retains its mounted files after the directory is removed.
 */
export class DockerFiles {
  readonly #deps: DockerFilesDeps;
  readonly #directory: string;
  readonly #serial = new Serial();

  /** @param directory - Path as the engine sees it. No other agent may use it. */
  constructor(deps: DockerFilesDeps, directory: string) {
    this.#deps = deps;
    this.#directory = directory;
  }

  /**
   * Writes the secrets and configs of a task. Idempotent.
   *
   * @throws {RuntimeError} if this node has not received a secret or config, or cannot write its
   *   file
   */
  async write({ id, files = [] }: TaskAssignment): Promise<readonly MountedFile[]> {
    if (files.length === 0) return [];
    const engine = await this.#deps.engineInfo();
    const rootIds = rootIdsOf(engine);
    return await this.#serial.run(async () => {
      const contents = files.map((file) => this.#contentOf(file));
      const root = this.#root();
      await this.#makeRoot(root);
      await mkdir(join(root, id), { recursive: true, mode: 0o700 });
      for (const [index, content] of contents.entries()) {
        await writeContent(join(root, id, String(index)), content, rootIds);
      }
      return files.map(({ path }, index) => ({
        source: join(this.#directory, id, String(index)),
        target: path,
        needsLabel: engine.hasSelinux === true,
      }));
    });
  }

  /** Removes the secret and config files of a task, if there are any. */
  async remove(taskId: string): Promise<void> {
    await this.#serial.run(async () => {
      const root = this.#root();
      await rm(join(root, taskId), { recursive: true, force: true });
      await this.#removeRootIfEmpty(root);
    });
  }

  /** Removes the secret and config files of all tasks that are not in `taskIds`. */
  async sweep(taskIds: ReadonlySet<string>): Promise<void> {
    await this.#serial.run(async () => {
      const root = this.#root();
      const left = (await readdir(root).catch(() => [])).filter((id) => !taskIds.has(id));
      for (const id of left) await rm(join(root, id), { recursive: true, force: true });
      await this.#removeRootIfEmpty(root);
    });
  }

  #root(): string {
    return pathInEngine(this.#deps.enginePid(), this.#directory);
  }

  #contentOf(file: FileAssignment): FileContent {
    const { kind, name, contentId } = file;
    const data = this.#deps.content(contentId);
    if (data === undefined) throw new RuntimeError({ code: 'CONTENT_NOT_FOUND', kind, name });
    return { file, data };
  }

  async #makeRoot(root: string): Promise<void> {
    await mkdir(root, { recursive: true, mode: 0o700 });
    if (await isInMemory(root)) return;
    const options = 'mode=0700,nosuid,nodev,noexec';
    await this.#inEngine(['mount', '-t', 'tmpfs', '-o', options, 'weft', this.#directory]);
  }

  async #removeRootIfEmpty(root: string): Promise<void> {
    const names = await readdir(root).catch(() => undefined);
    if (names === undefined || names.length > 0) return;
    try {
      // The unmount is lazy because running containers still use the tmpfs.
      if (await isMountPoint(root)) await this.#inEngine(['umount', '--lazy', this.#directory]);
      await rmdir(root);
    } catch (error) {
      this.#deps.log.warn({ error: String(error) }, 'cannot remove the directory of task files');
    }
  }

  async #inEngine(argv: readonly string[]): Promise<void> {
    const pid = String(this.#deps.enginePid());
    // Enter the engine's pid namespace too. umount(8) reads /proc/self, which exists only there.
    await this.#deps.run(['nsenter', '--target', pid, '--mount', '--pid', '--', ...argv]);
  }
}

interface FileContent {
  readonly file: FileAssignment;
  readonly data: Uint8Array;
}

/**
 * Returns the host's IDs of a container's root. The engine reports them only as the name of its
 * data directory (moby `daemon/daemon_unix.go`, setupDaemonRoot).
 */
export function rootIdsOf({ remapsUsers, dataDirectory = '' }: EngineSecurity): Owner {
  if (remapsUsers !== true) return { uid: 0, gid: 0 };
  const [, uid, gid] = /\/(\d+)\.(\d+)$/.exec(dataDirectory) ?? [];
  if (uid !== undefined) return { uid: Number(uid), gid: Number(gid) };
  const reason = `the engine has userns-remap and the data directory ${JSON.stringify(dataDirectory)}: expected one that ends in UID.GID`;
  throw new RuntimeError({ code: 'START_FAILED', reason });
}

async function writeContent(
  at: string,
  { file, data }: FileContent,
  rootIds: Owner,
): Promise<void> {
  const { kind, name, uid, gid, mode, path } = file;
  try {
    await rm(at, { force: true });
    await writeFile(at, data, { mode: 0o600 });
    await chown(at, rootIds.uid + uid, rootIds.gid + gid);
    await chmod(at, mode); // chmod comes last because chown clears the setuid bit.
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    const reason = `it cannot be written (${code ?? message})`;
    throw new RuntimeError(
      { code: 'FILE_REFUSED', what: `${kind} ${name}`, path, reason },
      { cause: error },
    );
  }
}
