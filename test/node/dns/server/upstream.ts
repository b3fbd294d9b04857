import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { type Question, readMessage } from '../../../../src/dns/message-reader.ts';
import { MessageWriter } from '../../../../src/dns/message-writer.ts';
import { FLAG, MESSAGE_BYTES_MAX, TYPE } from '../../../../src/dns/protocol.ts';
import { StreamFrames, streamFrame } from '../../../../src/dns/stream-frames.ts';
import { reservePort } from '../../../support/unique.ts';

/**
 * Policy of the test server: the number of A records to return, or no response. A negative number
 * is truncated over UDP.
 */
export type Behavior = (question: Question) => 'silent' | number;

/**
 * Upstream DNS server for tests, on UDP and TCP of 127.0.0.1. It resolves every name to 192.0.2.1,
 * 192.0.2.2, and so on.
 */
export class TestUpstream {
  readonly address = '127.0.0.1';
  readonly #udp = createSocket('udp4');
  readonly #tcp = createServer();
  readonly #behaviour: Behavior;
  port = 0;
  udpQueries = 0;
  tcpQueries = 0;

  constructor(behaviour: Behavior = () => 1) {
    this.#behaviour = behaviour;
  }

  async start(): Promise<this> {
    this.port = await reservePort();
    await once(this.#udp.bind(this.port, this.address), 'listening');
    await once(this.#tcp.listen(this.port, this.address), 'listening');
    this.#udp.on('message', (bytes, { address, port }) => {
      this.udpQueries += 1;
      const answer = this.#answer(bytes, 'udp');
      if (answer !== undefined) this.#udp.send(answer, port, address);
    });
    this.#tcp.on('connection', (socket) => {
      const frames = new StreamFrames();
      socket.on('error', () => {});
      socket.on('data', (chunk: Uint8Array) => {
        frames.push(chunk);
        const message = frames.next();
        if (message === undefined) return;
        this.tcpQueries += 1;
        const answer = this.#answer(message, 'tcp');
        if (answer !== undefined) socket.end(streamFrame(answer));
      });
    });
    return this;
  }

  close(): void {
    this.#udp.close();
    this.#tcp.close();
  }

  #answer(bytes: Uint8Array, transport: 'udp' | 'tcp'): Uint8Array | undefined {
    const message = readMessage(bytes);
    const question = message?.questions[0];
    if (message === undefined || question === undefined) return undefined;
    const count = this.#behaviour(question);
    if (count === 'silent') return undefined;
    const isCut = count < 0 && transport === 'udp';
    const writer = new MessageWriter();
    writer.begin(
      message.header.id,
      FLAG.response | (isCut ? FLAG.truncated : 0),
      MESSAGE_BYTES_MAX,
    );
    writer.question(question.name, question.type);
    const { name, type } = question;
    for (let host = 1; !isCut && type === TYPE.a && host <= Math.abs(count); host += 1) {
      const content = { kind: 'bytes', bytes: Uint8Array.of(192, 0, 2, host) } as const;
      writer.record('answer', { name, type, ttl: 60, content });
    }
    return writer.finish();
  }
}

/** Binds a UDP port on 127.0.0.1 that never responds. */
export async function blackHole(): Promise<{ readonly port: number; close(): void }> {
  const socket = createSocket('udp4');
  socket.bind(0, '127.0.0.1');
  await once(socket, 'listening');
  const { port } = socket.address() as AddressInfo;
  return { port, close: () => socket.close() };
}
