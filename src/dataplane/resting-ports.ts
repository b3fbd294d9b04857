import type { PacketIo } from './packet-io.ts';
import type { Port } from './port.ts';

/** Duration of a rest. One burst per rest is still more than the limits of SYNs and queries admit. */
export const REST_MS = 2;

/**
 * Ports that a packet thread leaves unread for a moment, because their tasks exceed a limit. The
 * kernel drops a flood at its full queue, at the sender's cost. Reading it would take a whole core.
 */
export class RestingPorts {
  readonly #epoll: Pick<PacketIo['epoll'], 'remove'>;
  readonly #watch: (port: Port) => void;
  /** BOUNDED by the ports. */
  readonly #ports = new Set<Port>();
  #untilMs = 0;

  /** @param watch - Makes the thread read a port again. */
  constructor(epoll: Pick<PacketIo['epoll'], 'remove'>, watch: (port: Port) => void) {
    this.#epoll = epoll;
    this.#watch = watch;
  }

  get isEmpty(): boolean {
    return this.#ports.size === 0;
  }

  add(port: Port, nowMs: number): void {
    if (this.isEmpty) this.#untilMs = nowMs + REST_MS;
    // A queue that is not watched belongs to an interface that is gone.
    if (port.reads.every((fd) => this.#epoll.remove(fd))) this.#ports.add(port);
  }

  forget(port: Port): void {
    this.#ports.delete(port);
  }

  /** Ends the rest if it is over. */
  wake(nowMs: number): void {
    if (nowMs < this.#untilMs) return;
    for (const port of this.#ports) this.#watch(port);
    this.#ports.clear();
  }
}
