// Connection between the manager that serves the client of a command, and the node that runs the
// command. It carries Docker's frames for the three streams, and frames with JSON messages.
//
// A side sends at most a window of data that the other has not passed on. Both can therefore always
// read, so that a full pipe delays neither a change of size nor the detection of a lost peer.
import { EventEmitter, once } from 'node:events';
import type { Duplex, Writable } from 'node:stream';
import * as z from 'zod';
import { type Infer, lazy } from '../../core/schemas.ts';
import type { Scope } from '../../core/scope.ts';
import { encodeFrame, frameText, readFrames, SYSTEM } from '../../protocol/docker/docker-frames.ts';

const WINDOW_BYTES = 512 * 1024;
const DATA_BYTES_MAX = 64 * 1024;
/** Maximum of unsent bytes. Only a peer that does not read can reach it. */
const UNSENT_BYTES_MAX = 16 * WINDOW_BYTES;
const HEARTBEAT_MS = 3_000;
const SILENT_HEARTBEATS_MAX = 5;

const messageSchema = lazy(() => {
  const size = z.object({ rows: z.int(), columns: z.int() });
  return z.discriminatedUnion('kind', [
    z.object({
      kind: z.literal('run'),
      argv: z.array(z.string()),
      env: z.array(z.string()),
      user: z.string().optional(),
      directory: z.string().optional(),
      hasInput: z.boolean(),
      hasTerminal: z.boolean(),
      size: size.optional(),
      /** True if the command goes on without the connection. */
      isDetached: z.boolean(),
    }),
    z.object({ kind: z.literal('resize'), size }),
    z.object({ kind: z.literal('endInput') }),
    z.object({ kind: z.literal('started') }),
    z.object({ kind: z.literal('exited'), exitCode: z.int() }),
    z.object({ kind: z.literal('failed'), reason: z.string() }),
    /** Confirmation of data that was passed on. With 0 bytes, it is the heartbeat. */
    z.object({ kind: z.literal('taken'), bytes: z.int().min(0) }),
  ]);
});

export type ExecMessage = Infer<typeof messageSchema>;

export interface ExecData {
  readonly kind: 'data';
  readonly stream: number;
  readonly bytes: Uint8Array;
}

export class ExecChannel {
  readonly #socket: Duplex;
  readonly #window = new EventEmitter();
  /** Data that the peer, and this side, has received but not passed on. */
  #sentBytes = 0;
  #heldBytes = 0;
  #silentHeartbeats = 0;

  /** Closing `scope` closes the connection. */
  constructor(socket: Duplex, scope: Scope) {
    this.#socket = socket;
    socket.once('close', () => this.#window.emit('open'));
    const close = (): void => void socket.destroy(new Error('the agent stops'));
    if (scope.isClosed) close();
    scope.signal.addEventListener('abort', close);
    // Counting heartbeats instead of time keeps a stall of this process from blaming the peer.
    const beat = (): void => {
      this.send({ kind: 'taken', bytes: 0 });
      this.#silentHeartbeats += 1;
      if (this.#silentHeartbeats <= SILENT_HEARTBEATS_MAX) scope.after(HEARTBEAT_MS, beat);
      else
        socket.destroy(new Error(`silent for ${(HEARTBEAT_MS * SILENT_HEARTBEATS_MAX) / 1_000} s`));
    };
    scope.after(HEARTBEAT_MS, beat);
  }

  send(message: ExecMessage): void {
    this.#send(SYSTEM, JSON.stringify(message));
  }

  /** Waits for room in the window. Discards the data once the connection has ended. */
  async write(stream: number, bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length; at += DATA_BYTES_MAX) {
      const part = bytes.subarray(at, at + DATA_BYTES_MAX);
      while (this.#sentBytes + part.length > WINDOW_BYTES && !this.#socket.destroyed) {
        await once(this.#window, 'open');
      }
      this.#sentBytes += part.length;
      this.#send(stream, part);
    }
  }

  /**
   * Yields what arrives. Each piece of data must go to {@link pass}. Leaving closes the connection.
   *
   * @throws {Error} if the connection breaks, or the peer is silent or violates the protocol
   */
  async *receive(): AsyncGenerator<ExecMessage | ExecData> {
    for await (const frame of readFrames(this.#socket)) {
      const { type, payload } = frame;
      this.#silentHeartbeats = 0;
      if (type === SYSTEM) {
        const message = messageSchema.parse(JSON.parse(frameText(frame)));
        if (message.kind === 'taken') this.#release(message.bytes);
        else yield message;
      } else if (payload.length > 0) {
        this.#heldBytes += payload.length;
        if (this.#heldBytes > WINDOW_BYTES) throw new RangeError('it has sent too much at once');
        yield { kind: 'data', stream: type, bytes: payload };
      }
    }
  }

  /** Writes `data`, or its encoded form, to `target`. Without a target, discards it. */
  pass(
    data: ExecData,
    target: Writable | undefined,
    encoded: Uint8Array | string = data.bytes,
  ): void {
    const taken = (): void => {
      this.#heldBytes -= data.bytes.length;
      this.send({ kind: 'taken', bytes: data.bytes.length });
    };
    if (target?.writable === true) target.write(encoded, taken);
    else taken();
  }

  #release(bytes: number): void {
    this.#sentBytes = Math.max(0, this.#sentBytes - bytes);
    this.#window.emit('open');
  }

  #send(type: number, payload: Uint8Array | string): void {
    const socket = this.#socket;
    if (socket.writableLength > UNSENT_BYTES_MAX) socket.destroy(new Error('it does not read'));
    if (socket.writable) socket.write(encodeFrame(type, payload));
  }
}
