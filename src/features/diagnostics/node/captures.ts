import { setTimeout as delay } from 'node:timers/promises';
import type { Clock } from '../../../core/capabilities.ts';
import {
  CAPTURES_MAX,
  type CaptureFilter,
  directionOf,
  isPeerCrossing,
} from '../../../dataplane/capture/capture-hooks.ts';
import type { CaptureRecords } from '../../../dataplane/capture/capture-ring.ts';
import type { RunningCapture } from '../../../dataplane/data-plane.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { CaptureRequest } from '../../../protocol/messages/diagnostic-messages.ts';
import {
  type CaptureNames,
  captureFilter,
  captureInterface,
  type RuleNames,
  tooManyCaptures,
  verdictText,
} from './capture-target.ts';
import { PcapngWriter } from './pcapng.ts';

/** Interval between polls of the ring. A notification would wake this thread for each packet. */
const POLL_INTERVAL_MS = 20;
/** Approximate size of each chunk of the pcapng stream. */
const CHUNK_BYTES = 256 * 1024;

export interface CapturesDeps {
  readonly clock: Clock;
  readonly capture: (filter: CaptureFilter) => Promise<RunningCapture>;
  /** Returns the current names of networks, switch ports and peers. The result is never cached. */
  readonly names: () => CaptureNames;
  readonly ruleName?: RuleNames;
  /** Name of the capturing application for the pcapng header, such as `weft 1.2.3`. */
  readonly application: string;
}

/** Packet captures running on this node. Each capture produces a pcapng stream. */
export class Captures {
  readonly #deps: CapturesDeps;
  /** Running packet captures, keyed by id. The map is BOUNDED by {@link CAPTURES_MAX}. */
  readonly #running = new Map<string, AbortController>();

  constructor(deps: CapturesDeps) {
    this.#deps = deps;
  }

  /**
   * Starts a capture, until its count or duration, {@link end} with the client's `id`, or a
   * canceled stream. For a slow reader, it drops frames and reports their number.
   *
   * @throws {LocalApiError} if a name is unknown, or too many captures are running
   */
  async start(id: string, request: CaptureRequest): Promise<ReadableStream<Uint8Array>> {
    const { capture, names } = this.#deps;
    const filter = captureFilter(request, names());
    if (this.#running.has(id)) {
      throw new LocalApiError(
        409,
        `Cannot start a capture: a capture with the id ${id} is already running`,
      );
    }
    if (this.#running.size >= CAPTURES_MAX) throw tooManyCaptures();
    const over = new AbortController();
    this.#running.set(id, over);
    try {
      const running = await capture(filter);
      return this.#stream(id, running, this.#chunks(running, request, over.signal));
    } catch (error) {
      this.#running.delete(id);
      throw error;
    }
  }

  /** Ends the stream after the frames so far. Returns true if the capture was running. */
  end(id: string): boolean {
    const running = this.#running.get(id);
    running?.abort();
    return running !== undefined;
  }

  close(): void {
    for (const running of this.#running.values()) running.abort();
  }

  #stream(
    id: string,
    running: RunningCapture,
    chunks: AsyncGenerator<Uint8Array, void>,
  ): ReadableStream<Uint8Array> {
    const finish = async (): Promise<void> => {
      this.end(id);
      this.#running.delete(id);
      await running.stop();
    };
    return new ReadableStream({
      async pull(controller) {
        try {
          const { value, done } = await chunks.next();
          if (done !== true) {
            controller.enqueue(value);
            return;
          }
        } catch (error) {
          await finish();
          throw error;
        }
        await finish();
        controller.close();
      },
      cancel: finish,
    });
  }

  async *#chunks(
    running: RunningCapture,
    request: CaptureRequest,
    over: AbortSignal,
  ): AsyncGenerator<Uint8Array, void> {
    const { clock, application } = this.#deps;
    const file = new CaptureFile(this.#deps, request);
    const deadlineMs = clock.nowMs() + (request.durationMs ?? Number.POSITIVE_INFINITY);
    yield file.begin(application);
    let isStopped = false;
    for (;;) {
      const chunk = file.next(running.ring);
      if (chunk.length > 0) yield chunk;
      if (file.isComplete || (isStopped && chunk.length === 0)) break;
      if (isStopped) continue;
      if (over.aborted || clock.nowMs() >= deadlineMs) {
        await running.stop(); // After the capture stops, the loop still reads the frames left in the ring buffer.
        isStopped = true;
      } else if (chunk.length === 0) {
        const pauseMs = Math.min(POLL_INTERVAL_MS, deadlineMs - clock.nowMs());
        await delay(Math.max(0, pauseMs), undefined, { signal: over }).catch(() => {});
      }
    }
    yield file.end(running.ring, clock.epochMs() * 1_000);
  }
}

interface InterfaceTally {
  readonly interfaceId: number;
  kept: number;
  lost: number;
}

/** Converter from a ring to pcapng. Describes each interface before its first frame. */
class CaptureFile {
  readonly #names: () => CaptureNames;
  readonly #ruleName: RuleNames;
  readonly #snaplen: number;
  readonly #countMax: number;
  readonly #writer = new PcapngWriter();
  /** Counts by a switch port's id, or a peer's complemented slot. BOUNDED by ports and peers. */
  readonly #interfaces = new Map<number, InterfaceTally>();
  #last: InterfaceTally | undefined;
  #count = 0;
  #lost = 0;

  constructor(
    { names, ruleName = () => undefined }: CapturesDeps,
    { snaplen, count }: CaptureRequest,
  ) {
    this.#ruleName = ruleName;
    this.#names = names;
    this.#snaplen = snaplen;
    this.#countMax = count ?? Number.POSITIVE_INFINITY;
  }

  get isComplete(): boolean {
    return this.#count >= this.#countMax;
  }

  begin(application: string): Uint8Array {
    this.#writer.section(application, 'Linux');
    return this.#writer.take();
  }

  /** Reads the next batch of frames from the ring buffer and returns them as pcapng blocks. */
  next(ring: CaptureRecords): Uint8Array {
    while (!this.isComplete && this.#writer.length < CHUNK_BYTES && ring.next()) {
      const tally = this.#interface(ring.crossing, ring.point);
      tally.kept += 1;
      tally.lost += ring.lostBefore;
      this.#count += 1;
      this.#lost += ring.lostBefore;
      this.#last = tally;
      this.#writer.packet({
        interfaceId: tally.interfaceId,
        timeUs: ring.timeUs,
        direction: directionOf(ring.crossing),
        bytes: ring.frame,
        originalBytes: ring.originalBytes,
        lost: ring.lostBefore,
        comment: verdictText(ring, this.#ruleName),
      });
    }
    ring.release();
    return this.#writer.take();
  }

  /** Returns the statistics. A drop has no known interface, so counts for the next frame's. */
  end(ring: CaptureRecords, timeUs: number): Uint8Array {
    if (this.#last !== undefined && !this.isComplete) this.#last.lost += ring.lost - this.#lost;
    for (const { interfaceId, kept, lost } of this.#interfaces.values()) {
      this.#writer.statistics({ interfaceId, timeUs, received: kept + lost, dropped: lost });
    }
    return this.#writer.take();
  }

  #interface(crossing: number, point: number): InterfaceTally {
    const key = isPeerCrossing(crossing) ? ~point : point;
    const known = this.#interfaces.get(key);
    if (known !== undefined) return known;
    const tally = { interfaceId: this.#interfaces.size, kept: 0, lost: 0 };
    this.#interfaces.set(key, tally);
    const { name, description } = captureInterface(crossing, point, this.#names());
    this.#writer.interface({ name, description, snaplen: this.#snaplen });
    return tally;
  }
}
