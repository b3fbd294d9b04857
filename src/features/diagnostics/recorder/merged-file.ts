import { escapeControls } from '../../../core/control-characters.ts';
import { missingSentence } from '../../../core/phrases.ts';
import { LAYOUT } from '../../../dataplane/fast-path/bpf/bytecode.ts';
import type { FailedTaskList } from '../../../protocol/messages/recorder-messages.ts';
import { PcapngWriter } from '../node/pcapng.ts';
import type { NodeStream } from './node-stream.ts';
import type { RecordedPacket } from './recording.ts';

/** Approximate size of each chunk of the file. */
const CHUNK_BYTES = 64 * 1024;
/** Maximum number of interfaces of one node. */
const INTERFACES_MAX = 3_072;
// Directions of pcapng.
const INBOUND = 1;
const OUTBOUND = 2;

/** Packets that each ring holds, as the subject of a sentence. */
const RING_CONTENTS: ReadonlyMap<string, string> = new Map([
  ['quiet', 'packets of quiet flows'],
  ['burst', 'bursts'],
  ['sample', 'samples of heavy flows'],
  ['control', 'SYN, FIN and RST segments'],
  ['drop', 'dropped and refused packets'],
]);

interface Tally {
  readonly interfaceId: number;
  kept: number;
  omitted: number;
}

export interface MergedFileOptions {
  /** Name of the capturing application, such as `weft 1.2.3`. */
  readonly application: string;
  /** First comment of the file, which says what the file holds. */
  readonly title: string;
  readonly missing: FailedTaskList['missing'];
}

/**
 * Merges the packets of several nodes by time into a pcapng stream. The comments of the section and
 * of the statistics say what the file lacks. Closes the streams when it ends or is canceled.
 */
export function mergedFile(
  streams: readonly NodeStream[],
  options: MergedFileOptions,
): ReadableStream<Uint8Array> {
  const chunks = new MergedFile(streams).chunks(options);
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done === true) controller.close();
      else controller.enqueue(value);
    },
    cancel() {
      for (const stream of streams) stream.close();
    },
  });
}

class MergedFile {
  readonly #writer = new PcapngWriter();
  /** Interfaces of each node by name. Each inner map is BOUNDED by {@link INTERFACES_MAX}. */
  readonly #nodes: ReadonlyMap<NodeStream, Map<string, Tally>>;
  #interfaces = 0;

  constructor(streams: readonly NodeStream[]) {
    this.#nodes = new Map(streams.map((stream) => [stream, new Map()]));
  }

  async *chunks({ application, title, missing }: MergedFileOptions): AsyncGenerator<Uint8Array> {
    const writer = this.#writer;
    const streams = [...this.#nodes.keys()];
    const notes = [title, ...missing.map(missingSentence), ...streams.flatMap(notesOf)];
    writer.section(application, 'Linux', notes.map(escapeControls));
    // Each node has an interface for its summary. libpcap also refuses a file without an interface.
    for (const stream of streams) this.#addInterface(stream.node.name, `node ${stream.node.id}`);
    await Promise.all(streams.map((stream) => stream.advance()));
    for (let stream = oldestOf(streams); stream?.packet !== undefined; stream = oldestOf(streams)) {
      if (this.#write(stream, stream.packet)) await stream.advance();
      else stream.fail('its answer has too many networks');
      if (writer.length < CHUNK_BYTES) continue;
      yield writer.take();
      await new Promise(setImmediate);
    }
    for (const [index, stream] of streams.entries()) this.#summarize(stream, index);
    yield writer.take();
  }

  /** Writes a packet. Returns false if the packet needs an interface above the limit. */
  #write(stream: NodeStream, packet: RecordedPacket): boolean {
    const tallies = this.#nodes.get(stream);
    const { network, side, omitted } = packet;
    const name = `${stream.node.name}/${network}/${side}`;
    let tally = tallies?.get(name);
    if (tally === undefined) {
      if (tallies === undefined || tallies.size >= INTERFACES_MAX) return false;
      const description = `packets from the ${side} into network ${network} on ${stream.node.name}`;
      tally = { interfaceId: this.#addInterface(name, description), kept: 0, omitted: 0 };
      tallies.set(name, tally);
    }
    tally.kept += 1;
    tally.omitted += omitted;
    const bytes = Buffer.from(packet.headers, 'base64');
    this.#writer.packet({
      interfaceId: tally.interfaceId,
      timeUs: Math.max(0, packet.timeUs + stream.shiftUs),
      direction: packet.isAnswer ? OUTBOUND : INBOUND,
      bytes,
      originalBytes: Math.max(bytes.length, packet.frameBytes),
      lost: omitted,
      comment: escapeControls(packet.comment),
    });
    return true;
  }

  #addInterface(name: string, description: string): number {
    this.#writer.interface({
      name: escapeControls(name),
      description: escapeControls(description),
      snaplen: LAYOUT.recordHeadersMax,
    });
    return this.#interfaces++;
  }

  /** Writes the statistics of a node's interfaces, and its summary. */
  #summarize(stream: NodeStream, interfaceId: number): void {
    const { node, head, shiftUs, fault } = stream;
    const timeUs = Math.max(0, head.toUs + shiftUs);
    let omitted = 0;
    for (const tally of this.#nodes.get(stream)?.values() ?? []) {
      const received = tally.kept + tally.omitted;
      this.#writer.statistics({ ...tally, timeUs, received, dropped: tally.omitted });
      omitted += tally.omitted;
    }
    const comments = [];
    if (omitted > 0)
      comments.push(`${node.name}: omitted at least ${omitted} packets of heavy flows and floods`);
    if (fault !== undefined)
      comments.push(`Node ${node.name} is incomplete: ${escapeControls(fault)}`);
    this.#writer.statistics({ interfaceId, timeUs, received: 0, dropped: 0, comments });
  }
}

function oldestOf(streams: readonly NodeStream[]): NodeStream | undefined {
  let oldest: NodeStream | undefined;
  let oldestUs = Number.POSITIVE_INFINITY;
  for (const stream of streams) {
    if (stream.packet === undefined || stream.packet.timeUs + stream.shiftUs >= oldestUs) continue;
    oldest = stream;
    oldestUs = stream.packet.timeUs + stream.shiftUs;
  }
  return oldest;
}

/** Describes the time span of a node's packets, their gaps, and the node's clock. */
function notesOf({ node, head, offset, shiftUs }: NodeStream): string[] {
  const time = (timeUs: number): string => new Date((timeUs + shiftUs) / 1_000).toISOString();
  const ms = (us: number): string => `${(Math.abs(us) / 1_000).toFixed(1)} ms`;
  const startUs = head.gaps.find(({ ring }) => ring === 'all')?.untilUs;
  const limit = startUs === undefined ? '' : ', and has no older packets';
  const notes = [`covers ${time(startUs ?? head.fromUs)} to ${time(head.toUs)}${limit}`];
  for (const { ring, untilUs } of head.gaps.filter(({ ring }) => ring !== 'all')) {
    notes.push(`lacks ${RING_CONTENTS.get(ring) ?? ring} before ${time(untilUs)}`);
  }
  if (shiftUs !== 0) {
    const way = offset.aheadUs > 0 ? 'ahead' : 'behind';
    notes.push(
      `clock is ${ms(shiftUs)} ${way}, times are corrected to within ${ms(offset.errorUs)}`,
    );
  } else if (!node.isSelf) {
    notes.push(`clock differs by at most ${ms(Math.abs(offset.aheadUs) + offset.errorUs)}`);
  }
  return [`${node.name}: ${notes.join('; ')}`];
}
