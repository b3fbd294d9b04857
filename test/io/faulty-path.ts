import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';

/** Proxy for a unix socket with faults that a test controls. Test teardown removes the proxy. */
export class FaultyPath {
  /** Proxy address in the form `unix:/PATH`, like the target's address. */
  readonly url: string;
  readonly #sockets = new Set<Socket>();
  #isMute = false;
  #isCut = false;

  private constructor(url: string) {
    this.url = url;
  }

  static async open(t: Pick<Test, 'teardown'>, target: string): Promise<FaultyPath> {
    const directory = mkdtempSync(join(tmpdir(), 'weft-path-'));
    const socketPath = join(directory, 'socket');
    const path = new FaultyPath(`unix:${socketPath}`);
    const server = createServer((client) => path.#join(client, target.slice('unix:'.length)));
    server.listen(socketPath);
    await once(server, 'listening');
    t.teardown(() => {
      path.cut();
      server.close();
      rmSync(directory, { recursive: true, force: true });
    });
    return path;
  }

  /** Drops all responses from now on. Requests still reach the target. */
  mute(): void {
    this.#isMute = true;
  }

  /** Closes all connections and refuses new connections. */
  cut(): void {
    this.#isCut = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Closes all connections and clears all faults, so new connections work normally. */
  mend(): void {
    this.cut();
    this.#isCut = false;
    this.#isMute = false;
  }

  #join(client: Socket, target: string): void {
    if (this.#isCut) return void client.destroy();
    const server = connect(target);
    for (const [socket, other] of [
      [client, server],
      [server, client],
    ] as const) {
      this.#sockets.add(socket);
      socket.on('error', () => {}); // A 'close' event follows.
      socket.on('close', () => {
        this.#sockets.delete(socket);
        other.destroy();
      });
    }
    client.on('data', (chunk) => server.write(chunk));
    server.on('data', (chunk) => this.#isMute || client.write(chunk));
  }
}
