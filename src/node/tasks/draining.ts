import type { Log } from '../../core/capabilities.ts';
import { type EndpointState, hasWeight } from '../gossip/announcements.ts';
import { type EndpointIndex, isReachable } from '../gossip/endpoint-index.ts';

/** Time for which the last active task awaits a replacement, which may be slow or never start. */
const SUCCESSOR_TIMEOUT_MS = 15_000;

export interface ServiceTask {
  readonly id: string;
  readonly serviceId: string;
}

export interface DrainingDeps {
  readonly log: Log;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  /** Announces the load-balancing state of a task's endpoints to all nodes. */
  readonly announce: (taskId: string, state: EndpointState, reserve: boolean) => void;
  /**
   * Waits until all live nodes have the announcements of this node and `nodes`. Returns the names
   * of those that did not confirm in time.
   */
  readonly settled: (nodes: readonly string[]) => Promise<readonly string[]>;
  readonly signal: AbortSignal;
}

/**
 * Drainer of stopping tasks. A drain ends when every node has confirmed that it sends no new flows,
 * or after a timeout.
 *
 * A service's last active task keeps serving while its replacements start. A task first becomes a
 * *reserve*, which gets flows only while no other is active. Only after all nodes confirm that does
 * it look for an active task, so two tasks cannot both count on the other (Dekker's algorithm).
 */
export class Draining {
  readonly #deps: DrainingDeps;
  /** Waits for a change of the endpoints. BOUNDED by the tasks of this node. */
  readonly #waiting = new Set<() => void>();

  constructor(deps: DrainingDeps) {
    this.#deps = deps;
  }

  /** Wakes the waits for other tasks. Called when the endpoint index changes. */
  viewChanged(): void {
    for (const wake of [...this.#waiting]) wake();
  }

  /** Resolves when no node sends new flows. Earlier packets may still be in flight. */
  async drain(task: ServiceTask): Promise<void> {
    const { announce, settled, log } = this.#deps;
    if (this.#others(task).some(({ state }) => state === 'warm')) {
      announce(task.id, 'draining', true);
      await settled([]);
      await this.#waitForSuccessor(task);
    }
    // All nodes must know the replacement tasks before any node stops sending flows to this task.
    const successors = this.#others(task).filter(({ state }) => state === 'active');
    if (successors.length > 0) await settled([...new Set(successors.map(({ node }) => node))]);
    announce(task.id, 'draining', false);
    const missing = await settled([]);
    if (missing.length > 0) {
      log.warn({ taskId: task.id, nodes: missing }, 'nodes did not confirm that a task leaves');
    }
  }

  /**
   * Waits until all nodes know a new task, so that the drains of its service wait for it. A silent
   * node must not delay a task that is the only one left to serve.
   */
  async introduce(task: ServiceTask): Promise<void> {
    const confirmed = new AbortController();
    await Promise.race([
      this.#deps.settled([]).finally(() => confirmed.abort()),
      this.#waitWhile(task, confirmed.signal, (states) => states.some((one) => one !== 'warm')),
    ]);
  }

  async #waitForSuccessor(task: ServiceTask): Promise<void> {
    const timeout = AbortSignal.any([this.#deps.signal, AbortSignal.timeout(SUCCESSOR_TIMEOUT_MS)]);
    await this.#waitWhile(task, timeout, (all) => all.includes('warm') && !all.includes('active'));
  }

  /** Waits while the states of the service's other tasks meet a condition. */
  async #waitWhile(
    task: ServiceTask,
    signal: AbortSignal,
    holds: (states: readonly EndpointState[]) => boolean,
  ): Promise<void> {
    while (!signal.aborted && holds(this.#others(task).map(({ state }) => state))) {
      const { promise: changed, resolve } = Promise.withResolvers<void>();
      const wake = (): void => resolve();
      this.#waiting.add(wake);
      signal.addEventListener('abort', wake, { once: true });
      await changed;
      this.#waiting.delete(wake);
      signal.removeEventListener('abort', wake);
    }
  }

  /** Returns the other tasks of the same service that could replace a leaving task. */
  #others({ id, serviceId }: ServiceTask): { state: EndpointState; node: string }[] {
    return [...this.#deps.view.ofService(serviceId)].flatMap(({ by, record }) => {
      const mayTakeOver = isReachable(by) && !by.isSuspect && hasWeight(record);
      const isOther = record.taskId !== id && mayTakeOver;
      return isOther ? [{ state: record.state, node: by.node }] : [];
    });
  }
}
