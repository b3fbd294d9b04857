import type { Clock } from '../../core/capabilities.ts';
import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import type { CancelSchedule, Schedule } from '../orchestration/reconcile-pass.ts';
import type { ClusterEvent } from './cluster-events.ts';
import { type EventQuery, isAskedFor } from './event-query.ts';

/** Events that wait for a slow reader (moby `daemon/events/events.go`); its stream breaks then. */
const WAITING_EVENTS_MAX = 1_024;

/** What an {@link EventStream} works with. */
export interface EventStreamDeps {
  readonly events: EventLog;
  readonly clock: Clock;
  readonly schedule: Schedule;
  /** An event as the reader wants it. */
  readonly write: (event: ClusterEvent) => string;
}

/**
 * The events that are asked for, those of the past and then each as it happens. It ends with its
 * reader, with the events, or at `until`. Memory is BOUNDED: a reader that is 1,024 events behind
 * is cut off rather than told half of them.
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

  /** Nothing, unless a time is asked for. */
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
    if (!isAskedFor(event, this.#query.filters)) return;
    controller.enqueue(this.#encoder.encode(this.#deps.write(event)));
  }

  #release(): void {
    this.#unfollow();
    this.#cancelEnd();
  }
}

/** Past events that can still be asked for (moby `daemon/events/events.go`). */
const EVENTS_MAX = 256;

/** What follows the events. */
export interface EventListener {
  /** Told of each event, as it happens. */
  readonly add: (event: ClusterEvent) => void;
  /** There will be no more events. */
  readonly end: () => void;
}

/**
 * The events of a cluster since this manager began: the last ones, and those to come. BOUNDED by
 * 256 events; its listeners are as many as open requests.
 */
export class EventLog {
  readonly #events: ClusterEvent[] = [];
  readonly #listeners = new Set<EventListener>();

  /** Takes note of events, oldest first, and tells all listeners. */
  add(events: readonly ClusterEvent[]): void {
    this.#events.push(...events);
    this.#events.splice(0, Math.max(0, this.#events.length - EVENTS_MAX));
    for (const event of events) {
      for (const listener of this.#listeners) listener.add(event);
    }
  }

  /** The events that are still known, oldest first. */
  get past(): readonly ClusterEvent[] {
    return this.#events;
  }

  get listeners(): number {
    return this.#listeners.size;
  }

  /**
   * Tells `listener` of each event from now on.
   *
   * @returns a function that ends that
   */
  follow(listener: EventListener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Ends all that follow: the manager does. */
  close(): void {
    for (const { end } of this.#listeners) end();
    this.#listeners.clear();
  }
}
