import { stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { abortable } from '../../core/promises.ts';
import type { Loop } from '../../core/scope.ts';
import { Serial } from '../../core/serial.ts';
import { EngineError } from '../../io/docker/engine.ts';
import type { EngineEvent } from '../../io/docker/engine-objects.ts';
import { pathInEngine } from '../../io/docker/engine-process.ts';
import type { EngineWatcher } from '../../io/docker/engine-watcher.ts';
import type { EngineVolume } from '../../io/docker/run-client.ts';
import type { RunState } from '../../io/docker/run-objects.ts';
import type { Mount } from '../../protocol/docker/container-spec.ts';
import { isLocalDriver } from '../../protocol/docker/named-volumes.ts';
import {
  type BoundVolume,
  UNKNOWN_TIME,
  type VolumeFault,
  type VolumeReport,
  type VolumeUse,
  volumeFault,
} from '../../protocol/messages/volume-reports.ts';
import type { TaskAssignment } from '../../protocol/session-protocol.ts';
import { RuntimeError } from '../task-runtime.ts';
import { ImageVolumes, type ImageVolumesDeps } from './image-volumes.ts';
import { TASK_LABEL } from './swarm-tasks.ts';

/** Label with a volume's time of creation. It stays when the engine's data moves to a new disk. */
const CREATED_LABEL = 'weft.created';
/** Interval between comparisons of the journal with the engine. Each start has its own check. */
const SURVEY_MS = 60_000;
/** Time for which the journal lists a missing volume. A task that needs it lists it again. */
const MISSING_MS = 7 * 86_400_000;

export interface DockerVolumesDeps extends ImageVolumesDeps {
  readonly watcher: Pick<EngineWatcher, 'follow'>;
  readonly enginePid: () => number;
}

/** Guard of the data in this node's volumes: checks them before each start, and records their use. */
export class DockerVolumes {
  readonly #deps: DockerVolumesDeps;
  readonly #images: ImageVolumes;
  readonly #surveys: Loop;
  /** Queue of the inspections, so that an older answer never replaces a newer one. */
  readonly #inspections = new Serial();

  constructor(deps: DockerVolumesDeps) {
    const { scope, watcher } = deps;
    this.#deps = deps;
    this.#images = new ImageVolumes(deps);
    this.#surveys = scope.loop('check the volumes', async () => {
      // A hung engine must not delay the agent's end.
      await abortable(this.survey(), scope.signal);
      return SURVEY_MS;
    });
    const connected = async (): Promise<void> => this.#surveys.wake();
    scope.defer(
      watcher.follow({
        connected,
        event: (event) => this.#recordEnd(event),
        volumeEvent: (event) => this.#recordChange(event),
      }),
    );
  }

  /** Adds the time of creation to a task's bound volumes. The engine labels only a new volume. */
  labelMounts({ binding }: TaskAssignment, mounts: readonly Mount[]): Mount[] {
    const now = new Date(this.#nowMs).toISOString();
    return mounts.map((mount) => {
      if (!binding?.volumes.some(({ target }) => target === mount.Target)) return mount;
      const Labels = { ...mount.VolumeOptions?.Labels, [CREATED_LABEL]: now };
      return { ...mount, VolumeOptions: { ...mount.VolumeOptions, Labels } };
    });
  }

  /**
   * Checks that a task would get the data that the leader means. The leader places a refused
   * task's successor with what it learns from the journal.
   *
   * @throws {RuntimeError} NODE_FAULT
   */
  async verify(task: TaskAssignment): Promise<void> {
    const reasons = this.#isOutdated(task) ? ['the leader has an outdated record of it'] : [];
    for (const volume of reasons.length > 0 ? [] : (task.binding?.volumes ?? [])) {
      const mount = task.container?.mounts?.find(({ Target }) => Target === volume.target);
      const fault = await this.#inspections.run(() => this.#inspect(volume, mount?.Source ?? ''));
      if (fault !== undefined) reasons.push(`volume ${mount?.Source} is ${fault}`);
    }
    if (reasons.length === 0) return;
    throw new RuntimeError({ code: 'NODE_FAULT', reason: reasons.join('; ') });
  }

  /** Records a task's use of its volumes. Call this before the container can write. */
  async recordStart(task: TaskAssignment, container: RunState): Promise<void> {
    const { journal, scope } = this.#deps;
    const { named, uses } = journal.entries;
    const { boundAtMs = 0, volumes = [] } = task.binding ?? {};
    const added = named.flatMap(({ id, createdAtMs = UNKNOWN_TIME }) => {
      const { claim } = volumes.find((volume) => volume.id === id) ?? {};
      return claim ? { id, ...claim, taskId: task.id, boundAtMs, createdAtMs } : [];
    });
    for (const { id, service, createdAtMs } of added) {
      if (!volumeFault(uses.findLast((use) => use.id === id)?.createdAtMs, createdAtMs)) continue;
      scope.log.warn({ service, volume: id }, "a task's volume was deleted since its last use");
    }
    const others = uses.filter((use) => !volumes.some((volume) => isUseOf(use, volume)));
    await journal.change({ named: this.#touched(volumes), uses: [...others, ...added] });
    await this.#images.recordStart(container, task.container?.image ?? '');
  }

  /** Removes a task's container, and keeps the last volume of its slot for each `VOLUME`. */
  async removeContainer(id: string): Promise<void> {
    const { images } = this.#deps.journal.entries;
    await this.#images.removeContainer(id);
    if (images !== this.#deps.journal.entries.images) this.#surveys.wake();
  }

  async forgetTask(taskId: string): Promise<void> {
    await this.#images.forgetTask(taskId);
  }

  /** Compares the journal with the engine, and removes what has expired. */
  async survey(): Promise<void> {
    const { journal, scope } = this.#deps;
    try {
      for (const { id } of journal.entries.named) {
        await this.#inspections.run(async () => {
          const known = journal.entries.named.find((one) => one.id === id);
          if (known !== undefined && !scope.isClosed) await this.#inspect({ id }, known.name);
        });
      }
      if (!scope.isClosed) await this.#images.sweep();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    }
  }

  get #nowMs(): number {
    return this.#deps.scope.clock.epochMs();
  }

  /** Detects a task from a restored state. Its slot may since have moved to another node. */
  #isOutdated({ hasUsedVolumes, binding }: TaskAssignment): boolean {
    const { boundAtMs = 0, volumes = [] } = binding ?? {};
    const later = this.#deps.journal.entries.uses.filter((use) => use.boundAtMs >= boundAtMs);
    return hasUsedVolumes ?? later.some((use) => volumes.some((volume) => isUseOf(use, volume)));
  }

  /** Updates a volume's entry, and compares the volume with the expected one. */
  async #inspect(
    { id, createdAtMs: expectedMs }: Pick<BoundVolume, 'id' | 'createdAtMs'>,
    name: string,
  ): Promise<VolumeFault | undefined> {
    const { client, journal } = this.#deps;
    const found = await client.volume(name);
    const isLocal = isLocalDriver(found?.driver);
    const createdAtMs = found && isLocal ? await this.#createdAtMs(found) : undefined;
    const fault = isLocal ? volumeFault(expectedMs, createdAtMs) : undefined;
    const { named, uses } = journal.entries;
    const known = named.find((one) => one.id === id && one.name === name);
    const expiresAtMs = (!fault && known?.expiresAtMs) || this.#nowMs + MISSING_MS;
    const entry = {
      id,
      name,
      ...(createdAtMs === undefined ? { expiresAtMs } : { createdAtMs }),
      ...(known?.usedAtMs !== undefined && { usedAtMs: known.usedAtMs }),
    };
    const isListed = isLocal && Boolean(found || fault || (known && expiresAtMs > this.#nowMs));
    if (known !== undefined && isListed) {
      await journal.change({ named: named.with(named.indexOf(known), entry) });
    } else {
      await journal.change({
        named: [...named.filter((one) => one.id !== id), ...(isListed ? [entry] : [])],
        uses: uses.filter((use) => use.id !== id),
      });
    }
    return fault;
  }

  /**
   * Reads weft's label, or else the age of the volume's directory. Older engines, such as 20.10,
   * report the last change of the data's top directory as `CreatedAt`.
   */
  async #createdAtMs({ labels, mountpoint }: EngineVolume): Promise<number> {
    const labelledMs = Date.parse(labels[CREATED_LABEL] ?? '');
    if (labelledMs > 0) return labelledMs;
    const path = pathInEngine(this.#deps.enginePid(), dirname(mountpoint));
    const stats = await stat(path).catch(() => undefined);
    return Math.max(UNKNOWN_TIME, Math.floor(stats?.birthtimeMs ?? UNKNOWN_TIME));
  }

  /** Reports a change at once. A release would forget a restored volume that still seems missing. */
  async #recordChange({ action, id: name }: EngineEvent): Promise<void> {
    const { journal, scope } = this.#deps;
    const known = journal.entries.named.find((one) => one.name === name);
    if ((action !== 'create' && action !== 'destroy') || known === undefined) return;
    await abortable(
      this.#inspections.run(() => this.#inspect({ id: known.id }, name)),
      scope.signal,
    );
  }

  async #recordEnd({ action, attributes }: EngineEvent): Promise<void> {
    if (action !== 'die') return;
    const { journal } = this.#deps;
    const ended = journal.entries.uses.filter(({ taskId }) => taskId === attributes[TASK_LABEL]);
    await journal.change({ named: this.#touched(ended) });
  }

  /** Returns the journal's volumes, with the given ones as the most recently used. */
  #touched(volumes: readonly { readonly id: string }[]): VolumeReport['named'] {
    const { used = [], others = [] } = Object.groupBy(this.#deps.journal.entries.named, (one) =>
      volumes.some(({ id }) => id === one.id) ? 'used' : 'others',
    );
    return [...others, ...used.map((one) => ({ ...one, usedAtMs: this.#nowMs }))];
  }
}

function isUseOf({ id, service, slot }: VolumeUse, volume: BoundVolume): boolean {
  return id === volume.id && service === volume.claim?.service && slot === volume.claim.slot;
}
