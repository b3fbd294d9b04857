import type { LogSessionMessage, SessionMessage } from '../../protocol/session-protocol.ts';
import type { NodeRecord } from '../state/records.ts';
import { type Assignments, changeBetween, completeSet } from './assignments.ts';

/**
 * Maximum number of messages that the leader queues for a slow node. Further updates are merged
 * into one message until the node catches up.
 */
const QUEUED_MESSAGES_MAX = 4;

/**
 * Maximum number of extra messages that the leader queues for a slow node to request or cancel task
 * logs. Allows one message per concurrent log request.
 */
const LOG_MESSAGES_MAX = 500;

/** A session message without its sequence number. */
type Unnumbered<M> = M extends unknown ? Omit<M, 'sequence'> : never;

export interface SessionOptions {
  /** Returns the node's current record. */
  readonly node: () => NodeRecord;
  readonly clusterId: string;
  /**
   * Returns the tasks, networks, services and secrets that the node should have. Called for every
   * update to the node.
   */
  readonly assignments: () => Assignments;
  /**
   * Reports the end of the node's session. Called once, when the node disconnects or the leader
   * closes the session.
   */
  readonly onEnd: () => void;
}

/**
 * Stream from the leader to one node, as newline-delimited {@link SessionMessage}. The first
 * message carries all of the node's tasks, networks, services and secrets. Later messages carry
 * changes. Memory is BOUNDED, because the changes for a slow node are merged into one later
 * message.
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
        // The session may have ended already: a node can disconnect before reading the last
        // messages.
        if (this.#controller === undefined) return;
        this.#controller = undefined;
        options.onEnd();
      },
    };
    this.stream = new ReadableStream(source, { highWaterMark: QUEUED_MESSAGES_MAX });
  }

  /**
   * Sends the node the changes to its tasks, networks, services and secrets. For a slow node,
   * defers the changes until the node has caught up.
   */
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

  /**
   * Sends the node a keepalive ping, unless the session's send queue is full. Queued messages
   * already show that the connection is alive.
   */
  ping(): void {
    if ((this.#controller?.desiredSize ?? 0) > 0) this.#send({ kind: 'ping' });
  }

  /**
   * Queues a message that asks the node to start or stop uploading a task's log.
   *
   * @returns false if the session has ended or its queue is full
   */
  sendLogMessage(message: LogSessionMessage): boolean {
    if ((this.#controller?.desiredSize ?? -Infinity) <= -LOG_MESSAGES_MAX) return false;
    this.#send(message);
    return true;
  }

  /**
   * Closes the session stream.
   *
   * @param reason - Final message for the node. Omit it if the node should simply reconnect.
   */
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
