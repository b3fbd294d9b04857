import type { Scope } from '../../core/scope.ts';
import type { VisibleEntry } from '../gossip/endpoint-index.ts';

/** Time that a lookup stays announced. Far above the TTL, so periodic lookups cause no gossip. */
const ANNOUNCE_MS = 60_000;

export interface TaskLookupsDeps {
  readonly announce: (key: string, value: true | undefined) => void;
  readonly scope: Pick<Scope, 'after'>;
}

/**
 * Announcer of the services whose task addresses this node's DNS server hands out. Clients use such
 * an address until the response expires, so only the tasks of these services drain for that time.
 */
export class TaskLookups {
  readonly #deps: TaskLookupsDeps;
  /** Functions that cancel an announcement's expiry, by service ID. BOUNDED by the services. */
  readonly #expiries = new Map<string, () => void>();

  constructor(deps: TaskLookupsDeps) {
    this.#deps = deps;
  }

  /** Announces a service, or prolongs its announcement. */
  add(serviceId: string): void {
    const cancel = this.#expiries.get(serviceId);
    if (cancel === undefined) this.#deps.announce(keyOf(serviceId), true);
    else cancel();
    this.#expiries.set(
      serviceId,
      this.#deps.scope.after(ANNOUNCE_MS, () => this.#withdraw(serviceId)),
    );
  }

  /** Withdraws the announcements of all services but these. */
  keep(services: readonly { readonly id: string }[]): void {
    for (const serviceId of this.#expiries.keys()) {
      if (!services.some(({ id }) => id === serviceId)) this.#withdraw(serviceId);
    }
  }

  #withdraw(serviceId: string): void {
    this.#expiries.get(serviceId)?.();
    this.#expiries.delete(serviceId);
    this.#deps.announce(keyOf(serviceId), undefined);
  }
}

/** Checks whether any node announces that it hands out the task addresses of a service. */
export function isLookedUp(entries: readonly VisibleEntry[], serviceId: string): boolean {
  const wanted = keyOf(serviceId);
  return entries.some(({ key }) => key === wanted);
}

function keyOf(serviceId: string): string {
  return `lookups/${serviceId}`;
}
