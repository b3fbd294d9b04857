import type { Clock, Log } from '../../core/capabilities.ts';
import { mapConcurrently } from '../../core/promises.ts';
import type { EngineEvent } from '../../io/docker/engine-objects.ts';
import type { EngineWatcher } from '../../io/docker/engine-watcher.ts';
import type { ListedRun, RunClient } from '../../io/docker/run-client.ts';
import type { RunState } from '../../io/docker/run-objects.ts';
import type { TaskAssignment } from '../../protocol/session-protocol.ts';
import { CLUSTER_LABEL, nodeLabels } from './docker-container.ts';
import { DockerTask } from './docker-task.ts';
import type { DockerVolumes } from './docker-volumes.ts';
import { EngineAvailability } from './engine-availability.ts';
import { TASK_LABEL } from './swarm-tasks.ts';
import { isTaskContainer } from './volume-writers.ts';

/** Maximum number of containers that the agent inspects, cleans up or removes concurrently. */
export const CONCURRENCY_MAX = 16;

export interface DockerTasksDeps {
  readonly clock: Clock;
  readonly log: Log;
  readonly client: RunClient;
  readonly volumes: Pick<DockerVolumes, 'removeContainer'>;
  readonly watcher: Pick<EngineWatcher, 'follow'>;
  /** Called after every connection to the engine, once all container states are refreshed. */
  readonly onConnected: () => Promise<void>;
}

/** Cluster and node that own a set of task containers. */
export interface DockerOwner {
  readonly clusterId: string;
  readonly nodeId: string;
}

/** Tracks this node's container tasks and updates them from Docker Engine events. */
export class DockerTasks {
  /** The engine counts as available once it is connected and all container states are refreshed. */
  readonly availability: EngineAvailability = new EngineAvailability();
  readonly #deps: DockerTasksDeps;
  readonly #owner: DockerOwner;
  /** Tasks by id. BOUNDED by the tasks assigned to this node. */
  readonly #tasks = new Map<string, DockerTask>();
  /** True from the engine's exit until its containers are inspected again. */
  #hasEngineExited = false;
  #exits = Promise.withResolvers<void>();
  #unfollow: (() => Promise<void>) | undefined;

  constructor(deps: DockerTasksDeps, owner: DockerOwner) {
    this.#deps = deps;
    this.#owner = owner;
  }

  /**
   * Subscribes to Docker Engine events. Register all known tasks first, because each connection to
   * the engine removes the containers of unregistered tasks.
   */
  follow(): void {
    this.#unfollow = this.#deps.watcher.follow({
      connected: () => this.#connected(),
      disconnected: (hangs) => {
        this.#hasEngineExited ||= !hangs;
        this.availability.set(false);
        this.#noteExit();
      },
      event: (event) => this.#onEvent(event),
    });
  }

  /** Unsubscribes from Docker Engine events and stops tracking all tasks. */
  async close(): Promise<void> {
    this.availability.close();
    await this.#unfollow?.();
    for (const task of this.#tasks.values()) task.abandon();
    this.#tasks.clear();
  }

  /** Resolves when the next container of any task may have exited. */
  get nextExit(): Promise<void> {
    return this.#exits.promise;
  }

  all(): readonly DockerTask[] {
    return [...this.#tasks.values()];
  }

  find(taskId: string): DockerTask | undefined {
    return this.#tasks.get(taskId);
  }

  /** Returns the tracker of a task's container, and creates it for a new task. */
  open({ id, name, attachments }: TaskAssignment): DockerTask {
    const known = this.#tasks.get(id);
    if (known !== undefined) return known;
    const task = new DockerTask(this.#deps.clock, { id, name });
    task.networkIds = attachments.map(({ networkId }) => networkId);
    this.#tasks.set(id, task);
    return task;
  }

  forget(taskId: string): void {
    this.#tasks.delete(taskId);
  }

  /** Checks whether container labels identify a task container of this node. */
  isOurs(labels: Readonly<Record<string, string>>): boolean {
    const own = nodeLabels(this.#owner.clusterId, this.#owner.nodeId);
    return Object.entries(own).every(([name, value]) => labels[name] === value);
  }

  /** Inspects the container and updates the task. Throws if the engine is unreachable. */
  async refresh(task: DockerTask): Promise<void> {
    const state = await this.#deps.client.inspect(task.containerId ?? task.name);
    if (state === undefined) task.gone();
    else if (this.isOurs(state.labels)) task.observe(state);
  }

  /** Refreshes all container states, and begins to remove the containers of unknown tasks. */
  async #connected(): Promise<void> {
    const listed = await this.#deps.client.list(TASK_LABEL);
    const own = listed.filter(({ labels }) => this.isOurs(labels));
    const found = new Set(own.map(({ labels }) => labels[TASK_LABEL]));
    await mapConcurrently(this.all(), CONCURRENCY_MAX, (task) =>
      this.#catchUp(task, found.has(task.id)),
    );
    this.#hasEngineExited = false;
    const strays = listed.filter((one) => this.#isStray(one));
    this.availability.set(true);
    this.#noteExit();
    // Events must not wait for a grace period.
    void mapConcurrently(strays, CONCURRENCY_MAX, (one) => this.#removeStray(one));
    await this.#deps.onConnected();
  }

  /** Updates a task after a time without events. */
  async #catchUp(task: DockerTask, isListed: boolean): Promise<void> {
    const { client } = this.#deps;
    const state = isListed ? await client.inspect(task.containerId ?? task.name) : undefined;
    if (state === undefined) {
      if (task.isStarted) task.gone();
      return;
    }
    const isNewExit = state.status === 'exited' && task.isStarted && !task.hasEnded;
    if (isNewExit && (await this.#endedWithEngine(state))) task.stoppedBy = 'engine';
    task.conclude(state);
  }

  /** Blames an unseen exit on any restart of the engine since, so that no cut job counts as done. */
  async #endedWithEngine({ startedAtMs = Number.POSITIVE_INFINITY }: RunState): Promise<boolean> {
    const { client } = this.#deps;
    const hasRestarted = this.#hasEngineExited || (await client.startedAtMs()) > startedAtMs;
    return hasRestarted && !(await client.hasLiveRestore());
  }

  /** Includes the containers from before this host lost its identity and joined again. */
  #isStray(container: ListedRun): boolean {
    const { labels } = container;
    const isKnown = this.#tasks.has(labels[TASK_LABEL] ?? '');
    if (this.isOurs(labels)) return !isKnown;
    return (
      isTaskContainer(container) && (isKnown || labels[CLUSTER_LABEL] === this.#owner.clusterId)
    );
  }

  /** Never rejects. The next connection to the engine tries again. */
  async #removeStray({ id, labels }: ListedRun): Promise<void> {
    const { volumes, log } = this.#deps;
    const fields = { taskId: labels[TASK_LABEL], container: id };
    log.warn(fields, 'removing the container of an unknown task');
    try {
      await this.#stop(id);
      await volumes.removeContainer(id);
    } catch (error) {
      log.warn({ ...fields, error: String(error) }, 'cannot remove a container');
    }
  }

  async #stop(id: string): Promise<void> {
    const { client } = this.#deps;
    const state = await client.inspect(id);
    if (state?.pid) await client.stop(id, state.stopTimeoutS);
  }

  #noteExit(): void {
    this.#exits.resolve();
    this.#exits = Promise.withResolvers();
  }

  async #onEvent({ type, action, id, attributes }: EngineEvent): Promise<void> {
    if (type !== 'container') return;
    if (action === 'die' || action === 'destroy') this.#noteExit();
    if (!this.isOurs(attributes)) return;
    const task = this.#tasks.get(attributes[TASK_LABEL] ?? '');
    if (task === undefined || (task.containerId ?? id) !== id) return;
    if (action === 'destroy') task.gone();
    else if (action === 'die') await this.#died(task, id, Number(attributes.exitCode));
    else if (action === 'kill') task.signaled(Number(attributes.signal));
    else if (action === 'start' && task.hasEnded) {
      // After `docker start`, the container would write beside its successor.
      this.#stop(id).catch((error: unknown) =>
        this.#deps.log.warn({ container: id, error: String(error) }, 'cannot stop a container'),
      );
    } else if (/^(?:start|pause|unpause|health_status)/.test(action) && !task.hasEnded) {
      await this.refresh(task);
    }
  }

  /** Handles `die`. The task ends even if its container runs again, as after `docker restart`. */
  async #died(task: DockerTask, containerId: string, exitCode: number): Promise<void> {
    try {
      if (task.stoppedBy === 'engine') return; // An engine that shuts down may never answer.
      const state = await this.#deps.client.inspect(containerId);
      if (state !== undefined) task.conclude(state);
    } finally {
      task.died(exitCode);
    }
  }
}
