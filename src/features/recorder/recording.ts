// Format in which a node hands its recorded packets to another node: JSON lines, with a head and
// then the packets in the order of their times. Times are on the wall clock of the recording node.

import { z } from 'zod';
import { LAYOUT } from '../../fast-path/bytecode.ts';

/** Maximum age of the packets that a request can ask for. */
export const SINCE_MS_MAX = 600_000;
/** Maximum length of a name or a comment. */
export const TEXT_CHARS_MAX = 1_024;
/** Maximum size of one line. */
const LINE_BYTES_MAX = 16 * 1024;

export const FILTER_NAMES = ['network', 'service', 'task'] as const;
export type FilterName = (typeof FILTER_NAMES)[number];
/** Names or IDs that a packet must all match. */
export type PacketFilter = { readonly [Name in FilterName]?: string | undefined };

export interface RecordingHead {
  /** Time span that the request has asked for. */
  readonly fromUs: number;
  readonly toUs: number;
  /** Rings that lack the packets before `untilUs`. The ring `all` stands for every packet. */
  readonly gaps: readonly { readonly ring: string; readonly untilUs: number }[];
  /** Filters whose names the node does not know. */
  readonly unknown: readonly string[];
}

export interface RecordedPacket {
  readonly timeUs: number;
  readonly network: string;
  /** Side of the switch: `tasks`, `host` or `peers`. */
  readonly side: string;
  /** True if the switch has sent the packet to that side, as an answer. */
  readonly isAnswer: boolean;
  readonly frameBytes: number;
  /** Headers in base64. */
  readonly headers: string;
  readonly comment: string;
  /** Number of the flow's packets that were left out directly before this packet. */
  readonly omitted: number;
}

/** Description of the packets that a node keeps for a failed task. */
export interface FailedTask {
  readonly taskId: string;
  /** Short name of the task, such as `web.1`. */
  readonly task: string;
  readonly service: string;
  readonly failedAtMs: number;
  readonly packets: number;
}

/** Latest time that a `Date` and a pcapng timestamp can both hold, rounded down. */
const TIME_US_MAX = 8e15;
const text = z.string().max(TEXT_CHARS_MAX);
const timeUs = z.number().min(0).max(TIME_US_MAX);

export const headSchema: z.ZodType<RecordingHead> = z.object({
  fromUs: timeUs,
  toUs: timeUs,
  gaps: z.array(z.object({ ring: text, untilUs: timeUs })).max(16),
  unknown: z.array(text).max(16),
});

export const packetSchema: z.ZodType<RecordedPacket> = z.object({
  timeUs,
  network: text,
  side: text,
  isAnswer: z.boolean(),
  frameBytes: z.uint32(),
  headers: z.string().max((LAYOUT.recordHeadersMax / 3) * 4),
  comment: text,
  omitted: z.uint32(),
});

export const failedTaskSchema: z.ZodType<FailedTask> = z.object({
  taskId: z.string().regex(/^[\w-]{1,64}$/),
  task: text,
  service: text,
  failedAtMs: z
    .number()
    .min(0)
    .max(TIME_US_MAX / 1_000),
  packets: z.uint32(),
});

export const clockSchema: z.ZodType<{ readonly epochUs: number }> = z.object({ epochUs: timeUs });

/** Recorded packets of one node. An undefined packet is one that the filter has skipped. */
export interface Recording {
  readonly head: RecordingHead;
  readonly packets: Iterable<RecordedPacket | undefined>;
}

/** Number of examined packets after which a stream lets the event loop run. */
const PACKETS_PER_TURN = 256;

/** Encodes a recording in chunks. */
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
  readonly #read: () => Promise<Uint8Array | undefined>;
  #rest: Buffer = Buffer.alloc(0);

  /** @param read - Returns the next chunk, or undefined at the end. */
  constructor(read: () => Promise<Uint8Array | undefined>) {
    this.#read = read;
  }

  /**
   * Returns the value of the next line, or undefined at the end.
   *
   * @throws {Error} if the line is invalid, or the stream breaks
   */
  async next<Value>(schema: z.ZodType<Value>): Promise<Value | undefined> {
    let end = this.#rest.indexOf('\n');
    while (end < 0) {
      if (this.#rest.length > LINE_BYTES_MAX)
        throw new Error('its answer has a line that is too long');
      const chunk = await this.#read();
      if (chunk === undefined && this.#rest.length === 0) return undefined;
      if (chunk === undefined) throw new Error('its answer ends within a line');
      this.#rest = Buffer.concat([this.#rest, chunk]);
      end = this.#rest.indexOf('\n');
    }
    const line = this.#rest.toString('utf8', 0, end);
    this.#rest = this.#rest.subarray(end + 1);
    try {
      return schema.parse(JSON.parse(line));
    } catch (cause) {
      throw new Error('its answer has an invalid line', { cause });
    }
  }
}
