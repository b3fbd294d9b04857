import { z } from 'zod';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import type {
  AssignmentSet,
  NetworkAssignment,
  ServiceAssignment,
  TaskAssignment,
} from '../../protocol/session-protocol.ts';

/**
 * Schema of the saved task and network assignments. Checks only the top-level lists, because a
 * newer leader may add unknown fields.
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

/**
 * File that caches the tasks, networks and services that the leader last assigned to this node.
 * Holds no secrets.
 */
export class AssignmentFile extends VersionedFile<AssignmentSet> {
  constructor(path: string, pending?: PendingWrites) {
    const advice = `remove it (rm ${path}) and start the agent: a manager sends the assignments again`;
    super(path, { schema: assignmentsSchema, migrations: [], advice }, pending);
  }
}

/**
 * Tasks, networks and services that the leader last assigned to this node, in memory and on disk.
 * The disk copy lets an agent restart while no manager is reachable.
 */
export class AssignmentCache {
  /**
   * Tasks, networks and services assigned to this node. Undefined until received from the leader or
   * read from disk. The size is BOUNDED by the number of objects that the leader assigns.
   */
  current: AssignmentSet | undefined;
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

  /**
   * Reads this node's cached task and network assignments from disk. Returns undefined if the file
   * does not exist.
   *
   * @throws {FileError} if the file is damaged or a newer weft wrote it
   */
  async read(): Promise<AssignmentSet | undefined> {
    return await this.#file.read();
  }

  /**
   * Saves this node's task and network assignments to disk. Retries in the background if the disk
   * refuses the write.
   */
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
