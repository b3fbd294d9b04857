import { z } from 'zod';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import type {
  AssignmentSet,
  NetworkAssignment,
  ServiceAssignment,
  TaskAssignment,
} from '../../manager/protocol/session-protocol.ts';

/**
 * Schema of saved assignments. Checks only the main lists, because the leader may add fields that
 * this agent does not know.
 */
const assignmentsSchema = z.custom<AssignmentSet>(
  (value) =>
    typeof value === 'object' &&
    value !== null &&
    ['networks', 'services', 'tasks', 'nodes'].every((name) =>
      Array.isArray(Reflect.get(value, name)),
    ),
  { error: 'expected networks, services, tasks and nodes' },
);

/** File in the state directory that holds the latest assignments, without their secrets. */
export class AssignmentFile extends VersionedFile<AssignmentSet> {
  constructor(path: string, pending?: PendingWrites) {
    const advice = `remove it (rm ${path}) and start the agent: a manager sends the assignments again`;
    super(path, { schema: assignmentsSchema, migrations: [], advice }, pending);
  }
}

/**
 * Latest assignments from the leader, in memory and on disk. The file lets an agent restart while
 * no manager is reachable.
 */
export class AssignmentCache {
  /**
   * Latest assignments. Undefined until they arrive from the leader or the file. BOUNDED by the
   * leader's assignments.
   */
  current: AssignmentSet | undefined;
  readonly #file: AssignmentFile;

  constructor(file: AssignmentFile) {
    this.#file = file;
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

  /**
   * Reads the saved assignments. Returns undefined if the file does not exist.
   *
   * @throws {FileError} if the file is damaged or a newer weft wrote it
   */
  async read(): Promise<AssignmentSet | undefined> {
    return await this.#file.read();
  }

  /** Saves the assignments. Retries in the background if the disk refuses the write. */
  async write(assignments: AssignmentSet): Promise<void> {
    await this.#file.keep(assignments);
  }

  async removeFile(): Promise<void> {
    await this.#file.remove();
  }
}
