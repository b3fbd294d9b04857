import { readdir, rm } from 'node:fs/promises';
import * as z from 'zod';
import type { Scope } from '../../../core/scope.ts';
import type { Serial } from '../../../core/serial.ts';
import { removeFile } from '../../../io/json-file.ts';
import { type FileFormat, VersionedFile } from '../../../io/versioned-file.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import {
  FAILED_TASKS_MAX,
  type FailedTask,
  failedTaskSchema,
} from '../../../protocol/messages/recorder-messages.ts';
import {
  headSchema,
  packetSchema,
  type RecordedPacket,
  type Recording,
  type RecordingHead,
} from './recording.ts';

/** Time for which a node keeps the packets of a failed task. */
export const KEPT_MS = 3_600_000;
/** Maximum number of packets per failed task, and maximum size of their JSON. */
const PACKETS_MAX = 4_000;
const PACKETS_BYTES_MAX = 1024 * 1024;
/** Number of examined packets after which the event loop runs. */
const PACKETS_PER_TURN = 1_024;
/** Pattern of a file's name: the time of the failure, the service's ID and the task's ID. */
const FILE_NAME = /^(\d{1,15})\.([\w-]{1,64})\.([\w-]{1,64})\.json$/;

interface Saved {
  readonly task: FailedTask;
  readonly head: RecordingHead;
  readonly packets: readonly RecordedPacket[];
}

const FORMAT: FileFormat<Saved> = {
  schema: z.object({ task: failedTaskSchema, head: headSchema, packets: z.array(packetSchema) }),
  migrations: [],
};
/** Format that skips the validation of the packets. */
const SUMMARY_FORMAT: FileFormat<Pick<Saved, 'task'>> = {
  schema: z.object({ task: failedTaskSchema }),
  migrations: [],
};

interface Kept {
  readonly path: string;
  readonly failedAtMs: number;
  readonly serviceId: string;
  /** Description of the task, once the file has been written or read. */
  task?: FailedTask | undefined;
}

/** Returns the directory with the packets of a node's failed tasks. */
export function failedTasksIn(stateDirectory: string): string {
  return `${stateDirectory}/failed-task-packets`;
}

/** Files with the last packets of this node's failed tasks. */
export class FailedTasks {
  readonly #scope: Scope;
  readonly #directory: string;
  /** Files by task ID. The map is BOUNDED by {@link FAILED_TASKS_MAX}. */
  readonly #kept = new Map<string, Kept>();
  readonly #serial: Serial;
  /** Number of queued calls of {@link keep}. */
  #waiting = 0;
  #cancelExpiry: (() => void) | undefined;

  constructor(scope: Scope, directory: string) {
    this.#scope = scope;
    this.#serial = scope.serial();
    this.#directory = directory;
  }

  /** Adopts the files of an earlier agent, and removes the expired and unfinished files. */
  loadSaved(): Promise<void> {
    return this.#inBackground(async () => {
      for (const name of await readdir(this.#directory).catch(() => [])) {
        const path = `${this.#directory}/${name}`;
        const [, time, serviceId = '', taskId] = FILE_NAME.exec(name) ?? [];
        if (taskId === undefined) await removeFile(path);
        else this.#kept.set(taskId, { path, failedAtMs: Number(time), serviceId });
      }
      await this.#prune();
    });
  }

  /** Saves a task's newest packets, unless it has a file or no packets. Never rejects. */
  keep(task: Omit<FailedTask, 'packets'>, serviceId: string, read: () => Recording): Promise<void> {
    if (this.#waiting >= FAILED_TASKS_MAX) return Promise.resolve();
    this.#waiting += 1;
    return this.#inBackground(async () => {
      this.#waiting -= 1;
      const { taskId, failedAtMs } = task;
      const name = `${failedAtMs}.${serviceId}.${taskId}.json`;
      if (this.#kept.has(taskId) || !FILE_NAME.test(name)) return;
      const { head, packets } = await newestOf(read());
      if (packets.length === 0) return;
      const saved = { task: { ...task, packets: packets.length }, head, packets };
      const path = `${this.#directory}/${name}`;
      await new VersionedFile(path, FORMAT).write(saved);
      this.#kept.set(taskId, { path, failedAtMs, serviceId, task: saved.task });
      await this.#prune();
    });
  }

  /** Returns the tasks whose packets are kept. Omits damaged files. */
  list(): Promise<FailedTask[]> {
    return this.#inTurn(async () => {
      await this.#prune(); // A step of the wall clock does not move the timer.
      for (const kept of this.#kept.values()) {
        if (kept.task !== undefined) continue;
        const file = new VersionedFile(kept.path, SUMMARY_FORMAT);
        kept.task = (await file.read().catch(() => undefined))?.task;
      }
      return [...this.#kept.values()].flatMap(({ task }) => task ?? []);
    });
  }

  /** @throws {LocalApiError} if the task has no readable file */
  read(taskId: string): Promise<Recording> {
    return this.#inTurn(async () => {
      const path = this.#kept.get(taskId)?.path;
      const saved = path && (await new VersionedFile(path, FORMAT).read().catch(() => undefined));
      if (!saved) throw new LocalApiError(404, 'it has no readable file for this task');
      return saved;
    });
  }

  /** Removes all files, when the host leaves its cluster. */
  async remove(): Promise<void> {
    await this.#scope.close();
    await rm(this.#directory, { recursive: true, force: true });
  }

  /** Removes the expired and surplus files. A crash loop displaces only the files of its service. */
  async #prune(): Promise<void> {
    const { clock } = this.#scope;
    const byAge = [...this.#kept].sort(([, a], [, b]) => a.failedAtMs - b.failedAtMs);
    // A time in the future comes from a clock that was set back.
    const left = byAge.filter(([, kept]) => Math.abs(clock.epochMs() - kept.failedAtMs) < KEPT_MS);
    while (left.length > FAILED_TASKS_MAX) {
      const groups = [...Map.groupBy(left, ([, { serviceId }]) => serviceId).values()];
      const [oldest] = groups.reduce((most, one) => (one.length > most.length ? one : most));
      left.splice(oldest === undefined ? 0 : left.indexOf(oldest), 1);
    }
    this.#cancelExpiry?.();
    const next = left[0]?.[1];
    if (next !== undefined) {
      const leftMs = next.failedAtMs + KEPT_MS - clock.epochMs();
      this.#cancelExpiry = this.#scope.after(
        leftMs,
        () => void this.#inBackground(() => this.#prune()),
      );
    }
    for (const [taskId, { path }] of byAge.filter((entry) => !left.includes(entry))) {
      await removeFile(path);
      this.#kept.delete(taskId);
    }
  }

  async #inBackground(step: () => Promise<void>): Promise<void> {
    if (this.#scope.isClosed) return;
    await this.#inTurn(step).catch((error: unknown) => {
      this.#scope.log.warn({ error: String(error) }, 'cannot update the packets of failed tasks');
    });
  }

  #inTurn<Result>(step: () => Promise<Result>): Promise<Result> {
    if (this.#scope.isClosed)
      return Promise.reject(new LocalApiError(503, 'its agent is stopping'));
    return this.#serial.run(step);
  }
}

/** Returns the newest packets that fit into a file, with a gap for the older packets. */
async function newestOf({ head, packets }: Recording): Promise<Omit<Saved, 'task'>> {
  let newest: RecordedPacket[] = [];
  let [examined, found] = [0, 0];
  for (const packet of packets) {
    if (++examined % PACKETS_PER_TURN === 0) await new Promise(setImmediate);
    if (packet === undefined) continue;
    found += 1;
    if (newest.push(packet) === 2 * PACKETS_MAX) newest = newest.slice(PACKETS_MAX);
  }
  newest = newest.slice(-PACKETS_MAX);
  let bytes = 0;
  const tooOld = newest.findLastIndex((packet) => {
    bytes += Buffer.byteLength(JSON.stringify(packet));
    return bytes > PACKETS_BYTES_MAX;
  });
  newest = newest.slice(tooOld + 1);
  if (newest.length === found) return { head, packets: newest };
  const cut = { ring: 'all', untilUs: newest[0]?.timeUs ?? head.toUs };
  const gaps = [cut, ...head.gaps.filter(({ untilUs }) => untilUs > cut.untilUs)];
  return { head: { ...head, gaps }, packets: newest };
}
