import type { Log } from '../../core/capabilities.ts';
import { abortable } from '../../core/promises.ts';
import type { RunClient, VolumeRequest } from '../../io/docker/run-client.ts';
import type { Mount } from '../../protocol/docker/container-spec.ts';
import {
  isLocalDriver,
  isNamedVolume,
  REMOTE_VOLUMES_MAX,
  VOLUME_NAME_MAX,
} from '../../protocol/docker/named-volumes.ts';
import type { ContainerAssignment, TaskAssignment } from '../../protocol/session-protocol.ts';
import type { LogBounds } from '../log-bounds.ts';
import { RuntimeError } from '../task-runtime.ts';
import { containerRequest, type TaskEngineNetwork, taskEndpoints } from './docker-container.ts';
import type { DockerFiles } from './docker-files.ts';
import type { DockerImages } from './docker-images.ts';
import type { DockerTask } from './docker-task.ts';
import type { DockerOwner, DockerTasks } from './docker-tasks.ts';
import type { DockerVolumes } from './docker-volumes.ts';
import type { PullWait } from './image-pull.ts';
import type { ResolverFiles } from './resolver-files.ts';
import { TASK_LABEL } from './swarm-tasks.ts';

/** Docker networks that represent the cluster's overlay networks on this node. */
export interface EngineNetworks {
  /** Creates the Docker network unless it exists. An error's message is a complete sentence. */
  ensure(networkId: string): Promise<TaskEngineNetwork>;
  /** Releases the Docker network of an overlay network that no task on this node uses any more. */
  release(networkId: string): Promise<void>;
}

export interface ContainerCreatorDeps {
  readonly log: Log;
  readonly client: RunClient;
  readonly networks: EngineNetworks;
  readonly files: DockerFiles;
  readonly resolvers: ResolverFiles;
  readonly images: DockerImages;
  readonly logs: LogBounds;
  readonly tasks: DockerTasks;
  readonly volumes: DockerVolumes;
  /** Returns the mounts that a task's container gets on this node. */
  readonly mountsOf: (container: ContainerAssignment) => readonly Mount[];
}

/** Creates the containers of tasks, along with their files, networks, volumes and images. */
export class ContainerCreator {
  readonly #deps: ContainerCreatorDeps;
  readonly #owner: DockerOwner;

  constructor(deps: ContainerCreatorDeps, owner: DockerOwner) {
    this.#deps = deps;
    this.#owner = owner;
  }

  /**
   * Creates a task's container unless it exists. Safe to repeat, even after an interrupted call.
   *
   * @throws {RuntimeError} if this node lacks something that the task requires
   * @throws {EngineRefusal} with the engine's message, if the engine refuses a request
   * @throws {EngineError} if the engine is unreachable
   */
  async create(assignment: TaskAssignment, task: DockerTask, wait: PullWait): Promise<void> {
    const container = containerOf(assignment);
    const { client, files, volumes, networks: engineNetworks } = this.#deps;
    task.networkIds = assignment.attachments.map(({ networkId }) => networkId);
    task.remoteVolumes = await this.#remoteVolumes(container);
    if (await this.#adopt(assignment, task)) return;
    const mounted = await files.write(assignment);
    const ensured = task.networkIds.map((networkId) => engineNetworks.ensure(networkId));
    const networks = await Promise.all(ensured);
    await abortable(this.#deps.images.fetch(container, wait), wait.signal);
    const logged = await this.#deps.logs.apply(container);
    const takesAllNetworks = await client.takesAllNetworks();
    const resolver = await this.#deps.resolvers.write(assignment, networks[0]?.nameservers[0]);
    const place = { ...this.#owner, networks, files: [...mounted, ...resolver], takesAllNetworks };
    const mounts = volumes.labelMounts(assignment, this.#deps.mountsOf(container));
    await volumes.verify(assignment);
    for (const volume of volumeRequests(mounts)) await client.createVolume(volume);
    const request = containerRequest(assignment, { ...logged, mounts }, place);
    const id = await client.create(assignment.name, request);
    task.containerId = id;
    await volumes.verify(assignment); // Only now does the container protect them from a prune.
    if (networks.length > 0 && container.hostConfig?.networkMode === 'bridge') {
      await client.connect(id, 'bridge');
    }
    if (takesAllNetworks) return;
    for (const { network, request: endpoint } of taskEndpoints(assignment, place).slice(1)) {
      await client.connect(id, network, endpoint);
    }
  }

  /** Finds the volumes that were created beforehand with a driver or options for remote storage. */
  async #remoteVolumes({ mounts = [] }: ContainerAssignment): Promise<string[]> {
    const names: string[] = [];
    for (const { Source, VolumeOptions } of mounts.filter(isNamedVolume)) {
      if (!isLocalDriver(VolumeOptions?.DriverConfig)) continue; // The leader sees that itself.
      const volume = await this.#deps.client.volume(Source);
      if (!isLocalDriver(volume?.driver)) names.push(Source);
    }
    return names.filter((name) => name.length <= VOLUME_NAME_MAX).slice(0, REMOTE_VOLUMES_MAX);
  }

  /**
   * Adopts an existing container that has the task's name. The container may date from before an
   * agent restart, or from a create request whose response was lost. Removes a container that never
   * started, because it may be incomplete.
   *
   * @returns true if a container was adopted
   * @throws {RuntimeError} if the container does not belong to this task
   */
  async #adopt({ id, name }: TaskAssignment, task: DockerTask): Promise<boolean> {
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
    task.conclude(found);
    return true;
  }
}

function containerOf({ id, container }: TaskAssignment): ContainerAssignment {
  if (container !== undefined) return container;
  const reason = `Cannot run task ${id}: the assignment names no image`;
  throw new RuntimeError({ code: 'ENGINE_REFUSED', reason });
}

/** Returns requests for the named volumes with a driver, which precede the container. */
function volumeRequests(mounts: readonly Mount[]): readonly VolumeRequest[] {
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
