import { constants } from 'node:os';
import type { Clock, Log } from '../../../core/capabilities.ts';
import type { EngineClient } from '../../../io/docker/engine-client.ts';
import type { EngineContainer, EngineEvent } from '../../../io/docker/engine-objects.ts';
import type { EngineListener } from '../../../io/docker/engine-watcher.ts';
import { isOwnLookalike } from '../../../protocol/options/access-labels.ts';
import { HTTP_OPTION } from '../../../protocol/options/http-routes.ts';
import { swarmServiceOf } from '../../../runtime/docker/swarm-tasks.ts';
import { isRequestLabel } from './container-labels.ts';
import type { SeenContainer } from './label-placement.ts';

/**
 * Timeout for a container to exit after a terminating signal. A container that still runs
 * afterwards has ignored the signal and rejoins its service.
 */
export const LEAVING_MS = 120_000;
/** Maximum number of containers that can join services by labels. Others are not reported. */
const CONTAINERS_MAX = 4_096;
/** Signals that terminate a process by default (signal(7)). */
const TERMINATING_SIGNALS: ReadonlySet<number> = new Set([
  constants.signals.SIGTERM,
  constants.signals.SIGKILL,
  constants.signals.SIGINT,
  constants.signals.SIGQUIT,
]);

/** Docker events after which a container is no longer running. */
const ENDED: ReadonlySet<string> = new Set(['die', 'destroy']);
/** Docker events after which the agent inspects the container again. */
const CHANGED: ReadonlySet<string> = new Set(['start', 'pause', 'unpause', 'rename', 'update']);

/** Inspected container, with the names of the labels from its image. */
type Inspected = Omit<SeenContainer, 'isLeaving'>;

export interface DiscoveredContainersDeps {
  readonly client: Pick<EngineClient, 'containers' | 'container' | 'imageLabels'>;
  /** True if the labels of an image count like those of its containers. */
  readonly allowsImageLabels: boolean;
  /** Returns the inherited labels that the agent saved for a container, if there is a record. */
  readonly savedInherited: (id: string) => readonly string[] | undefined;
  readonly clock: Clock;
  readonly log: Log;
  /** Schedules `task` for the clock time `atMs`. Returns a function that cancels it. */
  readonly schedule: (atMs: number, task: () => void) => () => void;
  /** Called when a container with a service label appears, changes or disappears. */
  readonly changed: () => void;
}

/**
 * Tracks the engine's containers whose labels name a service. Follows the engine's events and lists
 * all containers after each reconnect. Keeps the last known state while the engine is unreachable.
 */
export class DiscoveredContainers implements EngineListener {
  readonly #deps: DiscoveredContainersDeps;
  /** Containers with a service label, by ID. BOUNDED by CONTAINERS_MAX. */
  readonly #seen = new Map<string, Inspected>();
  /** Signaled containers, each with a function to cancel its timeout. BOUNDED by the containers. */
  readonly #leaving = new Map<string, () => void>();
  /** Token of the latest inspection, to discard older results. BOUNDED by the containers. */
  readonly #inspections = new Map<string, symbol>();
  /** True once the agent has listed all containers since its start. */
  #isKnown = false;

  constructor(deps: DiscoveredContainersDeps) {
    this.#deps = deps;
  }

  /** All containers with a service label. Undefined until the engine has listed them. */
  get all(): readonly SeenContainer[] | undefined {
    if (!this.#isKnown) return undefined;
    return [...this.#seen.values()].map((seen) => ({
      ...seen,
      isLeaving: this.#leaving.has(seen.container.id),
    }));
  }

  /** Lists and inspects all containers with a service label, after each connection. */
  async connected(): Promise<void> {
    const { client } = this.#deps;
    const listed = (await client.containers()).filter(({ labels }) => hasServiceLabel(labels));
    const found: Inspected[] = [];
    for (const { id } of listed.slice(0, CONTAINERS_MAX)) {
      const seen = await this.#read(id);
      if (seen !== undefined) found.push(seen);
    }
    if (listed.length > CONTAINERS_MAX) {
      const { length: containers } = listed;
      this.#deps.log.warn({ containers, max: CONTAINERS_MAX }, 'too many discovered containers');
    }
    this.#seen.clear();
    this.#inspections.clear();
    for (const seen of found) this.#seen.set(seen.container.id, seen);
    for (const id of [...this.#leaving.keys()]) if (!this.#seen.has(id)) this.#cancelLeaving(id);
    this.#isKnown = true;
    this.#deps.changed();
  }

  /** Updates the containers from an event, whose attributes include the container's labels. */
  event({ type, action, id, attributes }: EngineEvent): void {
    if (type === 'network') {
      const containerId = attributes.container ?? '';
      if (this.#seen.has(containerId)) this.#inspectInBackground(containerId);
      return;
    }
    if (!hasServiceLabel(attributes) && !this.#seen.has(id)) return;
    if (action === 'kill') this.#killed(id, Number(attributes.signal));
    else if (ENDED.has(action)) this.#ended(id);
    else if (CHANGED.has(action) || action.startsWith('health_status'))
      this.#inspectInBackground(id);
  }

  /** Cancels the exit timeouts of all containers that received a terminating signal. */
  close(): void {
    for (const id of [...this.#leaving.keys()]) this.#cancelLeaving(id);
  }

  /**
   * Inspects a container in the background, so that events of other containers are not delayed. The
   * engine locks a container during a start or stop, which blocks the inspection.
   */
  #inspectInBackground(id: string): void {
    this.#inspect(id).catch((error: unknown) => {
      this.#deps.log.warn({ id, error: String(error) }, 'cannot inspect a discovered container');
    });
  }

  async #inspect(id: string): Promise<void> {
    const token = Symbol();
    this.#inspections.set(id, token);
    const seen = await this.#read(id);
    if (this.#inspections.get(id) !== token) return;
    this.#inspections.delete(id);
    if (seen === undefined) {
      this.#ended(id);
      return;
    }
    if (!this.#seen.has(id) && this.#seen.size >= CONTAINERS_MAX) return;
    if (!this.#seen.has(id) && Object.hasOwn(seen.container.labels, HTTP_OPTION.label)) {
      this.#deps.log.warn(
        { container: seen.container.name },
        'the label weft.http has no effect on a container: use "weft service update --http"',
      );
    }
    // A restarted container has a new process, which did not receive the earlier stop signal.
    if (this.#seen.get(id)?.container.pid !== seen.container.pid) this.#cancelLeaving(id);
    this.#seen.set(id, seen);
    this.#deps.changed();
  }

  async #read(id: string): Promise<Inspected | undefined> {
    const container = await this.#deps.client.container(id);
    if (container === undefined) return undefined;
    const labels = this.#seen.has(id) ? [] : Object.keys(container.labels).filter(isOwnLookalike);
    if (labels.length > 0) {
      this.#deps.log.warn(
        { container: container.name, labels },
        'a label without the prefix "weft." sets no rule',
      );
    }
    if (this.#deps.allowsImageLabels) return { container };
    const inherited = this.#seen.get(id)?.inherited ?? (await this.#findInherited(container));
    return { container, inherited };
  }

  /**
   * Lists the labels that a container has from its image. The engine does not record the origin of
   * a label, so a label with the image's value counts as inherited.
   */
  async #findInherited({ id, imageId, labels }: EngineContainer): Promise<readonly string[]> {
    const image = await this.#deps.client.imageLabels(imageId);
    const names = Object.keys(labels);
    // The containerd image store can delete the image of a running container.
    if (image === undefined) return this.#deps.savedInherited(id) ?? names;
    return names.filter((name) => image[name] === labels[name]);
  }

  #killed(id: string, signal: number): void {
    const container = this.#seen.get(id)?.container;
    if (container === undefined || this.#leaving.has(id)) return;
    if (!TERMINATING_SIGNALS.has(signal) && signal !== container.stopSignal) return;
    const { clock, schedule, changed } = this.#deps;
    const cancel = schedule(clock.nowMs() + LEAVING_MS, () => {
      this.#leaving.delete(id);
      changed();
    });
    this.#leaving.set(id, cancel);
    changed();
  }

  #ended(id: string): void {
    this.#inspections.delete(id);
    this.#cancelLeaving(id);
    if (this.#seen.delete(id)) this.#deps.changed();
  }

  #cancelLeaving(id: string): void {
    this.#leaving.get(id)?.();
    this.#leaving.delete(id);
  }
}

/** Checks whether a container's labels concern a service of weft or of Docker Swarm. */
function hasServiceLabel(labels: Readonly<Record<string, string>>): boolean {
  return Object.keys(labels).some(isRequestLabel) || swarmServiceOf(labels) !== undefined;
}
