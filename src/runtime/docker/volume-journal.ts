import * as z from 'zod';
import { isSameJson } from '../../core/json-values.ts';
import type { Loop, Scope } from '../../core/scope.ts';
import type { Disk } from '../../io/disk.ts';
import { FileError } from '../../io/file-error.ts';
import { SavedValue } from '../../io/versioned-file.ts';
import {
  boundedReport,
  NO_VOLUMES,
  type VolumeReport,
  volumeReportSchema,
} from '../../protocol/messages/volume-reports.ts';

export interface VolumeJournalDeps {
  readonly scope: Scope;
  readonly disk?: Disk;
  readonly onChanged: () => void;
}

/** Record of what tasks have done with this host's volumes. Like them, it outlasts `weft leave`. */
export class VolumeJournal {
  readonly #deps: VolumeJournalDeps;
  readonly #clusterId: string;
  readonly #file: SavedValue<object>;
  readonly #retry: Loop;
  /** BOUNDED like a report. The image volumes are bounded by the containers and their expiry. */
  #entries = NO_VOLUMES;

  constructor(
    deps: VolumeJournalDeps,
    { path, clusterId }: { readonly path: string; readonly clusterId: string },
  ) {
    this.#deps = deps;
    this.#clusterId = clusterId;
    this.#file = new SavedValue(path, () => ({ clusterId, volumes: this.#entries }), deps.disk);
    this.#retry = deps.scope.loop('save the record of volumes', () => this.#file.save());
  }

  get entries(): VolumeReport {
    return this.#entries;
  }

  get report(): VolumeReport {
    return boundedReport(this.#entries);
  }

  /**
   * Ignores a damaged file, because the leader's records still protect the volumes.
   *
   * @throws {FileError} FILE_NEWER
   */
  async loadSaved(): Promise<void> {
    try {
      const saved = await this.#file.read();
      if (saved === undefined) return;
      const schema = z.object({ clusterId: z.string(), volumes: volumeReportSchema });
      const { clusterId, volumes } = schema.parse(saved);
      // The kept image volumes of an earlier cluster must still expire.
      const isOwn = clusterId === this.#clusterId;
      this.#entries = isOwn ? volumes : { ...NO_VOLUMES, images: volumes.images };
    } catch (error) {
      if (error instanceof FileError && error.detail.code === 'FILE_NEWER') throw error;
      this.#deps.scope.log.warn({ error: String(error) }, 'ignoring a damaged record of volumes');
    }
  }

  /** Replaces lists at once, and then saves them. A full disk must not stop tasks. */
  async change(lists: Partial<VolumeReport>): Promise<void> {
    const changed = { ...this.#entries, ...lists };
    if (isSameJson(changed, this.#entries)) return;
    this.#entries = { ...boundedReport(changed), images: changed.images };
    this.#deps.onChanged();
    await this.#file.save().catch(() => this.#retry.wake());
  }
}
