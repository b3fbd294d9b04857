import {
  type Assignments,
  changeBetween,
  completeSet,
  needsCompleteSet,
} from '../../protocol/assignment-changes.ts';
import type {
  FeatureMessage,
  LivenessCheckMessage,
  LogSessionMessage,
  SessionMessage,
  StatusReport,
} from '../../protocol/session-protocol.ts';

/** Maximum number of messages queued for a slow node. Further updates are merged. */
const QUEUED_MESSAGES_MAX = 4;

/** Maximum number of extra messages: one per concurrent request for a log or a command. */
const REQUESTS_MAX = 500;

type Unnumbered<M> = M extends unknown ? Omit<M, 'sequence'> : never;

export interface SessionOptions {
  /** ID that the node has chosen, unless its agent is older. */
  readonly id?: string | undefined;
  readonly assignments: () => Assignments;
  /** Called once, when the node disconnects or the leader closes the session. */
  readonly onEnd: () => void;
}

/**
 * Stream of {@link SessionMessage} lines to one node: all assignments, then their changes. Memory
 * is BOUNDED, because the changes for a slow node are merged into one later message.
 */
export class Session {
  readonly stream: ReadableStream<Uint8Array>;
  readonly #options: SessionOptions;
  readonly #encoder = new TextEncoder();
  #controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  #sent: Assignments;
  #sequence = 0;
  #lastReport = 0;
  #isBehind = false;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#sent = options.assignments();
    const source = {
      start: (controller: ReadableStreamDefaultController<Uint8Array>) => {
        this.#controller = controller;
        this.#sendComplete();
      },
      pull: () => {
        if (this.#isBehind) this.update();
      },
      cancel: () => {
        // A node can disconnect after the end, before it has read the last messages.
        if (this.#controller === undefined) return;
        this.#controller = undefined;
        options.onEnd();
      },
    };
    this.stream = new ReadableStream(source, { highWaterMark: QUEUED_MESSAGES_MAX });
  }

  /**
   * Records a report, unless it is outdated. After a partition, TCP still delivers a request that
   * the node has given up. The latest report may come twice, because the HTTP client repeats it.
   */
  admit({ order }: StatusReport): boolean {
    const { id } = this.#options;
    if (order === undefined || id === undefined) return true;
    if (order.sessionId !== id || order.number < this.#lastReport) return false;
    this.#lastReport = order.number;
    return true;
  }

  /** Sends the changes, or defers them until a slow node has caught up. */
  update(): void {
    if (this.#controller === undefined) return;
    this.#isBehind = (this.#controller.desiredSize ?? 0) <= 0;
    if (this.#isBehind) return;
    const before = this.#sent;
    this.#sent = this.#options.assignments();
    if (this.#sent === before) return;
    if (needsCompleteSet(before, this.#sent)) {
      this.#sendComplete();
      return;
    }
    const change = changeBetween(before, this.#sent);
    if (change !== undefined) this.#send({ kind: 'change', change });
  }

  #sendComplete(): void {
    const fields = Object.entries(completeSet(this.#sent)).map(
      ([name, value]) =>
        `"${name}":${name === 'services' || name === 'nodes' ? sharedJson(value) : JSON.stringify(value)}`,
    );
    this.#sendLine(
      `{"kind":"complete","assignments":{${fields.join()}},"sequence":${this.#sequence}}`,
    );
  }

  /** Sends a keepalive, unless queued messages already show that the connection is alive. */
  ping(): void {
    if ((this.#controller?.desiredSize ?? 0) > 0) this.#send({ kind: 'ping' });
  }

  /** Returns false if the session has ended or its queue is full. */
  request(message: LogSessionMessage | FeatureMessage | LivenessCheckMessage): boolean {
    if ((this.#controller?.desiredSize ?? -Infinity) <= -REQUESTS_MAX) return false;
    this.#send(message);
    return true;
  }

  /** Closes the stream. Without a `reason`, the node simply reconnects. */
  end(reason?: 'superseded' | 'removed'): void {
    if (this.#controller === undefined) return;
    if (reason !== undefined) this.#send({ kind: reason });
    this.#controller.close();
    this.#controller = undefined;
    this.#options.onEnd();
  }

  #send(message: Unnumbered<SessionMessage>): void {
    this.#sendLine(JSON.stringify({ ...message, sequence: this.#sequence }));
  }

  #sendLine(line: string): void {
    this.#sequence += 1;
    this.#controller?.enqueue(this.#encoder.encode(`${line}\n`));
  }
}

/** Texts of the immutable lists that every session begins with. */
const TEXTS = new WeakMap<object, string>();

function sharedJson(list: object): string {
  const text = TEXTS.get(list) ?? JSON.stringify(list);
  TEXTS.set(list, text);
  return text;
}
