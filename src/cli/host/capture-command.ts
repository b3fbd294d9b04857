import { randomUUID } from 'node:crypto';
import type { CaptureQuery } from '../common/agent-client.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { duration, integer, nonEmpty } from '../common/values.ts';

/** Minimum and maximum number of bytes to capture per frame. The minimum is one Ethernet header. */
const SNAPLEN_MIN = 14;
const SNAPLEN_MAX = 262_144;

interface CaptureOptions {
  readonly peer?: string;
  readonly task?: string;
  readonly snaplen?: number;
  readonly count?: number;
  /** Duration of the packet capture in nanoseconds. */
  readonly duration?: number;
}

/** Defines `weft capture`. */
export function fillCapture(command: WeftCommand, cli: Cli): void {
  command
    .argument('<network>', 'Network name or ID')
    .option('--peer <node|address>', 'Capture only frames to or from this node', nonEmpty)
    .option('--task <task>', 'Capture only frames that this local task sends or receives', nonEmpty)
    .option(
      '-s, --snaplen <bytes>',
      'Capture at most this many bytes of each frame',
      integer(SNAPLEN_MIN, SNAPLEN_MAX),
    )
    .option('-c, --count <n>', 'Stop after this many frames', integer(1))
    .option('--duration <time>', 'Stop after this time, such as 30s', duration)
    .addHelpText(
      'after',
      '\nWrites pcapng to standard output: weft capture web | wireshark -k -i -\n',
    )
    .action((network: string, options: CaptureOptions) => capture(cli, network, options));
}

async function capture(cli: Cli, network: string, options: CaptureOptions): Promise<void> {
  const { terminal } = cli;
  if (terminal.isInteractive) {
    throw refused(
      'Cannot write a capture to a terminal: send it to a program, as in ' +
        `"weft capture ${network} | wireshark -k -i -", or to a file`,
    );
  }
  const client = cli.client();
  const id = randomUUID();
  const blocks = new CaptureBlocks();
  const chunks = await client.capture(id, toQuery(network, options));
  const restore = terminal.onInterrupt(() => {
    restore(); // A second Ctrl-C exits without waiting for the agent.
    client.endCapture(id).catch(() => {}); // Ignore errors: the capture may have ended.
  });
  try {
    for await (const chunk of chunks) {
      terminal.writeBytes(blocks.push(chunk));
      await terminal.drained();
    }
  } finally {
    restore();
  }
  terminal.writeError(`${blocks.frames} frames captured, ${blocks.dropped} dropped\n`);
}

function toQuery(network: string, options: CaptureOptions): CaptureQuery {
  const { peer, task, snaplen, count } = options;
  if (peer !== undefined && task !== undefined) {
    throw usageError('Cannot use --peer together with --task: expected one of them');
  }
  if (options.duration === 0) throw usageError('Cannot use --duration 0: expected a longer time');
  const durationMs = options.duration === undefined ? undefined : Math.ceil(options.duration / 1e6);
  return { network, peer, task, snaplen, count, durationMs };
}

// Block types and option codes of pcapng that the CLI reads. The agent writes pcapng in
// little-endian byte order.
const ENHANCED_PACKET = 6;
const INTERFACE_STATISTICS = 5;
const ISB_IFDROP = 5;
/** Size of the type and length fields that begin a pcapng block. */
const BLOCK_HEADER_BYTES = 8;
/**
 * Offset of the options in a pcapng statistics block, after the block header, interface ID and
 * timestamp.
 */
const STATISTICS_OPTIONS = 20;
const OPTION_HEADER_BYTES = 4;

/**
 * Splitter that cuts a pcapng stream into whole blocks and counts frames and drops. An interrupted
 * capture therefore still yields a readable file.
 */
export class CaptureBlocks {
  /** Number of captured Ethernet frames in the pcapng blocks received so far. */
  frames = 0;
  /**
   * Number of frames missing from the capture because the agent's buffer was full. The agent
   * reports the number when the capture ends.
   */
  dropped = 0;
  /**
   * Buffer for the incomplete last pcapng block. The buffer is BOUNDED by the size of one block.
   */
  #rest = new Uint8Array(0);

  /** Appends a chunk of the pcapng stream and returns the pcapng blocks that are now complete. */
  push(chunk: Uint8Array): Uint8Array {
    const bytes = this.#rest.length === 0 ? chunk : concatenate(this.#rest, chunk);
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    let at = 0;
    while (at + BLOCK_HEADER_BYTES <= bytes.length) {
      const length = view.getUint32(at + 4, true);
      if (at + length > bytes.length || length < BLOCK_HEADER_BYTES) break;
      this.#count(view, at, length);
      at += length;
    }
    this.#rest = bytes.slice(at);
    return bytes.subarray(0, at);
  }

  #count(view: DataView, at: number, length: number): void {
    const type = view.getUint32(at, true);
    if (type === ENHANCED_PACKET) this.frames += 1;
    if (type !== INTERFACE_STATISTICS) return;
    const end = at + length - OPTION_HEADER_BYTES;
    for (let option = at + STATISTICS_OPTIONS; option < end; ) {
      const code = view.getUint16(option, true);
      const bytes = view.getUint16(option + 2, true);
      const value = option + OPTION_HEADER_BYTES;
      if (code === ISB_IFDROP) this.dropped += Number(view.getBigUint64(value, true));
      option = value + ((bytes + 3) & ~3);
    }
  }
}

function concatenate(first: Uint8Array, second: Uint8Array): Uint8Array {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}
