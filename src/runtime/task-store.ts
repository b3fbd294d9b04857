import { basename, join } from 'node:path';
import type { Log } from '../core/capabilities.ts';
import { operationFailed } from '../core/coded-error.ts';
import { parseExactJson } from '../core/int64.ts';
import { type Disk, SYSTEM_DISK } from '../io/disk.ts';
import { FileError } from '../io/file-error.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { migrateFile, withVersion } from '../io/versioned-file.ts';
import { assignedStatus, type TaskRecord } from './task-steps.ts';

/** Content of a task's file. Older versions saved no boot ID. */
type SavedTask = TaskRecord & { readonly bootId?: string };

export interface TaskStoreDeps {
  readonly log: Log;
  readonly disk?: Disk;
  /** Returns a task's assignment from another source, for the repair of a damaged record. */
  readonly assigned?: (taskId: string) => TaskRecord['assignment'] | undefined;
}

/** Saves a node's tasks to disk, so that a restarted agent knows them without a manager. */
export class TaskStore {
  readonly #deps: TaskStoreDeps;
  readonly #disk: Disk;
  readonly #directory: string;

  /** @param directory - Directory with one file per task. Two agents never share the directory. */
  constructor(deps: TaskStoreDeps, directory: string) {
    this.#deps = deps;
    this.#disk = deps.disk ?? SYSTEM_DISK;
    this.#directory = directory;
  }

  async hasRecords(): Promise<boolean> {
    return (await this.#names().catch(() => [])).length > 0;
  }

  async #names(): Promise<string[]> {
    return (await this.#disk.list(this.#directory)).filter((name) => name.endsWith('.json')).sort();
  }

  /**
   * Loads all saved tasks from disk. Rebuilds a damaged record, or skips it if its task is unknown.
   *
   * @throws {FileError} FILE_NEWER if a newer weft wrote a task file. Skipping that file would make
   *   the agent kill the task.
   */
  async list(): Promise<readonly TaskRecord[]> {
    const names = await this.#names();
    const records = await Promise.all(names.map((name) => this.#read(join(this.#directory, name))));
    return records.filter((record) => record !== undefined);
  }

  async #read(path: string): Promise<TaskRecord | undefined> {
    try {
      const { value } = migrateFile(path, parseExactJson((await this.#disk.read(path)) ?? ''), []);
      const { assignment, status, hasRebooted, bootId } = value as Partial<SavedTask>;
      if (assignment !== undefined && status?.taskId === assignment.id) {
        const wasStarted = status.state === 'starting' || status.state === 'running';
        const isCut = wasStarted && bootId !== undefined && bootId !== (await this.#disk.bootId());
        return { assignment, status, ...((hasRebooted || isCut) && { hasRebooted: true }) };
      }
      throw operationFailed('Cannot read a task record: expected an assignment and its status');
    } catch (error) {
      if (error instanceof FileError && error.detail.code === 'FILE_NEWER') throw error;
      return this.#rebuild(path, error);
    }
  }

  /** Assumes a start, so that the runtime tells whether the task runs, and none runs twice. */
  #rebuild(path: string, error: unknown): TaskRecord | undefined {
    const { log, assigned } = this.#deps;
    const assignment = assigned?.(basename(path, '.json'));
    if (assignment === undefined) {
      log.error({ error, path }, 'skipping an unreadable task record');
      return undefined;
    }
    log.warn({ error, path }, 'replacing a damaged file');
    const status = assignedStatus(assignment.id, SYSTEM_CLOCK.epochMs());
    return { assignment, status: { ...status, state: 'starting', message: 'starting' } };
  }

  /**
   * Saves a task's assignment and status to disk, atomically and durably. Calls for one task must
   * not overlap.
   *
   * @throws {Error} if the write fails, for example with ENOSPC
   */
  async save(record: TaskRecord): Promise<void> {
    const path = this.#path(record.assignment.id);
    const saved: SavedTask = { ...record, bootId: await this.#disk.bootId() };
    await this.#disk.replace(path, JSON.stringify(withVersion(saved)), { durability: 'new' });
  }

  /** Deletes the file that holds a task's assignment and status, if there is one. */
  async remove(taskId: string): Promise<void> {
    await this.#disk.remove(this.#path(taskId));
  }

  #path(taskId: string): string {
    return join(this.#directory, `${taskId}.json`);
  }
}
