import { randomUUID } from 'node:crypto';
import type { CaptureQuery } from './agent-client.ts';
import { refused, usageError } from './cli-error.ts';
import type { Cli, WeftCommand } from './command.ts';
import { duration, integer, nonEmpty } from './values.ts';

/** What the agent keeps of a frame, in bytes: an Ethernet header at least, a superframe at most. */
const SNAPLEN_MIN = 14;
const SNAPLEN_MAX = 262_144;

interface CaptureOptions {
  readonly peer?: string;
  readonly task?: string;
  readonly snaplen?: number;
  readonly count?: number;
  /** Nanoseconds. */
  readonly duration?: number;
}

/** Fills `capture`. */
export function fillCapture(command: WeftCommand, cli: Cli): void {
  command
    .argument('<network>', 'Name or ID of the network')
    .option('--peer <node|address>', 'Only what crosses to or from this node', nonEmpty)
    .option('--task <task>', 'Only what this task of this host sends and gets', nonEmpty)
    .option('-s, --snaplen <bytes>', 'Keep this much of a frame', integer(SNAPLEN_MIN, SNAPLEN_MAX))
    .option('-c, --count <n>', 'End after so many frames', integer(1))
    .option('--duration <time>', 'End after this time, such as 30s', duration)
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
    restore(); // a second Ctrl-C does not wait for the agent
    client.endCapture(id).catch(() => {}); // a capture that has ended is what was asked for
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

// The blocks and options of pcapng that are looked at here; all is little-endian, as the agent writes it.
const ENHANCED_PACKET = 6;
const INTERFACE_STATISTICS = 5;
const ISB_IFDROP = 5;
/** Type and length. */
const BLOCK_HEADER_BYTES = 8;
/** Block header, interface, time. */
const STATISTICS_OPTIONS = 20;
const OPTION_HEADER_BYTES = 4;

/**
 * Cuts a stream of pcapng into whole blocks, so that a capture that breaks off is still a file that can be read,
 * and counts what is in it.
 */
export class CaptureBlocks {
  /** Frames in all blocks until now. */
  frames = 0;
  /** Frames that the agent had no room for. Known at the end of a capture. */
  dropped = 0;
  /** BOUNDED by one block: a frame and its options. */
  #rest = new Uint8Array(0);

  /** Adds what came. @returns the blocks that are whole now */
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
