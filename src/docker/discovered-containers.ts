import { constants } from 'node:os';
import type { Clock, Log } from '../core/capabilities.ts';
import type { EngineClient } from '../io/docker/engine-client.ts';
import type { EngineContainer, EngineEvent } from '../io/docker/engine-objects.ts';
import type { EngineListener } from '../io/docker/engine-watcher.ts';
import { SERVICE_LABEL } from './container-labels.ts';
import type { SeenContainer } from './label-placement.ts';

/**
 * How long a container that was sent a signal which ends most programs counts as one that is to end. One
 * that still runs then does not heed the signal, and is a part of its service again.
 */
export const LEAVING_MS = 120_000;
/** Containers of one engine that are followed; a manager does not hear of more. */
const CONTAINERS_MAX = 4_096;
/** Signals that end a program unless it does something about them (signal(7)). */
const ENDING_SIGNALS: ReadonlySet<number> = new Set([
  constants.signals.SIGTERM,
  constants.signals.SIGKILL,
  constants.signals.SIGINT,
  constants.signals.SIGQUIT,
]);

/** After these a container does not run, whatever it was. */
const ENDED: ReadonlySet<string> = new Set(['die', 'destroy']);
/** After these it is looked at. */
const CHANGED: ReadonlySet<string> = new Set(['start', 'pause', 'unpause', 'rename', 'update']);

/** What {@link DiscoveredContainers} works with. */
export interface DiscoveredContainersDeps {
  readonly client: Pick<EngineClient, 'containers' | 'container'>;
  readonly clock: Clock;
  readonly log: Log;
  /** Calls `task` at a time of the clock. @returns a function that makes it not be called */
  readonly schedule: (atMs: number, task: () => void) => () => void;
  /** Told that {@link DiscoveredContainers.all} is another. */
  readonly changed: () => void;
}

/**
 * The containers of the engine whose labels name a service, as they are: by its events, and by a look at
 * all of them when it answers again. While it does not they count as unchanged.
 */
export class DiscoveredContainers implements EngineListener {
  readonly #deps: DiscoveredContainersDeps;
  /** By id. BOUNDED by CONTAINERS_MAX. */
  readonly #seen = new Map<string, EngineContainer>();
  /** Those that are to end, with what takes that back. BOUNDED by the containers. */
  readonly #leaving = new Map<string, () => void>();
  /** The latest look at each that is under way: what earlier ones find is of no use. BOUNDED by the containers. */
  readonly #looks = new Map<string, symbol>();
  /** Whether all have been looked at since the agent started. */
  #isKnown = false;

  constructor(deps: DiscoveredContainersDeps) {
    this.#deps = deps;
  }

  /** Undefined until the engine has told of them. */
  get all(): readonly SeenContainer[] | undefined {
    if (!this.#isKnown) return undefined;
    return [...this.#seen.values()].map((container) => ({
      container,
      isLeaving: this.#leaving.has(container.id),
    }));
  }

  /** The engine answers: looks at all. */
  async connected(): Promise<void> {
    const { client } = this.#deps;
    const listed = (await client.containers()).filter(({ labels }) => isLabelled(labels));
    const found: EngineContainer[] = [];
    for (const { id } of listed.slice(0, CONTAINERS_MAX)) {
      const container = await client.container(id);
      if (container !== undefined) found.push(container);
    }
    if (listed.length > CONTAINERS_MAX) {
      const { length: containers } = listed;
      this.#deps.log.warn({ containers, max: CONTAINERS_MAX }, 'too many labelled containers');
    }
    this.#seen.clear();
    this.#looks.clear();
    for (const container of found) this.#seen.set(container.id, container);
    for (const id of [...this.#leaving.keys()]) if (!this.#seen.has(id)) this.#stays(id);
    this.#isKnown = true;
    this.#deps.changed();
  }

  /** @param event - Of containers the attributes are their labels, among others. */
  event({ type, action, id, attributes }: EngineEvent): void {
    if (type === 'network') {
      const containerId = attributes.container ?? '';
      if (this.#seen.has(containerId)) this.#lookAt(containerId);
      return;
    }
    if (!isLabelled(attributes) && !this.#seen.has(id)) return;
    if (action === 'kill') this.#killed(id, Number(attributes.signal));
    else if (ENDED.has(action)) this.#ended(id);
    else if (CHANGED.has(action) || action.startsWith('health_status')) this.#lookAt(id);
  }

  /** Forgets what is planned. */
  close(): void {
    for (const id of [...this.#leaving.keys()]) this.#stays(id);
  }

  /**
   * The engine tells nothing of a container while it starts or stops that (moby locks it): what happens to others
   * does not wait for its answer.
   */
  #lookAt(id: string): void {
    this.#look(id).catch((error: unknown) => {
      this.#deps.log.warn({ id, error: String(error) }, 'a container could not be looked at');
    });
  }

  async #look(id: string): Promise<void> {
    const look = Symbol();
    this.#looks.set(id, look);
    const container = await this.#deps.client.container(id);
    if (this.#looks.get(id) !== look) return;
    this.#looks.delete(id);
    if (container === undefined) {
      this.#ended(id);
      return;
    }
    if (!this.#seen.has(id) && this.#seen.size >= CONTAINERS_MAX) return;
    // Another process than before has not been sent the signal.
    if (this.#seen.get(id)?.pid !== container.pid) this.#stays(id);
    this.#seen.set(id, container);
    this.#deps.changed();
  }

  #killed(id: string, signal: number): void {
    const container = this.#seen.get(id);
    if (container === undefined || this.#leaving.has(id)) return;
    if (!ENDING_SIGNALS.has(signal) && signal !== container.stopSignal) return;
    const { clock, schedule, changed } = this.#deps;
    const cancel = schedule(clock.nowMs() + LEAVING_MS, () => {
      this.#leaving.delete(id);
      changed();
    });
    this.#leaving.set(id, cancel);
    changed();
  }

  #ended(id: string): void {
    this.#looks.delete(id);
    this.#stays(id);
    if (this.#seen.delete(id)) this.#deps.changed();
  }

  #stays(id: string): void {
    this.#leaving.get(id)?.();
    this.#leaving.delete(id);
  }
}

function isLabelled(labels: Readonly<Record<string, string>>): boolean {
  return Object.hasOwn(labels, SERVICE_LABEL);
}
