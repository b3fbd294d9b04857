// Models the network stack of a task's namespace, and of the outside host.
import type { Socket as UdpSocket } from 'node:dgram';
import { EventEmitter } from 'node:events';
import type { Socket, TcpNetConnectOpts } from 'node:net';
import type { ClientSockets } from '../faults/client-flows.ts';
import { ACK, RST, type Segment, SYN, TCP, UDP } from './guest-frames.ts';
import { type Ends, resetOf, reversed, type TcpHost, TcpSocket } from './guest-tcp.ts';
import { type Process, standIn } from './world.ts';

/** Way out of a stack. */
export interface Uplink {
  sourceFor(destination: string): string;
  send(segment: Segment): void;
}

function keyOf({ source, sourcePort, destination, destinationPort }: Ends): string {
  return `${sourcePort} ${destinationPort} ${destination} ${source}`;
}

/** Sockets of one namespace. A program's code runs in the events of its machine's kernel. */
export class GuestStack implements TcpHost {
  readonly kernel: Process;
  readonly connections: Map<string, TcpSocket> = new Map();
  readonly listeners: Map<number, (socket: TcpSocket) => void> = new Map();
  readonly datagramPorts: Map<number, (datagram: Segment) => void> = new Map();
  /** Number of sent segments with data, which outlier detection reads. */
  sentSegments = 0;
  readonly #uplink: Uplink;

  constructor(kernel: Process, uplink: Uplink) {
    this.kernel = kernel;
    this.#uplink = uplink;
  }

  send(segment: Segment): void {
    if (segment.protocol === TCP && segment.data !== '') this.sentSegments += 1;
    this.#uplink.send(segment);
  }

  forget(socket: TcpSocket): void {
    const key = keyOf(socket.ends);
    if (this.connections.get(key) === socket) this.connections.delete(key);
  }

  receive(segment: Segment): void {
    if (segment.protocol === UDP) this.datagramPorts.get(segment.destinationPort)?.(segment);
    else this.#receiveTcp(segment);
  }

  #receiveTcp(segment: Segment): void {
    const { destinationPort, flags } = segment;
    const ends = reversed(segment);
    const known = this.connections.get(keyOf(ends));
    const isSyn = (flags & (SYN | ACK | RST)) === SYN;
    const accept = this.listeners.get(destinationPort);
    if (known !== undefined && !(isSyn && known.state === 'time-wait')) known.receive(segment);
    else if (isSyn && accept !== undefined) {
      const socket = new TcpSocket(this, ends, segment);
      this.connections.set(keyOf(ends), socket);
      socket.once('connect', () => accept(socket));
    } else if ((flags & RST) === 0) this.send(resetOf(segment));
  }

  /** Reports that a sent segment has not arrived. */
  unreachable(sent: Segment, code: string): void {
    if (sent.protocol === TCP) this.connections.get(keyOf(sent))?.unreachable(code);
  }

  /** Closes all sockets, as the exit of the namespace's only program does. */
  closeAll(): void {
    this.listeners.clear();
    this.datagramPorts.clear();
    for (const socket of [...this.connections.values()]) socket.destroy();
  }

  /** Returns the sockets of a client that runs as `process`. */
  socketsOf(process: Process, resolve: ClientSockets['resolve']): ClientSockets {
    return {
      connect: (options) => this.#connect(process, options),
      createSocket: () => this.#createSocket(process),
      resolve,
    };
  }

  #connect(process: Process, { host = '', port, localAddress, localPort = 0 }: TcpNetConnectOpts) {
    const source = localAddress ?? this.#uplink.sourceFor(host);
    const ends = { source, sourcePort: localPort, destination: host, destinationPort: port };
    const socket = new TcpSocket(this, ends);
    this.connections.set(keyOf(ends), socket);
    const handle = standIn<Socket>({
      localAddress: source,
      write: (data: string) => socket.write(data),
      destroy: () => socket.destroy(),
      on(event: string, listener: (value: unknown) => void) {
        socket.on(event, (value) => process.after(0, () => listener(value)));
        return handle;
      },
    });
    return handle;
  }

  #createSocket(process: Process): UdpSocket {
    const socket = new EventEmitter();
    let own: { readonly port: number; readonly address: string | undefined };
    const members = standIn<UdpSocket>({
      bind: (port: number, address?: string) => {
        own = { port, address };
        this.datagramPorts.set(port, ({ data, source }) =>
          process.after(0, () => socket.emit('message', data, { address: source })),
        );
        return socket;
      },
      send: (data: string, destinationPort: number, destination: string) => {
        const source = own.address ?? this.#uplink.sourceFor(destination);
        const ends = { source, sourcePort: own.port, destination, destinationPort };
        this.send({ protocol: UDP, ...ends, seq: 0, ack: 0, flags: 0, data });
      },
      close: () => this.datagramPorts.delete(own.port),
    });
    return Object.assign(socket, members);
  }
}
