import { z } from 'zod';
import type { PendingWrites } from '../../io/pending-writes.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import type {
  AssignmentSet,
  NetworkAssignment,
  ServiceAssignment,
  TaskAssignment,
} from '../../manager/protocol/session-protocol.ts';

/** Managers write the rest, and an agent reads what it knows of it. */
const assignmentsSchema = z.custom<AssignmentSet>(
  (value) =>
    typeof value === 'object' &&
    value !== null &&
    ['networks', 'services', 'tasks', 'nodes'].every((name) =>
      Array.isArray(Reflect.get(value, name)),
    ),
  { error: 'expected networks, services, tasks and nodes' },
);

/** The file in the state directory that holds the last assignments, without their secrets. */
export class AssignmentFile extends VersionedFile<AssignmentSet> {
  constructor(path: string, pending?: PendingWrites) {
    const advice = `remove it (rm ${path}) and start the agent: a manager sends the assignments again`;
    super(path, { schema: assignmentsSchema, migrations: [], advice }, pending);
  }
}

/** What the managers said last, and the file from which an agent that starts anew has it without them. */
export class AssignmentCache {
  /** Undefined until a manager, or the file, has said anything. BOUNDED by what a manager assigns. */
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

  /** The network with this id. */
  network(id: string): NetworkAssignment | undefined {
    return this.networks.find((network) => network.id === id);
  }

  /** The service with this id. */
  service(id: string): ServiceAssignment | undefined {
    return this.services.find((service) => service.id === id);
  }

  /** The task of this node with this id. */
  task(id: string): TaskAssignment | undefined {
    return this.current?.tasks.find((task) => task.id === id);
  }

  /** Reads the file; undefined if there is none. @throws {FileError} if it is damaged, or of a newer weft */
  async read(): Promise<AssignmentSet | undefined> {
    return await this.#file.read();
  }

  /** Writes the file, later if the disk takes no data now. */
  async write(assignments: AssignmentSet): Promise<void> {
    await this.#file.keep(assignments);
  }

  /** Removes the file. */
  async removeFile(): Promise<void> {
    await this.#file.remove();
  }
}
