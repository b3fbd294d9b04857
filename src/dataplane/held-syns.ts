import { Histogram } from '../core/histogram.ts';
import type { Release } from '../routing-mesh/verdict.ts';

/** Maximum number of held SYNs on a node. Each takes less than a kilobyte. */
export const HELD_SYNS_MAX = 4_096;
/** Maximum number of a service's ports that one round tries, so that a port scan costs little. */
const TRIED_SERVERS_MAX = 4;
/** Timeout of a try, equal to TCP's first retransmission timeout (RFC 6298 section 2). */
const TRY_TIMEOUT_MS = 1_000;
const WAIT_BOUNDS_SECONDS = [0.01, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60];

/** SYN that no backend can take. */
export interface UnservedSyn {
  readonly kind: 'syn';
  /** Key of the connection, and key of its VIP and port. */
  readonly client: string;
  readonly server: string;
  readonly sequence: number;
  readonly serviceId: string;
  readonly holdMs: number;
  /** True if backends have refused the SYN, false if the service has no backend. */
  readonly isRefused: boolean;
  /** Switch port of the client. */
  readonly portId: number;
  readonly frame: Uint8Array;
}

/** Event from a packet thread about a client of a service that holds its clients. */
export type HoldEvent =
  | UnservedSyn
  /** Event: a backend has accepted the connection of a held SYN. */
  | { readonly kind: 'accepted'; readonly client: string }
  /** Event: a datagram found no backend. A thread sends one such event per service and second. */
  | { readonly kind: 'datagram'; readonly serviceId: string; readonly holdMs: number };

/** Command that passes a held SYN through the switch again. */
export interface ReleasedSyn {
  readonly kind: 'inject';
  readonly portId: number;
  readonly frame: Uint8Array;
  readonly release: Release;
}

/**
 * End of a hold:
 * - `accepted`: a backend answered the SYN
 * - `expired`: the time ran out, and the client got a reset
 * - `evicted`: the node held too many SYNs, or the client used the port for a new connection
 */
export type HoldOutcome = 'accepted' | 'expired' | 'evicted';

interface Held {
  syn: UnservedSyn;
  readonly sinceMs: number;
  /** Time of the release whose result the packet threads have not reported yet. */
  outSinceMs: number | undefined;
  /** True if a try may succeed: backends exist but refuse, or they have changed since the last try. */
  isPromising: boolean;
}

/**
 * SYNs that wait for a backend. One SYN per VIP and port tests the backends. When a backend accepts
 * that SYN, all the others follow. The methods return the SYNs to release.
 */
export class HeldSyns {
  readonly outcomes: Record<HoldOutcome, number> = { accepted: 0, expired: 0, evicted: 0 };
  /** Waiting times of the accepted SYNs. */
  readonly waitSeconds: Histogram = new Histogram(WAIT_BOUNDS_SECONDS);
  /** SYNs by {@link UnservedSyn.client}. The map is BOUNDED by {@link HELD_SYNS_MAX}. */
  readonly #byClient = new Map<string, Held>();
  /** The same SYNs by service ID, least recently tried first. No set is empty. */
  readonly #byService = new Map<string, Set<Held>>();

  /** Sequence numbers of the last expired SYNs, by client. BOUNDED by {@link HELD_SYNS_MAX}. */
  readonly #expired = new Map<string, number>();

  get size(): number {
    return this.#byClient.size;
  }

  /** Returns the number of held SYNs by service ID. */
  counts(): Map<string, number> {
    return new Map(Array.from(this.#byService, ([id, { size }]) => [id, size]));
  }

  has(serviceId: string): boolean {
    return this.#byService.has(serviceId);
  }

  /** Holds a SYN. A retransmitted or returned SYN keeps the time of the first one. */
  hold(syn: UnservedSyn, nowMs: number): ReleasedSyn[] {
    // The retransmission has crossed the reset, or the reset was lost.
    if (this.#expired.get(syn.client) === syn.sequence) return [commandOf(syn, 'expired')];
    this.#add(syn, nowMs);
    return [];
  }

  #add(syn: UnservedSyn, nowMs: number): void {
    const known = this.#byClient.get(syn.client);
    if (known?.syn.sequence === syn.sequence && known.syn.serviceId === syn.serviceId) {
      known.syn = syn; // The client measures its round-trip time by the SYN's timestamp.
      known.outSinceMs = undefined;
      known.isPromising ||= syn.isRefused;
      return;
    }
    if (known !== undefined) this.#end(known, 'evicted');
    if (this.size >= HELD_SYNS_MAX && !this.#makeRoom(syn.serviceId)) {
      this.outcomes.evicted += 1;
      return;
    }
    // A backend may have arrived while the event was on its way, so each SYN gets one try.
    const held = { syn, sinceMs: nowMs, outSinceMs: undefined, isPromising: true };
    this.#byClient.set(syn.client, held);
    this.#byService.set(syn.serviceId, (this.#byService.get(syn.serviceId) ?? new Set()).add(held));
  }

  /** Ends the hold of a SYN that a backend has accepted, and releases the SYNs for the same port. */
  accept(client: string, nowMs: number): ReleasedSyn[] {
    const held = this.#byClient.get(client);
    if (held === undefined) return [];
    this.#end(held, 'accepted');
    this.waitSeconds.observe((nowMs - held.sinceMs) / 1000);
    const { serviceId, server } = held.syn;
    return [...(this.#byService.get(serviceId) ?? [])]
      .filter(({ syn, outSinceMs }) => outSinceMs === undefined && syn.server === server)
      .map((other) => this.#release(other, nowMs));
  }

  /** Tries the backends of a service after they have changed. */
  changeBackends(serviceId: string, nowMs: number): ReleasedSyn[] {
    const all = this.#byService.get(serviceId) ?? new Set();
    for (const held of all) held.isPromising = true;
    return this.#tryServers(all, nowMs);
  }

  /** Ends the holds whose time is over, and tries the backends that have refused again. */
  advance(nowMs: number): ReleasedSyn[] {
    const released: ReleasedSyn[] = [];
    for (const held of this.#byClient.values()) {
      if (nowMs - held.sinceMs < held.syn.holdMs) continue;
      this.#end(held, 'expired');
      this.#expired.set(held.syn.client, held.syn.sequence);
      released.push(commandOf(held.syn, 'expired'));
    }
    for (const client of this.#expired.keys()) {
      if (this.#expired.size <= HELD_SYNS_MAX) break;
      this.#expired.delete(client);
    }
    for (const all of this.#byService.values()) released.push(...this.#tryServers(all, nowMs));
    return released;
  }

  #tryServers(all: ReadonlySet<Held>, nowMs: number): ReleasedSyn[] {
    const chosen = new Map<string, Held>();
    for (const held of all) {
      if (chosen.size === TRIED_SERVERS_MAX) break;
      const { server } = held.syn;
      const { outSinceMs, isPromising } = held;
      const isDue = outSinceMs === undefined ? isPromising : nowMs - outSinceMs >= TRY_TIMEOUT_MS;
      if (isDue && !chosen.has(server)) chosen.set(server, held);
    }
    return Array.from(chosen.values(), (held) => this.#release(held, nowMs));
  }

  #release(held: Held, nowMs: number): ReleasedSyn {
    const all = this.#byService.get(held.syn.serviceId);
    all?.delete(held);
    all?.add(held);
    held.outSinceMs = nowMs;
    held.isPromising = false;
    return commandOf(held.syn, 'try');
  }

  /** Evicts a SYN of the service that holds the most, unless `serviceId` holds about as many. */
  #makeRoom(serviceId: string): boolean {
    let largest: ReadonlySet<Held> = new Set();
    for (const all of this.#byService.values()) if (all.size > largest.size) largest = all;
    const [victim] = largest;
    const own = this.#byService.get(serviceId)?.size ?? 0;
    if (victim === undefined || largest.size <= own + 1) return false;
    this.#end(victim, 'evicted');
    return true;
  }

  #end(held: Held, outcome: HoldOutcome): void {
    const { client, serviceId } = held.syn;
    const all = this.#byService.get(serviceId);
    this.#byClient.delete(client);
    all?.delete(held);
    if (all?.size === 0) this.#byService.delete(serviceId);
    this.outcomes[outcome] += 1;
  }
}

function commandOf({ portId, frame }: UnservedSyn, release: Release): ReleasedSyn {
  return { kind: 'inject', portId, frame, release };
}
