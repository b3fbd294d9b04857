import type { Log } from '../../core/capabilities.ts';
import { type EndpointState, hasWeight } from '../tables/announcements.ts';
import { type EndpointIndex, isReachable } from '../tables/endpoint-index.ts';

/**
 * How long a task whose service has no other that takes flows is kept back for one that is starting. As
 * long as a slow program takes; what does not come up must not keep anything from being stopped.
 */
const SUCCESSOR_MS_MAX = 15_000;

/** A task that is to stop. */
export interface LeavingTask {
  readonly id: string;
  readonly serviceId: string;
}

/** What {@link Draining} works with. */
export interface DrainingDeps {
  readonly log: Log;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  /** Tells all nodes whether a task takes flows. */
  readonly announce: (taskId: string, state: EndpointState, reserve: boolean) => void;
  /**
   * Resolves when all live nodes, this one included, balance by what this node and `nodes` announce.
   *
   * @returns names of those that did not say so in time
   */
  readonly settled: (nodes: readonly string[]) => Promise<readonly string[]>;
  readonly signal: AbortSignal;
}

/**
 * Takes flows away from a task before it is stopped. When that is done no node sends it new ones: each has
 * said so. Nodes that do not answer are not waited for longer than gossip does.
 *
 * While others of its service are starting, its last one goes on: a task that is to leave is a *reserve*
 * at first, which takes flows while no task is active. All nodes have confirmed that before it looks
 * whether there is another one, so of two that are to leave at the same time at most one sees the other
 * as active (Dekker's algorithm), and goes.
 */
export class Draining {
  readonly #deps: DrainingDeps;
  /** Those that wait for a change of the view. BOUNDED by this node's tasks. */
  readonly #waiting = new Set<() => void>();

  constructor(deps: DrainingDeps) {
    this.#deps = deps;
  }

  /** Something in the view has changed. */
  viewChanged(): void {
    for (const look of [...this.#waiting]) look();
  }

  /** Resolves when nodes send the task no new flows; what they have sent before may be under way. */
  async drain(task: LeavingTask): Promise<void> {
    const { announce, settled, log } = this.#deps;
    if (this.#others(task).some(({ state }) => state === 'warm')) {
      announce(task.id, 'draining', true);
      await settled([]);
      await this.#waitForSuccessor(task);
    }
    // Who takes over is known everywhere before it is known anywhere that this task takes no more.
    const successors = this.#others(task).filter(({ state }) => state === 'active');
    if (successors.length > 0) await settled([...new Set(successors.map(({ node }) => node))]);
    announce(task.id, 'draining', false);
    const missing = await settled([]);
    if (missing.length > 0) {
      log.warn({ taskId: task.id, nodes: missing }, 'nodes did not confirm that a task leaves');
    }
  }

  async #waitForSuccessor(task: LeavingTask): Promise<void> {
    const patience = AbortSignal.any([this.#deps.signal, AbortSignal.timeout(SUCCESSOR_MS_MAX)]);
    while (!patience.aborted) {
      // The promise first: what changes from here on is heard.
      const { promise: changed, resolve } = Promise.withResolvers<void>();
      const look = (): void => resolve();
      this.#waiting.add(look);
      patience.addEventListener('abort', look, { once: true });
      const others = this.#others(task);
      const isWaitedFor =
        others.some(({ state }) => state === 'warm') &&
        others.every(({ state }) => state !== 'active');
      if (isWaitedFor) await changed;
      this.#waiting.delete(look);
      patience.removeEventListener('abort', look);
      if (!isWaitedFor) return;
    }
  }

  /** The other tasks of its service that can take over. */
  #others({ id, serviceId }: LeavingTask): { state: EndpointState; node: string }[] {
    return [...this.#deps.view.ofService(serviceId)].flatMap(({ by, record }) => {
      const mayTakeOver = isReachable(by) && !by.isSuspect && hasWeight(record);
      const isOther = record.taskId !== id && mayTakeOver;
      return isOther ? [{ state: record.state, node: by.node }] : [];
    });
  }
}
