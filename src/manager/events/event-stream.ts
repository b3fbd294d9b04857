import type { CancelSchedule, Clock, Schedule } from '../../core/capabilities.ts';
import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import type { ClusterEvent } from './cluster-events.ts';
import { type EventQuery, matchesFilters } from './event-query.ts';

/**
 * Maximum number of Docker events queued for a slow client (moby `daemon/events/events.go`). A full
 * queue aborts the client's stream.
 */
const WAITING_EVENTS_MAX = 1_024;
/** Maximum number of past Docker events that a manager keeps (moby `daemon/events/events.go`). */
const EVENTS_MAX = 256;

export interface EventStreamDeps {
  readonly events: EventLog;
  readonly clock: Clock;
  readonly schedule: Schedule;
  /** Serializes an event in the format that the client requested. */
  readonly write: (event: ClusterEvent) => string;
}

/**
 * Response body of `GET /events`: matching past events, then live events. The stream ends when the
 * client disconnects, the event log closes, or `until` passes. Memory is BOUNDED: a client that
 * falls 1,024 events behind is disconnected, so no event is silently skipped.
 */
export class EventStream {
  readonly stream: ReadableStream<Uint8Array>;
  readonly #deps: EventStreamDeps;
  readonly #query: EventQuery;
  readonly #encoder = new TextEncoder();
  #unfollow = (): void => {};
  #cancelEnd: CancelSchedule = () => {};

  constructor(deps: EventStreamDeps, query: EventQuery) {
    this.#deps = deps;
    this.#query = query;
    const source = {
      start: (controller: ReadableStreamDefaultController<Uint8Array>) => this.#start(controller),
      cancel: () => this.#release(),
    };
    this.stream = new ReadableStream(source, { highWaterMark: WAITING_EVENTS_MAX });
  }

  #start(controller: ReadableStreamDefaultController<Uint8Array>): void {
    const { events, clock, schedule } = this.#deps;
    for (const event of this.#past()) this.#send(controller, event);
    const { untilNano } = this.#query;
    const leftMs =
      untilNano === undefined ? undefined : untilNano / NANOSECONDS_PER_MS - clock.epochMs();
    if (leftMs !== undefined && leftMs < 0) {
      controller.close();
      return;
    }
    const end = (): void => {
      this.#release();
      controller.close();
    };
    this.#unfollow = events.follow({ add: (event) => this.#add(controller, event), end });
    if (leftMs !== undefined) this.#cancelEnd = schedule(clock.nowMs() + leftMs, end);
  }

  /**
   * Returns the past Docker events between the request's `since` and `until`. Returns no events if
   * the request sets neither.
   */
  #past(): readonly ClusterEvent[] {
    const { sinceNano, untilNano } = this.#query;
    if (sinceNano === undefined && untilNano === undefined) return [];
    return this.#deps.events.past.filter(
      ({ timeNano }) => timeNano >= (sinceNano ?? 0) && timeNano <= (untilNano ?? Infinity),
    );
  }

  #add(controller: ReadableStreamDefaultController<Uint8Array>, event: ClusterEvent): void {
    this.#send(controller, event);
    if ((controller.desiredSize ?? 0) > 0) return;
    this.#release();
    controller.error(new Error(`the reader is ${WAITING_EVENTS_MAX} events behind`));
  }

  #send(controller: ReadableStreamDefaultController<Uint8Array>, event: ClusterEvent): void {
    if (!matchesFilters(event, this.#query.filters)) return;
    controller.enqueue(this.#encoder.encode(this.#deps.write(event)));
  }

  #release(): void {
    this.#unfollow();
    this.#cancelEnd();
  }
}

/** Subscriber to the Docker events of an {@link EventLog}. */
export interface EventListener {
  /** Receives each new Docker event. */
  readonly add: (event: ClusterEvent) => void;
  /** Signals that the event log has closed. */
  readonly end: () => void;
}

/**
 * Log of the cluster's recent Docker events, which also forwards new events to listeners. The log
 * is BOUNDED by 256 events, and by one listener per open request.
 */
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

  /**
   * Subscribes `listener` to all future events.
   *
   * @returns a function that unsubscribes the listener
   */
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
