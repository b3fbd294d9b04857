import { setTimeout as delay } from 'node:timers/promises';
import type { ManagerHost } from './manager/manager-host.ts';

/** Timeout of a request that waits for the start of the agent. */
const PATIENCE_MS = 10_000;
/** Time that the manager of this host has to reach the cluster's state before the host answers without it. */
const MANAGER_START_MS = 10_000;

/** Holds requests back while this host cannot answer what it is to a cluster: at its start, and when it moves. */
export class RequestGate {
  #started = Promise.withResolvers<true>();

  /** Waits for the start. @returns false if that takes too long */
  async hasStarted(): Promise<boolean> {
    const { promise: late, resolve } = Promise.withResolvers<false>();
    const timer = setTimeout(() => resolve(false), PATIENCE_MS);
    const hasStarted = await Promise.race([this.#started.promise, late]);
    clearTimeout(timer);
    return hasStarted;
  }

  /** Lets requests pass once the manager of this host has the cluster's state, or takes too long. */
  async open(manager?: ManagerHost): Promise<void> {
    const { resolve } = this.#started;
    if (manager !== undefined && !manager.isLocked) {
      await Promise.race([manager.whenReady, delay(MANAGER_START_MS, undefined, { ref: false })]);
    }
    resolve(true);
  }

  /** Holds requests back until the next {@link RequestGate.open}. */
  close(): void {
    this.#started = Promise.withResolvers();
  }
}
