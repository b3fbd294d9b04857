import { errorText } from '../../../core/coded-error.ts';
import { abortable } from '../../../core/promises.ts';
import type { NodeQueries, QueriedNode } from '../../../node/queries/node-queries.ts';
import { requireLive } from '../../../node/queries/node-queries.ts';
import { RECORDER_QUERIES } from '../../../protocol/messages/recorder-messages.ts';
import {
  headSchema,
  packetSchema,
  type RecordedPacket,
  type RecordingHead,
  RecordingReader,
} from './recording.ts';

/** Number of queries that compare the clocks. The first one also opens the connection. */
const CLOCK_QUERIES = 4;
/** Timeout of each chunk of a node's packets. */
const CHUNK_TIMEOUT_MS = 20_000;

export interface NodeStreamDeps {
  readonly queries: Pick<NodeQueries, 'json'>;
  /** Returns the wall-clock time of this node. */
  readonly epochUs: () => number;
}

/** Difference between another node's clock and this node's clock. */
export interface ClockOffset {
  readonly aheadUs: number;
  /** Maximum error of `aheadUs`: half the time of the query. */
  readonly errorUs: number;
}

export class NodeStream {
  readonly node: QueriedNode;
  readonly head: RecordingHead;
  readonly offset: ClockOffset;
  /**
   * Amount to add to the node's times. An offset within its error stays uncorrected, because NTP
   * is probably more exact than the measurement.
   */
  readonly shiftUs: number;
  /** Oldest packet that is not yet merged. Undefined at the end. */
  packet: RecordedPacket | undefined;
  /** Reason why the packets have ended early. */
  fault: string | undefined;
  readonly #reader: RecordingReader;
  readonly #cancel: () => void;

  private constructor(
    { node, head, offset }: Pick<NodeStream, 'node' | 'head' | 'offset'>,
    reader: RecordingReader,
    cancel: () => void,
  ) {
    this.node = node;
    this.head = head;
    this.offset = offset;
    this.shiftUs = Math.abs(offset.aheadUs) > offset.errorUs ? -offset.aheadUs : 0;
    this.#reader = reader;
    this.#cancel = cancel;
  }

  /**
   * Compares a node's clock with this node's clock. Call this method before any node streams, because
   * a busy event loop makes the result less exact.
   *
   * @throws {QueryError} if the node does not answer
   */
  static async compareClock(deps: NodeStreamDeps, node: QueriedNode): Promise<ClockOffset> {
    if (node.isSelf) return { aheadUs: 0, errorUs: 0 };
    requireLive(node);
    let best = { aheadUs: 0, errorUs: Number.POSITIVE_INFINITY };
    for (let turn = 0; turn < CLOCK_QUERIES; turn++) {
      const sentUs = deps.epochUs();
      const { epochUs } = await deps.queries.json(node.id, RECORDER_QUERIES.clock, {});
      const errorUs = Math.abs(deps.epochUs() - sentUs) / 2;
      if (errorUs < best.errorUs) best = { aheadUs: epochUs - sentUs - errorUs, errorUs };
    }
    return best;
  }

  /** Reads the head of a node's packets. Throws if it is invalid. */
  static async open(
    { node, offset }: Pick<NodeStream, 'node' | 'offset'>,
    answer: Promise<Response>,
  ): Promise<NodeStream> {
    const chunks = (await answer).body?.getReader();
    const cancel = (): void => void chunks?.cancel().catch(() => {});
    const reader = new RecordingReader(async () => {
      const late = new AbortController();
      const timer = setTimeout(
        () => late.abort(new Error('it stopped answering')),
        CHUNK_TIMEOUT_MS,
      );
      try {
        return chunks && (await abortable(chunks.read(), late.signal)).value;
      } finally {
        clearTimeout(timer);
      }
    });
    try {
      const head = await reader.next(headSchema);
      if (head === undefined) throw new Error('its answer is empty');
      return new NodeStream({ node, head, offset }, reader, cancel);
    } catch (error) {
      cancel();
      throw error;
    }
  }

  /** Moves to the next packet. A failure ends the packets and sets {@link fault}. */
  async advance(): Promise<void> {
    try {
      this.packet = await this.#reader.next(packetSchema);
    } catch (error) {
      this.fail(errorText(error));
    }
  }

  fail(fault: string): void {
    this.packet = undefined;
    this.fault = fault;
    this.close();
  }

  close(): void {
    this.#cancel();
  }
}
