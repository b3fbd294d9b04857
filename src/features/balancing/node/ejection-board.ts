import type { Log } from '../../../core/capabilities.ts';
import { describeFault } from '../../../core/phrases.ts';
import { namedTask } from '../../../node/common/find-named.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import { eligibleBackends } from '../../../node/forwarding/eligible-backends.ts';
import { hasWeight } from '../../../node/gossip/announcements.ts';
import type { ActiveEjection } from '../../../node/gossip/ejection-index.ts';
import { type EndpointIndex, isReachable } from '../../../node/gossip/endpoint-index.ts';
import type {
  EjectedBackend,
  EjectionReason,
  TaskEjection,
} from '../../../protocol/messages/ejection.ts';

export interface EjectionBoardDeps {
  readonly log: Log;
  readonly view: Pick<EndpointIndex, 'ejections' | 'ofService' | 'hosts' | 'self'>;
  readonly known: Pick<AssignmentCache, 'service'>;
}

export interface EjectionTotal {
  readonly service: string;
  readonly reason: EjectionReason;
  readonly count: number;
}

/** Ejections that are in force on any node, with names for operators. Logs their changes. */
export class EjectionBoard {
  /** Called when an ejection comes into force, and when it ends. */
  onChange: (backend: EjectedBackend, isEjected: boolean) => void = () => {};
  readonly #deps: EjectionBoardDeps;
  /** Ejected backends by service ID and task ID. The map is BOUNDED by the endpoint table. */
  readonly #ejected = new Map<string, ReadonlyMap<string, EjectedBackend>>();
  /** Numbers of ejections by service ID. The map is BOUNDED by the assignments. */
  readonly #totals = new Map<string, Map<EjectionReason, number>>();

  constructor(deps: EjectionBoardDeps) {
    this.#deps = deps;
  }

  /** Checks whether a service has had an ejection. */
  has(serviceId: string): boolean {
    return this.#totals.has(serviceId);
  }

  /** Returns a service's ejected backends by task ID, if it has any. */
  of(serviceId: string): ReadonlyMap<string, EjectedBackend> | undefined {
    return this.#ejected.get(serviceId);
  }

  find(serviceId: string, taskId: string): TaskEjection | undefined {
    return this.#ejected.get(serviceId)?.get(taskId)?.ejection;
  }

  list(): EjectedBackend[] {
    return [...this.#ejected.values()].flatMap((backends) => [...backends.values()]);
  }

  /** Descriptions of this node's own ejections, for `weft status`. */
  get problems(): string[] {
    const { view } = this.#deps;
    return [...this.#ejected].flatMap(([serviceId, backends]) =>
      [...backends.values()]
        .filter(({ taskId }) => view.ejections.of(serviceId)?.get(taskId)?.has(view.self))
        .map(
          ({ service, task, ejection }) =>
            `Task ${task} is ejected: ${describeFault(ejection)}. See "weft service ps ${service}"`,
        ),
    );
  }

  /** Returns the numbers of ejections that this agent has seen. */
  totals(): EjectionTotal[] {
    return [...this.#totals].flatMap(([serviceId, counts]) => {
      const service = this.#deps.known.service(serviceId)?.name ?? serviceId;
      return Array.from(counts, ([reason, count]) => ({ service, reason, count }));
    });
  }

  /** Reads a service's ejections again, after a change of the service or its announcements. */
  update(serviceId: string): void {
    const { log, known } = this.#deps;
    const before = this.#ejected.get(serviceId) ?? new Map<string, EjectedBackend>();
    const after = this.#read(serviceId);
    if (after.size === 0) this.#ejected.delete(serviceId);
    else this.#ejected.set(serviceId, after);
    if (known.service(serviceId) === undefined) this.#totals.delete(serviceId);
    for (const [taskId, backend] of before) {
      if (after.has(taskId)) continue;
      log.info({ service: backend.service, task: backend.task }, 'ejection of a backend ended');
      this.onChange(backend, false);
    }
    for (const [taskId, backend] of after) {
      const { service, task, ejection } = backend;
      const { Reason: reason, Port: port, Since: since, Until: until, OnlyOn: onlyOn } = ejection;
      if (before.get(taskId)?.ejection.Since === since) continue;
      const totals = this.#totals.get(serviceId) ?? new Map<EjectionReason, number>();
      this.#totals.set(serviceId, totals.set(reason, (totals.get(reason) ?? 0) + 1));
      log.warn({ service, task, reason, port, until, onlyOn, taskId }, 'backend is ejected');
      this.onChange(backend, true);
    }
  }

  #read(serviceId: string): ReadonlyMap<string, EjectedBackend> {
    const { view, known } = this.#deps;
    const found = new Map<string, EjectedBackend>();
    const service = known.service(serviceId);
    const announced = view.ejections.of(serviceId);
    if (!announced || !service || service.balancing?.outlierDetection === false) return found;
    const reachable = [...view.ofService(serviceId)].filter(({ by }) => isReachable(by));
    const isEligible = eligibleBackends(reachable);
    const candidates = reachable.filter((one) => isEligible(one) && hasWeight(one.record));
    const names = new Map(candidates.map(({ record }) => [record.taskId, record.names?.[0]]));
    const ejecting = new Set([...announced.values()].flatMap((nodes) => [...nodes.keys()]));
    // The viewer '' stands for the nodes without ejections of their own.
    for (const viewer of ['', ...ejecting]) {
      for (const [taskId, active] of view.ejections.select(serviceId, candidates, viewer)) {
        if (found.has(taskId)) continue;
        const task = namedTask({ id: taskId, name: names.get(taskId) ?? taskId }).name;
        found.set(taskId, { service: service.name, task, taskId, ejection: this.#show(active) });
      }
    }
    return found;
  }

  #show({
    reason,
    port,
    sinceMs,
    durationMs,
    count,
    node,
    isShared,
  }: ActiveEjection): TaskEjection {
    const host = [...this.#deps.view.hosts()].find((one) => one.node === node);
    return {
      Reason: reason,
      Port: port,
      Since: new Date(sinceMs).toISOString(),
      Until: new Date(sinceMs + durationMs).toISOString(),
      Count: count,
      ...(!isShared && { OnlyOn: host?.hostname ?? 'one node' }),
    };
  }
}
