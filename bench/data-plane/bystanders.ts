import type { ChildProcess } from 'node:child_process';
import { setTimeout as delay } from 'node:timers/promises';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import { Lines } from '../../test/support/lab/lines.ts';
import type { Path } from '../ground.ts';
import { withLoad } from '../iperf.ts';
import { type Measurement, SMALL_DATAGRAM_BYTES } from '../measurements.ts';

const SCRIPT = new URL('./udp-stream.ts', import.meta.url).pathname;
const FLOOD_FLAGS = ['-u', '-b', '0', '-l', String(SMALL_DATAGRAM_BYTES)];
/** Timeout for datagrams that are still in queues after the flood. */
const DRAIN_MS = 500;

/**
 * Datagrams that two other tasks lose during a flood of small datagrams. One stream of the other
 * tasks starts before the flood, and a new stream starts during the flood.
 */
export const BYSTANDER_LOSS: Measurement = {
  figures: [
    { name: 'flood-others-lost', unit: 'packets', isTotal: true },
    { name: 'flood-others-lost-new', unit: 'packets', isTotal: true },
  ],
  run: async (lab, path, seconds) => {
    const { bystanders } = path;
    if (bystanders === undefined) throw new Error('expected a path with two other tasks');
    const early = new Stream(lab, bystanders, 7001);
    const late = new Stream(lab, bystanders, 7002);
    try {
      await Promise.all([early.ready(), late.ready()]);
      await early.start();
      await withLoad(lab, path, FLOOD_FLAGS, async () => {
        await Promise.all([late.start(), delay(seconds * 1_000)]);
        await Promise.all([early.stop(), late.stop()]);
      });
      await delay(DRAIN_MS);
      return [await early.lost(), await late.lost()];
    } finally {
      early.close();
      late.close();
    }
  },
};

/** Sender and receiver of one stream of udp-stream.ts. */
class Stream {
  readonly #sender: End;
  readonly #receiver: End;
  #sent = 0;

  constructor(lab: Lab, { from, to, address }: Path, port: number) {
    this.#sender = startEnd(lab, from, ['send', String(port), address]);
    this.#receiver = startEnd(lab, to, ['count', String(port)]);
  }

  async ready(): Promise<void> {
    await Promise.all([this.#sender.lines.next(), this.#receiver.lines.next()]);
  }

  /** Starts the stream and waits until the stream is established. */
  async start(): Promise<void> {
    await step(this.#sender);
  }

  async stop(): Promise<void> {
    this.#sent = Number(await step(this.#sender));
  }

  async lost(): Promise<number> {
    return this.#sent - Number(await step(this.#receiver));
  }

  close(): void {
    for (const { child } of [this.#sender, this.#receiver]) child.kill('SIGKILL');
  }
}

interface End {
  readonly child: ChildProcess;
  readonly lines: Lines;
}

function startEnd(lab: Lab, netns: string | LabHost, args: readonly string[]): End {
  const child = lab.spawn(netns, [process.execPath, SCRIPT, ...args]);
  return { child, lines: new Lines(child) };
}

function step({ child, lines }: End): Promise<string> {
  child.stdin?.write('\n');
  return lines.next();
}
