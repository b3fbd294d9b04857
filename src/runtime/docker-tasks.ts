import type { Clock, Log } from '../core/capabilities.ts';
import type { EngineEvent } from '../io/docker/engine-objects.ts';
import type { EngineWatcher } from '../io/docker/engine-watcher.ts';
import type { ListedRun, RunClient } from '../io/docker/run-client.ts';
import type { TaskAssignment } from '../manager/protocol/session-protocol.ts';
import { nodeLabels, TASK_LABEL } from './docker-container.ts';
import { DockerTask } from './docker-task.ts';
import { EngineAvailability } from './engine-availability.ts';

/** Containers that are looked at in one go. */
const LOOKS_MAX = 16;

/** What {@link DockerTasks} works with. */
export interface DockerTasksDeps {
  readonly clock: Clock;
  readonly log: Log;
  readonly client: Pick<RunClient, 'inspect' | 'list' | 'remove'>;
  readonly watcher: Pick<EngineWatcher, 'follow'>;
  /** Called when the engine answers, and all is known of its containers. */
  readonly onConnected: () => Promise<void>;
}

/** Whose containers they are. */
export interface DockerOwner {
  readonly clusterId: string;
  readonly nodeId: string;
}

/** The tasks of this node that are containers, as their engine tells of them. */
export class DockerTasks {
  /** Whether the engine answers, and all is known of its containers. */
  readonly gate: EngineAvailability = new EngineAvailability();
  readonly #deps: DockerTasksDeps;
  readonly #owner: DockerOwner;
  /** By task id. BOUNDED by the tasks that are assigned to this node. */
  readonly #tasks = new Map<string, DockerTask>();
  #unfollow: (() => Promise<void>) | undefined;

  constructor(deps: DockerTasksDeps, owner: DockerOwner) {
    this.#deps = deps;
    this.#owner = owner;
  }

  /** Begins to hear of the engine. Containers of tasks that are not known by then are removed. */
  follow(): void {
    this.#unfollow = this.#deps.watcher.follow({
      connected: () => this.#connected(),
      disconnected: () => this.gate.set(false),
      event: (event) => this.#heard(event),
    });
  }

  /** Hears of nothing any more. */
  async close(): Promise<void> {
    this.gate.close();
    await this.#unfollow?.();
    for (const task of this.#tasks.values()) task.giveUp();
    this.#tasks.clear();
  }

  /** All of them. */
  all(): readonly DockerTask[] {
    return [...this.#tasks.values()];
  }

  find(taskId: string): DockerTask | undefined {
    return this.#tasks.get(taskId);
  }

  /** The task, which is known from now on. */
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

  /** Whether labels are those of a container of a task of this node. */
  isOurs(labels: Readonly<Record<string, string>>): boolean {
    const own = nodeLabels(this.#owner.clusterId, this.#owner.nodeId);
    return Object.entries(own).every(([name, value]) => labels[name] === value);
  }

  /** Asks how a task's container is. @throws {EngineError} if the engine does not answer */
  async look(task: DockerTask): Promise<void> {
    const state = await this.#deps.client.inspect(task.containerId ?? task.name);
    if (state === undefined) task.gone();
    else if (this.isOurs(state.labels)) task.observe(state);
  }

  /** What the engine says of all containers counts; those that nobody knows are removed. */
  async #connected(): Promise<void> {
    const { client, log } = this.#deps;
    const listed = await client.list(nodeLabels(this.#owner.clusterId, this.#owner.nodeId));
    const found = new Map(listed.map((one) => [one.labels[TASK_LABEL] ?? '', one]));
    await inTurns(this.all(), async (task) => {
      if (found.has(task.id)) await this.look(task);
      else if (task.isStarted) task.gone();
    });
    this.gate.set(true);
    await inTurns(
      [...found].filter(([taskId]) => !this.#tasks.has(taskId)),
      async ([taskId, { id }]: [string, ListedRun]) => {
        log.warn({ taskId, container: id }, 'removing the container of an unknown task');
        await client.remove(id);
      },
    );
    await this.#deps.onConnected();
  }

  async #heard({ type, action, id, attributes }: EngineEvent): Promise<void> {
    if (type !== 'container' || !this.isOurs(attributes)) return;
    const task = this.#tasks.get(attributes[TASK_LABEL] ?? '');
    if (task === undefined || (task.containerId ?? id) !== id) return;
    if (action === 'destroy') task.gone();
    else if (action === 'die') await this.#died(task, id, Number(attributes.exitCode));
    else if (/^(?:start|pause|unpause|health_status)/.test(action) && !task.hasEnded) {
      await this.look(task);
    }
  }

  /** It may have been started again by whoever stopped it: it has ended all the same. */
  async #died(task: DockerTask, containerId: string, exitCode: number): Promise<void> {
    try {
      const state = await this.#deps.client.inspect(containerId);
      if (state !== undefined) task.observe(state);
    } finally {
      task.died(exitCode);
    }
  }
}

/** Does something with all of `items`, with a few of them at a time. */
export async function inTurns<Item>(
  items: readonly Item[],
  action: (item: Item) => Promise<void>,
): Promise<void> {
  const rest = [...items];
  const turn = async (): Promise<void> => {
    for (let item = rest.shift(); item !== undefined; item = rest.shift()) await action(item);
  };
  await Promise.all(Array.from({ length: LOOKS_MAX }, turn));
}
