import { setTimeout as delay } from 'node:timers/promises';
import type { ManagerServer } from './manager/manager-server.ts';

/** Timeout for a request that waits for the agent to start. */
const START_TIMEOUT_MS = 10_000;
/** Timeout for the manager to open its store. The host then serves requests without it. */
const MANAGER_START_MS = 10_000;

/** Delays requests while the host's role is unknown: at startup and during a move. */
export class RequestGate {
  #started = Promise.withResolvers<true>();

  /** Waits until the host's role is known. Returns false after a timeout. */
  async hasStarted(): Promise<boolean> {
    const { promise: late, resolve } = Promise.withResolvers<false>();
    const timer = setTimeout(() => resolve(false), START_TIMEOUT_MS);
    const hasStarted = await Promise.race([this.#started.promise, late]);
    clearTimeout(timer);
    return hasStarted;
  }

  /** Lets requests proceed once the manager has opened its store, or after a timeout. */
  async open(manager?: ManagerServer): Promise<void> {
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
