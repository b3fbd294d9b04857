// Format in which a node hands its recorded packets to another node: JSON lines, with a head and
// then the packets in the order of their times. Times are on the wall clock of the recording node.

import * as z from 'zod';
import { type Infer, lazyObject } from '../../../core/schemas.ts';
import { LAYOUT } from '../../../dataplane/fast-path/bpf/bytecode.ts';
import { byteLines, chunksOf, hasNewline } from '../../../io/byte-lines.ts';
import { recordedText, timeUs } from '../../../protocol/messages/recorder-messages.ts';

const LINE_BYTES_MAX = 16 * 1024;

export const FILTER_NAMES = ['network', 'service', 'task'] as const;
export type FilterName = (typeof FILTER_NAMES)[number];
/** Names or IDs that a packet must all match. */
export type PacketFilter = { readonly [Name in FilterName]?: string | undefined };

export type RecordingHead = Infer<typeof headSchema>;
export const headSchema = lazyObject(() => ({
  /** Time span that the request has asked for. */
  fromUs: timeUs,
  toUs: timeUs,
  /** Rings that lack the packets before `untilUs`. The ring `all` stands for every packet. */
  gaps: z.array(z.object({ ring: recordedText, untilUs: timeUs })).max(16),
  /** Filters whose names the node does not know. */
  unknown: z.array(recordedText).max(16),
}));

export type RecordedPacket = Infer<typeof packetSchema>;
export const packetSchema = lazyObject(() => ({
  timeUs,
  network: recordedText,
  /** Side of the switch: `tasks`, `host` or `peers`. */
  side: recordedText,
  /** True if the switch has sent the packet to that side, as an answer. */
  isAnswer: z.boolean(),
  frameBytes: z.uint32(),
  /** Headers in base64. */
  headers: z.string().max((LAYOUT.recordHeadersMax / 3) * 4),
  comment: recordedText,
  /** Number of the flow's packets that were left out directly before this packet. */
  omitted: z.uint32(),
}));

/** Recorded packets of one node. An undefined packet is one that the filter has skipped. */
export interface Recording {
  readonly head: RecordingHead;
  readonly packets: Iterable<RecordedPacket | undefined>;
}

/** Number of examined packets after which a stream lets the event loop run. */
const PACKETS_PER_TURN = 256;

export async function* encodeRecording({ head, packets }: Recording): AsyncGenerator<Uint8Array> {
  yield Buffer.from(`${JSON.stringify(head)}\n`);
  let lines = '';
  let examined = 0;
  for (const packet of packets) {
    if (packet !== undefined) lines += `${JSON.stringify(packet)}\n`;
    if (++examined % PACKETS_PER_TURN !== 0) continue;
    if (lines !== '') yield Buffer.from(lines);
    lines = '';
    await new Promise(setImmediate);
  }
  if (lines !== '') yield Buffer.from(lines);
}

/** Reader of the lines of another node's recording. Holds one chunk at a time. */
export class RecordingReader {
  readonly #lines: AsyncGenerator<Buffer, undefined>;

  /** @param read - Returns the next chunk, or undefined at the end. */
  constructor(read: () => Promise<Uint8Array | undefined>) {
    this.#lines = byteLines(chunksOf(read), LINE_BYTES_MAX);
  }

  /**
   * Returns the next line, or undefined at the end. Throws if it is invalid or the stream breaks.
   */
  async next<Value>(schema: z.ZodType<Value>): Promise<Value | undefined> {
    const { value: line } = await this.#lines.next();
    if (line === undefined) return undefined;
    if (!hasNewline(line)) {
      const fault =
        line.length > LINE_BYTES_MAX ? 'has a line that is too long' : 'ends within a line';
      throw new Error(`its answer ${fault}`);
    }
    try {
      return schema.parse(JSON.parse(line.toString()));
    } catch (cause) {
      throw new Error('its answer has an invalid line', { cause });
    }
  }
}
