import { abortable } from '../core/abortable.ts';
import type { Log } from '../core/capabilities.ts';
import type { RunClient, VolumeRequest } from '../io/docker/run-client.ts';
import type { ContainerAssignment, TaskAssignment } from '../manager/protocol/session-protocol.ts';
import {
  containerRequest,
  TASK_LABEL,
  type TaskEngineNetwork,
  taskEndpoints,
} from './docker-container.ts';
import type { DockerFiles } from './docker-files.ts';
import { DockerImages } from './docker-images.ts';
import type { DockerTask } from './docker-task.ts';
import type { DockerOwner, DockerTasks } from './docker-tasks.ts';
import type { ReadContent } from './task-confinement.ts';
import { RuntimeError } from './task-runtime.ts';

/** The cluster's networks on this node's engine. */
export interface EngineNetworks {
  /**
   * Makes the engine know a network of the cluster. Repeatable.
   *
   * @throws {Error} if that is not possible; the message is a sentence
   */
  ensure(networkId: string): Promise<TaskEngineNetwork>;
  /** No task that was prepared needs the network any more. */
  release(networkId: string): Promise<void>;
}

/** What {@link ContainerCreator} works with. */
export interface ContainerCreatorDeps {
  readonly log: Log;
  readonly client: RunClient;
  readonly networks: EngineNetworks;
  readonly files: DockerFiles;
  readonly content: ReadContent;
  readonly tasks: DockerTasks;
}

/** Makes containers of tasks, with all that they need before they can start. */
export class ContainerCreator {
  readonly #deps: ContainerCreatorDeps;
  readonly #owner: DockerOwner;
  readonly #images: DockerImages;

  constructor(deps: ContainerCreatorDeps, owner: DockerOwner) {
    this.#deps = deps;
    this.#owner = owner;
    this.#images = new DockerImages(deps);
  }

  /**
   * Makes the container of a task, if there is none. Repeatable, also when it was interrupted.
   *
   * @param signal - Ends the wait for the image.
   * @throws {RuntimeError} if this node does not have what the task asks for
   * @throws {EngineRefusal} in the engine's words
   * @throws {EngineError} if the engine went away
   */
  async make(assignment: TaskAssignment, task: DockerTask, signal: AbortSignal): Promise<void> {
    const container = containerOf(assignment);
    const { client, files, networks: engineNetworks } = this.#deps;
    task.networkIds = assignment.attachments.map(({ networkId }) => networkId);
    if (await this.#takeOver(assignment, task)) return;
    const filePaths = await files.write(assignment);
    const ensured = task.networkIds.map((networkId) => engineNetworks.ensure(networkId));
    const networks = await Promise.all(ensured);
    for (const volume of volumeRequests(container)) await client.createVolume(volume);
    await abortable(this.#images.fetch(container), signal);
    const takesAllNetworks = await client.takesAllNetworks();
    const place = { ...this.#owner, networks, filePaths, takesAllNetworks };
    const request = containerRequest(assignment, container, place);
    const id = await client.create(assignment.name, request);
    task.containerId = id;
    if (takesAllNetworks) return;
    for (const { network, request: endpoint } of taskEndpoints(assignment, place).slice(1)) {
      await client.connect(id, network, endpoint);
    }
  }

  /**
   * Looks whether there is a container of this name already: of an earlier agent, or the answer was lost.
   *
   * @returns whether it has run; one that has not is removed, as it may be half-made
   * @throws {RuntimeError} if it is not this task's
   */
  async #takeOver({ id, name }: TaskAssignment, task: DockerTask): Promise<boolean> {
    const { client, tasks } = this.#deps;
    const found = await client.inspect(name);
    if (found === undefined) return false;
    if (!tasks.isOurs(found.labels) || found.labels[TASK_LABEL] !== id) {
      const reason = `Conflict. The container name "/${name}" is already in use by container "${found.id}"`;
      throw new RuntimeError({ code: 'ENGINE_REFUSED', reason });
    }
    if (found.status === 'created') {
      await client.remove(found.id);
      return false;
    }
    task.observe(found);
    return true;
  }
}

function containerOf({ id, container }: TaskAssignment): ContainerAssignment {
  if (container !== undefined) return container;
  const reason = `Cannot run task ${id}: its manager does not say of which image`;
  throw new RuntimeError({ code: 'ENGINE_REFUSED', reason });
}

/** Volumes of a certain driver, which is not said where a container names them. */
function volumeRequests({ mounts = [] }: ContainerAssignment): readonly VolumeRequest[] {
  return mounts.flatMap(({ Type, Source = '', VolumeOptions = {} }): VolumeRequest[] => {
    const { DriverConfig: driver, Labels } = VolumeOptions;
    if (Type !== 'volume' || Source === '' || driver === undefined) return [];
    return [
      {
        Name: Source,
        ...(driver.Name === undefined ? {} : { Driver: driver.Name }),
        ...(driver.Options === undefined ? {} : { DriverOpts: driver.Options }),
        ...(Labels === undefined ? {} : { Labels }),
      },
    ];
  });
}
