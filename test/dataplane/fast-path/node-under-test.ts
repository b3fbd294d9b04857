import { TCP_ACK, TCP_SYN } from '../../../src/core/net/packet.ts';
import type { Delivery, Side, TestThread } from './thread.ts';
import { type Direction, frameOf, mssOption, replyTo } from './traffic.ts';
import type { Wiring } from './wiring.ts';

/** Agent behind the real programs, or without a fast path if `wiring` is absent. */
export class NodeUnderTest {
  readonly thread: TestThread;
  /** Number of packets that have reached the agent. */
  misses = 0;
  readonly #wiring: Wiring | undefined;

  constructor(thread: TestThread, wiring?: Wiring) {
    this.thread = thread;
    this.#wiring = wiring;
  }

  /** Returns the frames that leave the node because of one frame. */
  send(from: Side, frame: Uint8Array): Delivery[] {
    this.#wiring?.send(from, frame);
    const arrival = this.#wiring?.receive() ?? { to: from, frame, isMiss: true };
    if (!arrival.isMiss) return [{ to: arrival.to, frame: arrival.frame }];
    this.misses += 1;
    return this.thread.handle(arrival.to, arrival.frame);
  }

  /** Sends the SYN, SYN-ACK and ACK of a connection. Returns the direction of the replies. */
  connect(forward: Direction): Direction {
    const tcpOptions = mssOption(1_200);
    const [syn] = this.send(forward.sender, frameOf(forward, { tcpFlags: TCP_SYN, tcpOptions }));
    if (syn === undefined) throw new Error('The switch has not forwarded the SYN');
    const reply = replyTo(syn);
    this.send(
      reply.sender,
      frameOf(reply, { tcpFlags: TCP_SYN | TCP_ACK, tcpOptions, sequence: 7 }),
    );
    this.send(forward.sender, frameOf(forward, { acknowledgment: 8 }));
    return reply;
  }

  /** Checks whether the programs forward a segment. */
  hits(direction: Direction, tcpFlags: number = TCP_ACK): boolean {
    const before = this.misses;
    this.send(direction.sender, frameOf(direction, { tcpFlags }));
    return this.misses === before;
  }
}
