import * as z from 'zod';
import type { Disk } from '../../io/disk.ts';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import { encryptsEveryNetwork } from '../../protocol/options/encryption-mode.ts';
import type {
  AssignmentSet,
  NetworkAssignment,
  ServiceAssignment,
  TaskAssignment,
} from '../../protocol/session-protocol.ts';

/** Checks only the top-level lists, because a newer leader may add unknown fields. */
const assignmentsSchema = z.custom<AssignmentSet>(
  (value) =>
    typeof value === 'object' &&
    value !== null &&
    ['networks', 'services', 'tasks', 'nodes'].every((name) =>
      Array.isArray(Reflect.get(value, name)),
    ),
  { error: 'expected networks, services, tasks and nodes' },
);

/**
 * Saved copy of the leader's last assignments. Holds no secrets. Version 2 differs only in a mode
 * that encrypts every network: an older agent must refuse that file, or it would send plaintext.
 */
export class AssignmentFile extends VersionedFile<AssignmentSet> {
  constructor(path: string, pending?: PendingWrites, disk?: Disk) {
    const versionFor = (value: AssignmentSet): number => (encryptsEveryNetwork(value) ? 2 : 1);
    const migrations = [(value: unknown) => value];
    const format = { schema: assignmentsSchema, migrations, versionFor, isCompact: true };
    super(path, format, pending, disk);
  }
}

/** The leader's last assignments. The copy on disk lets an agent restart without a manager. */
export class AssignmentCache {
  /** Undefined until received or read. BOUNDED by the objects that the leader assigns. */
  current: AssignmentSet | undefined;
  /** True while the node cannot start without the leader, because the copy on disk is lost. */
  isLost = false;
  readonly #file: AssignmentFile;
  #failure: string | undefined;

  constructor(file: AssignmentFile) {
    this.#file = file;
  }

  /** Reason why the last {@link write} has not reached the disk. Undefined once it has. */
  get problem(): string | undefined {
    return this.#failure ?? this.#file.problem;
  }

  get networks(): readonly NetworkAssignment[] {
    return this.current?.networks ?? [];
  }

  get services(): readonly ServiceAssignment[] {
    return this.current?.services ?? [];
  }

  network(id: string): NetworkAssignment | undefined {
    return this.networks.find((network) => network.id === id);
  }

  service(id: string): ServiceAssignment | undefined {
    return this.services.find((service) => service.id === id);
  }

  task(id: string): TaskAssignment | undefined {
    return this.current?.tasks.find((task) => task.id === id);
  }

  /** Returns undefined without a file. Throws a `FileError` for a damaged or newer one. */
  async read(): Promise<AssignmentSet | undefined> {
    return await this.#file.read();
  }

  /** Retries in the background if the disk refuses the write. */
  async write(assignments: AssignmentSet): Promise<void> {
    try {
      await this.#file.keep(assignments);
      this.#failure = undefined;
    } catch (error) {
      this.#failure = String(error);
      throw error;
    }
  }

  async removeFile(): Promise<void> {
    await this.#file.remove();
  }
}
