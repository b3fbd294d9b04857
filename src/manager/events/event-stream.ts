import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import type { Scope } from '../../core/scope.ts';
import type { ClusterEvent } from './cluster-events.ts';
import { type EventQuery, matchesFilters } from './event-query.ts';

/** Maximum number of events queued for a slow client (moby `daemon/events/events.go`). */
const WAITING_EVENTS_MAX = 1_024;
/** Maximum number of past Docker events that a manager keeps (moby `daemon/events/events.go`). */
const EVENTS_MAX = 256;

/**
 * Returns the body of `GET /events`: matching past events, then live events. It ends when the
 * client disconnects, the log closes, or `until` passes. Memory is BOUNDED: a client that falls
 * 1,024 events behind is disconnected, so no event is silently skipped.
 *
 * @param write - Serializes an event in the format that the client requested.
 */
export function eventStream(
  { events, scope }: { readonly events: EventLog; readonly scope: Scope },
  { sinceNano, untilNano, filters }: EventQuery,
  write: (event: ClusterEvent) => string,
): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder();
  let release = (): void => {};
  const start = (controller: ReadableStreamDefaultController<Uint8Array>): void => {
    const send = (event: ClusterEvent): void => {
      if (matchesFilters(event, filters)) controller.enqueue(encoder.encode(write(event)));
    };
    const past = sinceNano === undefined && untilNano === undefined ? [] : events.past;
    for (const event of past) {
      if (event.timeNano >= (sinceNano ?? 0) && event.timeNano <= (untilNano ?? Infinity))
        send(event);
    }
    const leftMs = (untilNano ?? Infinity) / NANOSECONDS_PER_MS - scope.clock.epochMs();
    if (leftMs < 0 || scope.isClosed) {
      controller.close();
      return;
    }
    const add = (event: ClusterEvent): void => {
      send(event);
      if ((controller.desiredSize ?? 0) > 0) return;
      release();
      controller.error(new Error(`the reader is ${WAITING_EVENTS_MAX} events behind`));
    };
    const end = (): void => {
      release();
      controller.close();
    };
    const unfollow = events.follow({ add, end });
    const cancelEnd = untilNano === undefined ? undefined : scope.after(leftMs, end);
    release = () => {
      unfollow();
      cancelEnd?.();
    };
  };
  const source = { start, cancel: () => release() };
  return new ReadableStream(source, { highWaterMark: WAITING_EVENTS_MAX });
}

export interface EventListener {
  readonly add: (event: ClusterEvent) => void;
  readonly end: () => void;
}

/** Recent events and their listeners. BOUNDED by 256 events, and a listener per request. */
export class EventLog {
  readonly #events: ClusterEvent[] = [];
  readonly #listeners = new Set<EventListener>();

  /** Appends `events`, which are ordered oldest first, and notifies all listeners. */
  add(events: readonly ClusterEvent[]): void {
    this.#events.push(...events);
    this.#events.splice(0, Math.max(0, this.#events.length - EVENTS_MAX));
    for (const event of events) {
      for (const listener of this.#listeners) listener.add(event);
    }
  }

  /** Recent Docker events that this manager has kept, oldest first. */
  get past(): readonly ClusterEvent[] {
    return this.#events;
  }

  get listeners(): number {
    return this.#listeners.size;
  }

  follow(listener: EventListener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Ends all subscriptions to Docker events when the manager stops. */
  close(): void {
    for (const { end } of this.#listeners) end();
    this.#listeners.clear();
  }
}
