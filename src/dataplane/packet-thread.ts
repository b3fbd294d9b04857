import { operationFailed } from '../core/coded-error.ts';
import type {
  DataPlaneEvent,
  DataPlaneNotice,
  DataPlaneRequest,
  DataPlaneWorkerData,
  PathEvent,
  SecureEvent,
  ThreadStatus,
} from './commands.ts';
import type { HoldEvent } from './held-syns.ts';
import type { MembershipEvent } from './multicast/multicast-commands.ts';
import { type ThreadLink, WorkerLink } from './worker-link.ts';

const STOPPED = 'The packet thread has stopped';

interface Waiting {
  readonly resolve: (status: ThreadStatus | undefined) => void;
  readonly reject: (error: Error) => void;
}

/** Request to a packet thread, without its sequence number. */
export type DataPlaneRequestBody = DataPlaneRequest extends infer Each
  ? Each extends DataPlaneRequest
    ? Omit<Each, 'sequence'>
    : never
  : never;

export interface PacketThreadEvents {
  readonly onPortGone: (portId: number) => void;
  readonly onResizeEntries: () => void;
  readonly onHold: (event: HoldEvent) => void;
  readonly onPath: (event: PathEvent) => void;
  readonly onSecureEvent: (event: SecureEvent) => void;
  readonly onMembership: (event: MembershipEvent) => void;
  readonly onNoticeRefused: (message: string) => void;
  /** Called when a bug has killed the thread, which then forwards nothing. */
  readonly onFailure: (error: Error) => void;
}

/**
 * The control thread's handle for one packet thread. The worker loads its code and then waits for
 * {@link PacketThread.start}. Create it early, so that loading overlaps with the agent's startup.
 */
export class PacketThread {
  readonly #link: ThreadLink;
  /** Unanswered requests by sequence number. BOUNDED, because callers await each response. */
  readonly #waiting = new Map<number, Waiting>();
  #events: PacketThreadEvents | undefined;
  #nextSequence = 1;
  #hasEnded = false;
  /** Error that killed the packet thread. Once set, all requests to the thread are rejected. */
  #failure: Error | undefined;

  constructor(link: ThreadLink = new WorkerLink()) {
    this.#link = link;
  }

  /** Sends the startup parameters, once. The thread is ready when it first answers a request. */
  start(events: PacketThreadEvents, data: DataPlaneWorkerData): void {
    this.#events = events;
    this.#link.start(
      data,
      (event) => this.#receive(event, events),
      (error) => this.#fail(error),
    );
  }

  /**
   * Sends a request to the started thread and waits for the response.
   *
   * @returns the thread's status for a `status` request, else undefined
   * @throws {Error} if the thread rejects the request, has died or was stopped
   */
  request(body: DataPlaneRequestBody): Promise<ThreadStatus | undefined> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    // The thread would never answer, and another file may have the descriptor of its wake-up.
    if (this.#hasEnded) return Promise.reject(new Error(STOPPED));
    return this.#send(body);
  }

  #send(body: DataPlaneRequestBody): Promise<ThreadStatus | undefined> {
    const sequence = this.#nextSequence++;
    return new Promise((resolve, reject) => {
      this.#waiting.set(sequence, { resolve, reject });
      this.#link.post({ ...body, sequence } as DataPlaneRequest);
    });
  }

  /** Sends commands to the started packet thread without waiting for a response. */
  notify(notice: DataPlaneNotice): void {
    if (this.#hasEnded || this.#failure !== undefined) return;
    this.#link.post(notice);
  }

  /** Stops a thread that was never started. Does nothing to a started thread. */
  async close(): Promise<void> {
    if (this.#events === undefined) await this.stop();
  }

  /** Stops the packet thread after it has processed all earlier requests. Idempotent. */
  async stop(): Promise<void> {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    if (this.#failure === undefined) {
      if (this.#events !== undefined) this.#send({ kind: 'stop' }).catch(() => {});
      await this.#link.exited();
    }
    this.#link.close();
    this.#rejectAll(new Error(STOPPED)); // The closed channel delivers no further response.
  }

  #receive(event: DataPlaneEvent, events: PacketThreadEvents): void {
    if (event.kind === 'portGone') {
      events.onPortGone(event.id);
      return;
    }
    if (event.kind === 'membershipReport' || event.kind === 'membershipsEnded') {
      events.onMembership(event);
      return;
    }
    if (event.kind === 'resizeEntries') {
      events.onResizeEntries();
      return;
    }
    if (event.kind === 'hold') {
      events.onHold(event.event);
      return;
    }
    if (event.kind === 'noticeRefused') {
      events.onNoticeRefused(event.message);
      return;
    }
    if (
      event.kind === 'probeReply' ||
      event.kind === 'probeArrived' ||
      event.kind === 'pathTooBig'
    ) {
      events.onPath(event);
      return;
    }
    if (event.kind !== 'done' && event.kind !== 'refused') {
      events.onSecureEvent(event);
      return;
    }
    const waiting = this.#waiting.get(event.sequence);
    this.#waiting.delete(event.sequence);
    if (event.kind === 'done') waiting?.resolve(event.status);
    else waiting?.reject(operationFailed(event.message));
  }

  #fail(error: Error): void {
    if (this.#hasEnded || this.#failure !== undefined) return;
    this.#failure = error;
    this.#rejectAll(error);
    this.#events?.onFailure(error);
  }

  #rejectAll(error: Error): void {
    for (const waiting of this.#waiting.values()) waiting.reject(error);
    this.#waiting.clear();
  }
}
