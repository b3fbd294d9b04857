// Models the kernel's side of a TAP, with its neighbor table.
import { decode, encodeQuestion, encodeSegment, isIpv6, type Segment } from './guest-frames.ts';
import type { Descriptor } from './sim-data-plane.ts';
import type { Process } from './world.ts';

/** Number of questions for a neighbor, and their interval. */
const QUESTIONS = 3;
const QUESTION_MS = 1_000;
/** Time after which the use of a neighbor makes Linux ask again. */
const REACHABLE_MS = 35_000;

interface Neighbor {
  mac: number | undefined;
  confirmedMs: number;
  isAsked: boolean;
  readonly waiting: Segment[];
}

export interface Receiver {
  receive(segment: Segment): void;
  unreachable(sent: Segment, code: string): void;
}

export interface InterfaceAddresses {
  readonly mac: number;
  readonly address: string;
  readonly address6: string | undefined;
}

export class GuestInterface {
  readonly tap: Descriptor;
  readonly own: InterfaceAddresses;
  readonly #kernel: Process;
  readonly #receiver: Receiver;
  readonly #neighbors = new Map<string, Neighbor>();

  constructor(kernel: Process, tap: Descriptor, own: InterfaceAddresses, receiver: Receiver) {
    this.tap = tap;
    this.own = own;
    this.#kernel = kernel;
    this.#receiver = receiver;
    tap.receive = (frame) => this.#receive(frame as Buffer);
  }

  sourceFor(destination: string): string {
    return isIpv6(destination) ? this.own.address6! : this.own.address;
  }

  send(nextHop: string, segment: Segment): void {
    let neighbor = this.#neighbors.get(nextHop);
    if (neighbor === undefined) {
      neighbor = { mac: undefined, confirmedMs: -REACHABLE_MS, isAsked: false, waiting: [] };
      this.#neighbors.set(nextHop, neighbor);
    }
    const isStale = this.#kernel.world.nowMs - neighbor.confirmedMs >= REACHABLE_MS;
    if (isStale && !neighbor.isAsked) this.#ask(nextHop, neighbor, QUESTIONS);
    if (neighbor.mac === undefined) neighbor.waiting.push(segment);
    else this.tap.push({ bytes: encodeSegment({ from: this.own.mac, to: neighbor.mac }, segment) });
  }

  #ask(address: string, neighbor: Neighbor, left: number): void {
    neighbor.isAsked = true;
    if (left === 0) {
      this.#neighbors.delete(address);
      for (const sent of neighbor.waiting) this.#receiver.unreachable(sent, 'EHOSTUNREACH');
      return;
    }
    this.tap.push({ bytes: encodeQuestion(this.own.mac, this.sourceFor(address), address) });
    this.#kernel.plainly(
      QUESTION_MS,
      () => neighbor.isAsked && this.#ask(address, neighbor, left - 1),
    );
  }

  #receive(frame: Buffer): void {
    const received = decode(frame);
    if (received?.kind === 'segment') this.#receiver.receive(received.segment);
    else if (received?.kind === 'unreachable')
      this.#receiver.unreachable(
        received.segment,
        received.isPort ? 'ECONNREFUSED' : 'EHOSTUNREACH',
      );
    else if (received !== undefined) this.#learn(received.address, received.mac);
  }

  #learn(address: string, mac: number): void {
    const neighbor = this.#neighbors.get(address);
    if (neighbor === undefined) return;
    Object.assign(neighbor, { mac, confirmedMs: this.#kernel.world.nowMs, isAsked: false });
    for (const segment of neighbor.waiting.splice(0)) this.send(address, segment);
  }
}
