import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';

export interface ServiceInputs {
  /** ID of the service, which may be deleted while its tasks remain. */
  readonly serviceId: string;
  /** Service record. Undefined if the service was deleted. */
  readonly service: ServiceRecord | undefined;
  readonly tasks: readonly TaskRecord[];
}

interface CacheEntry extends ServiceInputs {
  readonly untilMs: number;
}

/**
 * Cache of the services that needed no work, which later passes skip. An empty cache gives the same
 * result. BOUNDED by the services, including deleted ones that still have tasks.
 */
export class UnchangedServices {
  readonly #entries = new Map<string, CacheEntry>();
  #nodes: ReadonlyMap<string, NodeRecord> = new Map();
  #historyLimit = 0;
  #nowMs = 0;

  /** Clears the cache if a node or the history limit changed, or the clock was set back. */
  begin(
    nodes: ReadonlyMap<string, NodeRecord>,
    { historyLimit, nowMs }: { readonly historyLimit: number; readonly nowMs: number },
  ): void {
    const isSame = historyLimit === this.#historyLimit && isSameMap(nodes, this.#nodes);
    if (!isSame || nowMs < this.#nowMs) this.#entries.clear();
    this.#nowMs = nowMs;
    this.#nodes = nodes;
    this.#historyLimit = historyLimit;
  }

  /** Returns the time until which a service needs no work, or undefined if it needs some now. */
  untilMs({ serviceId, service, tasks }: ServiceInputs, nowMs: number): number | undefined {
    const known = this.#entries.get(serviceId);
    if (known === undefined) return undefined;
    const isSame =
      known.service === service &&
      known.tasks.length === tasks.length &&
      known.tasks.every((task, index) => task === tasks[index]);
    if (isSame && nowMs < known.untilMs) return known.untilMs;
    this.#entries.delete(serviceId);
    return undefined;
  }

  /** Records that a service needs no work until `untilMs`, unless it or its tasks change. */
  remember(inputs: ServiceInputs, untilMs: number): void {
    this.#entries.set(inputs.serviceId, { ...inputs, untilMs });
  }

  /** Drops the entries of deleted services that have no tasks left. */
  end(isLeft: (serviceId: string) => boolean): void {
    for (const serviceId of this.#entries.keys()) {
      if (!isLeft(serviceId)) this.#entries.delete(serviceId);
    }
  }
}

function isSameMap<K, V>(a: ReadonlyMap<K, V>, b: ReadonlyMap<K, V>): boolean {
  if (a.size !== b.size) return false;
  for (const [key, value] of a) if (b.get(key) !== value) return false;
  return true;
}
