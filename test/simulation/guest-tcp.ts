// Models a TCP connection of Linux, with its timeouts, for messages that fit into one segment.
import { EventEmitter } from 'node:events';
import { ACK, FIN, RST, type Segment, SYN, TCP } from './guest-frames.ts';
import { type Process, systemError, type Timer } from './world.ts';

/** Timeouts of each SYN since Linux 6.5, of each SYN-ACK, and of any other segment. */
const SYN_TIMEOUTS_MS = [1, 1, 1, 1, 1, 2, 4, 8, 16, 32, 64].map((s) => s * 1_000);
const SYN_ACK_TIMEOUTS_MS = [1, 2, 4, 8, 16, 32].map((s) => s * 1_000);
const TIMEOUTS_MS = Array.from({ length: 16 }, (_, count) => Math.min(120_000, 200 * 2 ** count));
/** Duration of TIME_WAIT, and of an orphan's FIN_WAIT2. */
const LINGER_MS = 60_000;
/** Minimum interval between answers to invalid segments without data (`tcp_invalid_ratelimit`). */
const CHALLENGE_MS = 500;
const WINDOW = 65_535;

export type Ends = Pick<Segment, 'source' | 'destination' | 'sourcePort' | 'destinationPort'>;

export interface TcpHost {
  readonly kernel: Process;
  send(segment: Segment): void;
  forget(socket: TcpSocket): void;
}

/** Returns the reset with which a host answers a segment of no connection (RFC 9293 3.10.7.1). */
export function resetOf(to: Segment): Segment {
  const hasAck = (to.flags & ACK) !== 0;
  return {
    protocol: TCP,
    ...reversed(to),
    seq: hasAck ? to.ack : 0,
    ack: hasAck ? 0 : to.seq + lengthOf(to),
    flags: hasAck ? RST : RST | ACK,
    data: '',
  };
}

export function reversed({ source, destination, sourcePort, destinationPort }: Ends): Ends {
  return {
    source: destination,
    destination: source,
    sourcePort: destinationPort,
    destinationPort: sourcePort,
  };
}

function lengthOf({ flags, data }: Pick<Segment, 'flags' | 'data'>): number {
  return data.length + (flags & (SYN | FIN) ? 1 : 0);
}

/** Connection with the events of Node's socket: `connect`, `data`, `end` and `error`. */
export class TcpSocket extends EventEmitter {
  readonly ends: Ends;
  state: 'syn-sent' | 'syn-received' | 'open' | 'time-wait' | 'gone' = 'syn-sent';
  /** True once the program has closed the socket. */
  isClosed = false;
  readonly #host: TcpHost;
  #sendNext: number;
  #receiveNext = 0;
  #hasGotFin = false;
  #owesAck = false;
  #challengedMs = -CHALLENGE_MS;
  readonly #unacked: { readonly seq: number; readonly flags: number; readonly data: string }[] = [];
  #timer: Timer | undefined;

  /** @param syn - Makes this the server's end. */
  constructor(host: TcpHost, ends: Ends, syn?: Segment) {
    super();
    this.#host = host;
    this.ends = ends;
    this.#sendNext = (Math.random() * 2 ** 32) | 0;
    if (syn !== undefined) {
      this.state = 'syn-received';
      this.#receiveNext = (syn.seq + 1) | 0;
    }
    this.#transmit(syn === undefined ? SYN : SYN | ACK, '');
  }

  get localAddress(): string {
    return this.ends.source;
  }

  /** True until the program has closed the socket, and the peer has all its data. */
  get isInUse(): boolean {
    return !this.isClosed || this.#unacked.length > 0;
  }

  write(data: string): void {
    if (this.state === 'open' && !this.isClosed) this.#transmit(ACK, data);
  }

  destroy(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    if (this.state === 'open') this.#transmit(FIN | ACK, '');
    else this.#forget();
  }

  /** Ends a handshake, for which the kernel has found no neighbor or has got an ICMP error. */
  unreachable(code: string): void {
    if (this.state === 'syn-sent') this.#fail(code);
  }

  receive(segment: Segment): void {
    const { flags, seq } = segment;
    const ahead = (seq - this.#receiveNext) | 0;
    if (this.state === 'syn-sent') this.#receiveFirst(segment);
    else if (flags & RST) {
      if (ahead === 0) this.#fail('ECONNRESET');
      else if (ahead > 0 && ahead < WINDOW) this.#challenge();
    } else if (flags & SYN && this.state === 'syn-received' && ahead === -1) {
      this.#emit(this.#unacked[0]!);
    } else if (flags & SYN) this.#challenge();
    else if (ahead >= WINDOW || ahead + lengthOf(segment) < 0) {
      if (lengthOf(segment) === 0) this.#challenge();
      else this.#acknowledge();
    } else if (this.#takeAck(segment)) this.#takeData(segment, ahead);
  }

  #receiveFirst(segment: Segment): void {
    const { flags, seq, ack } = segment;
    if ((flags & ACK) === 0) return;
    if (ack !== this.#sendNext) {
      if ((flags & RST) === 0) this.#host.send(resetOf(segment));
    } else if (flags & RST) this.#fail('ECONNREFUSED');
    else if (flags & SYN) {
      this.state = 'open';
      this.#receiveNext = (seq + 1) | 0;
      this.#takeAck(segment);
      this.#acknowledge();
      this.emit('connect');
    }
  }

  /** Returns false if the segment is to be dropped. */
  #takeAck(segment: Segment): boolean {
    const { flags, ack } = segment;
    if ((flags & ACK) === 0) return false;
    if (this.state === 'syn-received' && ack !== this.#sendNext) {
      this.#host.send(resetOf(segment));
      return false;
    }
    if (((ack - this.#sendNext) | 0) > 0) return false;
    const unacked = this.#unacked;
    const before = unacked.length;
    while (unacked[0] && ((unacked[0].seq + lengthOf(unacked[0]) - ack) | 0) <= 0) unacked.shift();
    if (this.state === 'syn-received') {
      this.state = 'open';
      this.emit('connect');
    }
    if (unacked.length < before) this.#arm(0);
    return this.state !== 'gone';
  }

  #takeData(segment: Segment, ahead: number): void {
    const { flags, data } = segment;
    if (lengthOf(segment) === 0) return;
    this.#owesAck = true;
    if (ahead === 0 && data !== '' && this.isClosed) {
      this.#host.send(resetOf(segment));
      this.#forget();
      return;
    }
    if (ahead === 0) {
      this.#receiveNext = (this.#receiveNext + lengthOf(segment)) | 0;
      this.#hasGotFin ||= (flags & FIN) !== 0;
      if (data !== '') this.emit('data', data);
      if (flags & FIN && this.isClosed) this.state = 'time-wait';
      else if (flags & FIN) this.emit('end');
    }
    if (this.#owesAck) this.#acknowledge();
  }

  #transmit(flags: number, data: string): void {
    const sent = { seq: this.#sendNext, flags, data };
    this.#sendNext = (this.#sendNext + lengthOf(sent)) | 0;
    if (this.#unacked.push(sent) === 1) this.#arm(0);
    this.#emit(sent);
  }

  /** Sets the timer of the oldest unacknowledged segment, or of a closed socket's end. */
  #arm(retries: number): void {
    const { kernel } = this.#host;
    const [oldest] = this.#unacked;
    this.#timer?.cancel();
    if (oldest === undefined) {
      if (!this.isClosed) return;
      if (this.#hasGotFin && this.state !== 'time-wait') this.#forget();
      else this.#timer = kernel.plainly(LINGER_MS, () => this.#forget());
      return;
    }
    const ofSyn = oldest.flags & ACK ? SYN_ACK_TIMEOUTS_MS : SYN_TIMEOUTS_MS;
    const timeouts = oldest.flags & SYN ? ofSyn : TIMEOUTS_MS;
    this.#timer = kernel.plainly(timeouts[retries]!, () => {
      if (retries + 1 === timeouts.length) return this.#fail('ETIMEDOUT');
      this.#emit(oldest);
      this.#arm(retries + 1);
    });
  }

  #challenge(): void {
    const { nowMs } = this.#host.kernel.world;
    if (nowMs - this.#challengedMs < CHALLENGE_MS) return;
    this.#challengedMs = nowMs;
    this.#acknowledge();
  }

  #acknowledge(): void {
    this.#emit({ seq: this.#sendNext, flags: ACK, data: '' });
  }

  #emit({ seq, flags, data }: Pick<Segment, 'seq' | 'flags' | 'data'>): void {
    const { source, destination, sourcePort, destinationPort } = this.ends;
    const ack = this.#receiveNext;
    this.#owesAck = false;
    this.#host.send({
      protocol: TCP,
      source,
      destination,
      sourcePort,
      destinationPort,
      seq,
      ack,
      flags,
      data,
    });
  }

  #fail(code: string): void {
    const isAwaited = !this.isClosed && this.state !== 'syn-received';
    this.#forget();
    if (isAwaited) this.emit('error', systemError(code));
  }

  #forget(): void {
    this.state = 'gone';
    this.isClosed = true;
    this.#timer?.cancel();
    this.#host.forget(this);
  }
}
