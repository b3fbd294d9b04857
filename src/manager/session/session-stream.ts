import type {
  ExecSessionMessage,
  LogSessionMessage,
  RollCallMessage,
  SessionMessage,
  StatusReport,
} from '../../protocol/session-protocol.ts';
import type { NodeRecord } from '../state/records.ts';
import { type Assignments, changeBetween, completeSet } from './assignments.ts';

/** Maximum number of messages queued for a slow node. Further updates are merged. */
const QUEUED_MESSAGES_MAX = 4;

/** Maximum number of extra messages: one per concurrent request for a log or a command. */
const REQUESTS_MAX = 500;

type Unnumbered<M> = M extends unknown ? Omit<M, 'sequence'> : never;

export interface SessionOptions {
  /** ID that the node has chosen, unless its agent is older. */
  readonly id?: string | undefined;
  readonly node: () => NodeRecord;
  readonly clusterId: string;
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
  /** Record of the node at the time of the last complete set of assignments. */
  #sentNode: NodeRecord;
  #sequence = 0;
  #lastReport = 0;
  #isBehind = false;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#sent = options.assignments();
    this.#sentNode = options.node();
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
    const next = this.#options.assignments();
    const change = changeBetween(this.#sent, next);
    this.#sent = next;
    const node = this.#options.node();
    const { ingressAddress, ingressAddress6 } = this.#sentNode;
    // Only a complete set carries the node's own addresses, which a new ingress network changes.
    if (node.ingressAddress !== ingressAddress || node.ingressAddress6 !== ingressAddress6) {
      this.#sentNode = node;
      this.#sendComplete();
    } else if (change !== undefined) this.#send({ kind: 'change', change });
  }

  #sendComplete(): void {
    const assignments = completeSet(this.#sent, this.#sentNode, this.#options.clusterId);
    this.#send({ kind: 'complete', assignments });
  }

  /** Sends a keepalive, unless queued messages already show that the connection is alive. */
  ping(): void {
    if ((this.#controller?.desiredSize ?? 0) > 0) this.#send({ kind: 'ping' });
  }

  /** Returns false if the session has ended or its queue is full. */
  request(message: LogSessionMessage | ExecSessionMessage | RollCallMessage): boolean {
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
    const line = JSON.stringify({ ...message, sequence: this.#sequence });
    this.#sequence += 1;
    this.#controller?.enqueue(this.#encoder.encode(`${line}\n`));
  }
}
