import type { Scope } from '../../core/scope.ts';
import type { RunClient } from '../../io/docker/run-client.ts';
import type { RunState } from '../../io/docker/run-objects.ts';
import { IMAGE_VOLUME_DAYS } from '../../protocol/docker/named-volumes.ts';
import type { ImageVolume } from '../../protocol/messages/volume-reports.ts';
import type { VolumeJournal } from './volume-journal.ts';

const KEPT_MS = IMAGE_VOLUME_DAYS * 86_400_000;
/** Interval between saves of a volume's remaining time. A restart keeps it up to that much longer. */
const SAVE_MS = 3_600_000;
/** Name of a task's container. The middle is a slot, a node's ID, or `run` for a one-off task. */
const TASK_NAME = /^(.+)\.([^.]+)\.([^.]+)$/;

export interface ImageVolumesDeps {
  readonly scope: Scope;
  readonly client: Pick<RunClient, 'inspect' | 'remove' | 'volume' | 'removeVolume'>;
  readonly journal: VolumeJournal;
}

/**
 * Volumes that the engine creates for an image's `VOLUME` without a mount. After a mistyped target,
 * they hold a database's only data, so the last one of each slot outlasts its container.
 */
export class ImageVolumes {
  readonly #deps: ImageVolumesDeps;
  /** Monotonic time from which each entry's remaining time counts. BOUNDED by the journal. */
  readonly #sinceMs = new WeakMap<ImageVolume, number>();

  constructor(deps: ImageVolumesDeps) {
    this.#deps = deps;
  }

  async recordStart(container: RunState, image: string): Promise<void> {
    const volumes = volumesOf(container).map((volume) => {
      // A step back of the clock must not make a slot's last volume look superseded.
      const createdAtMs = this.#deps.journal.entries.images
        .filter((other) => other.name !== volume.name && isSamePlace(other, volume))
        .reduce((atMs, earlier) => Math.max(atMs, earlier.createdAtMs + 1), volume.createdAtMs);
      return { ...volume, image, createdAtMs };
    });
    for (const { service, path } of volumes) {
      this.#deps.scope.log.warn({ service, path }, "an image's VOLUME has no mount");
    }
    await this.#put(volumes);
  }

  /** Removes a task's container with its anonymous volumes, except those to keep. */
  async removeContainer(id: string): Promise<void> {
    const { client, journal } = this.#deps;
    const container = await client.inspect(id);
    if (container === undefined) return;
    const kept = container.status === 'created' ? [] : volumesOf(container);
    if (kept.length === 0) return await client.remove(id);
    const known = new Map(journal.entries.images.map((one) => [one.name, one]));
    await this.#put(kept.map((one) => this.#kept(known.get(one.name) ?? one)));
    await client.remove(id, { keepsVolumes: true });
    for (const { name, isOfImage } of container.anonymousVolumes) {
      if (!isOfImage) await client.removeVolume(name);
    }
  }

  /** Removes the kept volumes that have expired or are no longer the last of their slots. */
  async sweep(): Promise<void> {
    const { client, journal } = this.#deps;
    await journal.change({ images: journal.entries.images.map((one) => this.#aged(one)) });
    for (const volume of journal.entries.images) {
      const { name, remainingMs } = volume;
      const isOver =
        remainingMs !== undefined &&
        (remainingMs === 0 || journal.entries.images.some((other) => supersedes(other, volume)));
      if (isOver) await client.removeVolume(name);
      if ((await client.volume(name)) !== undefined) continue;
      await journal.change({ images: journal.entries.images.filter((one) => one.name !== name) });
    }
  }

  /** Starts the expiry for a removed task, in case that somebody else has removed its container. */
  async forgetTask(taskId: string): Promise<void> {
    const { journal } = this.#deps;
    for (const volume of journal.entries.images) {
      if (volume.taskId !== taskId || volume.expiresAtMs !== undefined) continue;
      // The volume of a container that never ran is gone, and must not supersede an earlier one.
      const exists = (await this.#deps.client.volume(volume.name)) !== undefined;
      if (exists) await this.#put([this.#kept(volume)]);
    }
  }

  #kept(volume: ImageVolume, remainingMs = KEPT_MS): ImageVolume {
    const { clock } = this.#deps.scope;
    const kept = { ...volume, remainingMs, expiresAtMs: clock.epochMs() + remainingMs };
    this.#sinceMs.set(kept, clock.nowMs());
    return kept;
  }

  /** Deducts the time that has passed, once that is worth a save. */
  #aged(volume: ImageVolume): ImageVolume {
    const { remainingMs } = volume;
    if (!remainingMs) return volume;
    const nowMs = this.#deps.scope.clock.nowMs();
    const sinceMs = this.#sinceMs.get(volume) ?? nowMs;
    this.#sinceMs.set(volume, sinceMs);
    const passedMs = Math.floor(nowMs - sinceMs);
    if (passedMs < Math.min(SAVE_MS, remainingMs)) return volume;
    return this.#kept(volume, Math.max(0, remainingMs - passedMs));
  }

  async #put(volumes: readonly ImageVolume[]): Promise<void> {
    const { journal } = this.#deps;
    const names = volumes.map(({ name }) => name);
    const others = journal.entries.images.filter(({ name }) => !names.includes(name));
    await journal.change({ images: [...others, ...volumes] });
  }
}

/** Reads only the container, whose task may be unknown, as after a restore. */
function volumesOf({ name: task, createdAtMs, anonymousVolumes }: RunState): ImageVolume[] {
  const [, service = task, key = '', taskId = ''] = TASK_NAME.exec(task) ?? [];
  if (key === 'run') return [];
  const owner = { service, ...(/^\d{1,15}$/.test(key) && { slot: Number(key) }), taskId };
  return anonymousVolumes
    .filter(({ isOfImage }) => isOfImage)
    .map(({ name, path }) => ({ name, image: '', path, ...owner, createdAtMs }));
}

function supersedes(later: ImageVolume, volume: ImageVolume): boolean {
  const isKept = later.expiresAtMs !== undefined;
  return isKept && isSamePlace(later, volume) && later.createdAtMs > volume.createdAtMs;
}

function isSamePlace(a: ImageVolume, b: ImageVolume): boolean {
  return a.service === b.service && a.slot === b.slot && a.path === b.path;
}
