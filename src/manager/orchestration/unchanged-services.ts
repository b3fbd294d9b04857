import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';

/** All that it depends on whether a service needs anything, but for the time. */
export interface ServiceInputs {
  /** Also of one that is gone, and has left tasks. */
  readonly serviceId: string;
  /** Undefined if it is gone. */
  readonly service: ServiceRecord | undefined;
  /** All of its tasks. */
  readonly tasks: readonly TaskRecord[];
}

interface Quiet extends ServiceInputs {
  readonly untilMs: number;
}

/**
 * The services for which a pass had nothing to do, with all that it went by, so that the next passes
 * need not look at them. These compare what is there now, and no changes are counted or awaited:
 * a pass does the same with an empty memory, only slower. Records are never changed in place: one
 * that is the same object says the same. BOUNDED by the services, and those that have left tasks.
 */
export class UnchangedServices {
  readonly #quiet = new Map<string, Quiet>();
  #nodes: ReadonlyMap<string, NodeRecord> = new Map();
  #historyLimit = 0;
  #nowMs = 0;

  /** Begins a pass: what all services depend on. A clock that was set back brings no time nearer. */
  begin(
    nodes: ReadonlyMap<string, NodeRecord>,
    { historyLimit, nowMs }: { readonly historyLimit: number; readonly nowMs: number },
  ): void {
    const isSame = historyLimit === this.#historyLimit && isSameMap(nodes, this.#nodes);
    if (!isSame || nowMs < this.#nowMs) this.#quiet.clear();
    this.#nowMs = nowMs;
    this.#nodes = nodes;
    this.#historyLimit = historyLimit;
  }

  /** Until when nothing is to be done for a service, unless its inputs change; undefined if it must be looked at. */
  untilMs({ serviceId, service, tasks }: ServiceInputs, nowMs: number): number | undefined {
    const known = this.#quiet.get(serviceId);
    if (known === undefined) return undefined;
    const isSame =
      known.service === service &&
      known.tasks.length === tasks.length &&
      known.tasks.every((task, index) => task === tasks[index]);
    if (isSame && nowMs < known.untilMs) return known.untilMs;
    this.#quiet.delete(serviceId);
    return undefined;
  }

  /** Nothing was to be done for a service, and if it stays as it is nothing will be until `untilMs`. */
  remember(inputs: ServiceInputs, untilMs: number): void {
    this.#quiet.set(inputs.serviceId, { ...inputs, untilMs });
  }

  /** Ends a pass: forgets the services of which nothing is left. */
  end(isLeft: (serviceId: string) => boolean): void {
    for (const serviceId of this.#quiet.keys()) {
      if (!isLeft(serviceId)) this.#quiet.delete(serviceId);
    }
  }
}

function isSameMap<K, V>(a: ReadonlyMap<K, V>, b: ReadonlyMap<K, V>): boolean {
  if (a.size !== b.size) return false;
  for (const [key, value] of a) if (b.get(key) !== value) return false;
  return true;
}
