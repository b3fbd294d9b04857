import { setTimeout as delay } from 'node:timers/promises';
import type { ManagerHost } from './manager/manager-host.ts';

/** Timeout for a request that waits for the agent to start. */
const START_TIMEOUT_MS = 10_000;
/**
 * Timeout for this host's manager to open the cluster store. After the timeout, the host serves
 * requests without the store.
 */
const MANAGER_START_MS = 10_000;

/**
 * Gate that delays API requests while this host's cluster role is unknown: during startup and
 * during an address change.
 */
export class RequestGate {
  #started = Promise.withResolvers<true>();

  /**
   * Holds an API request until the agent knows this host's cluster role. Returns false after a
   * timeout.
   */
  async hasStarted(): Promise<boolean> {
    const { promise: late, resolve } = Promise.withResolvers<false>();
    const timer = setTimeout(() => resolve(false), START_TIMEOUT_MS);
    const hasStarted = await Promise.race([this.#started.promise, late]);
    clearTimeout(timer);
    return hasStarted;
  }

  /**
   * Lets the waiting API requests proceed once this host's manager has opened the cluster store, or
   * after a timeout.
   */
  async open(manager?: ManagerHost): Promise<void> {
    const { resolve } = this.#started;
    if (manager !== undefined && !manager.isLocked) {
      await Promise.race([manager.whenReady, delay(MANAGER_START_MS, undefined, { ref: false })]);
    }
    resolve(true);
  }

  /** Makes new API requests wait until the next {@link RequestGate.open}. */
  close(): void {
    this.#started = Promise.withResolvers();
  }
}
