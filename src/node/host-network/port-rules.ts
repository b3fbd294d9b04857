import type { Log } from '../../core/capabilities.ts';
import type { PublishedPort } from '../../io/linux/published-port-elements.ts';
import type { PublishedPortTable } from '../../io/linux/published-port-table.ts';
import { nameOf, type PortConflict, type PortHolders } from '../tables/task-ports.ts';

/** Dependencies of {@link PortRules}. */
export interface PortRulesDeps {
  readonly log: Log;
  readonly table: Pick<PublishedPortTable, 'replace'>;
  /** Names what listens on ports of this host. */
  readonly portHolders: PortHolders;
}

/** The ports that this host is to publish. */
export interface WantedPorts {
  /** Ports of services, which every node publishes. */
  readonly ingress: readonly PublishedPort[];
  /** Ports of this host that lead to one of its tasks, with the name of the task. */
  readonly ofTasks: readonly { readonly port: PublishedPort; readonly taskName: string }[];
  /** Addresses of gateways that this host has. */
  readonly gateways: readonly string[];
}

/**
 * The kernel's rules for published ports, without the ports that something else holds. A change that
 * concerns no port costs neither a read of the host's sockets nor a run of `nft`.
 */
export class PortRules {
  readonly #deps: PortRulesDeps;
  #conflicts: readonly PortConflict[] = [];
  /** Ports of the last successful change, as JSON. */
  #applied: string | undefined;
  /** The last change asked for; the next one waits for it, so that the latest wins. */
  #applying: Promise<void> = Promise.resolve();

  constructor(deps: PortRulesDeps) {
    this.#deps = deps;
  }

  /** Published ports that something else holds on this host. */
  get conflicts(): readonly PortConflict[] {
    return this.#conflicts;
  }

  /**
   * Publishes exactly the ports of `wanted`, except those that a process of this host holds, and those of
   * services that a task of this host has.
   *
   * @throws {Error} if `nft` refuses; nothing changes then
   */
  apply(wanted: WantedPorts): Promise<void> {
    const done = this.#applying.then(() => this.#apply(wanted));
    this.#applying = done.catch(() => {}); // its caller gets the error, the next one is not held up
    return done;
  }

  async #apply({ ingress, ofTasks, gateways }: WantedPorts): Promise<void> {
    const wanted = [...ingress, ...ofTasks.map(({ port }) => port)];
    const key = JSON.stringify([wanted, gateways]);
    // A conflict may be over, although nothing else differs.
    if (key === this.#applied && this.#conflicts.length === 0) return;
    const tasks = new Map(ofTasks.map(({ port, taskName }) => [nameOf(port), taskName]));
    const held = await this.#deps.portHolders(wanted.map(nameOf));
    const holders = wanted.map((port, index) => {
      const task = index < ingress.length ? tasks.get(nameOf(port)) : undefined;
      return task === undefined ? held.get(nameOf(port)) : `task ${task}`;
    });
    this.#noteConflicts(wanted, holders);
    const free = wanted.filter((_, index) => holders[index] === undefined);
    this.#applied = undefined; // until the change has succeeded
    await this.#deps.table.replace(free, gateways);
    this.#applied = key;
  }

  #noteConflicts(wanted: readonly PublishedPort[], holders: readonly (string | undefined)[]): void {
    const known = new Set(this.#conflicts.map(({ protocol, port }) => `${protocol}/${port}`));
    this.#conflicts = wanted.flatMap(({ protocol, publishedPort: port }, index) => {
      const holder = holders[index];
      if (holder === undefined) return [];
      if (!known.has(`${protocol}/${port}`)) {
        this.#deps.log.warn({ protocol, port, holder }, 'published port is taken on this host');
      }
      return [{ protocol, port, holder }];
    });
  }
}
