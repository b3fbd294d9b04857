import { rm } from 'node:fs/promises';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';

/**
 * Request handler that returns a status and a body. The body is sent as JSON unless it is a byte
 * array.
 */
export type FakeRoute = (request: {
  readonly method: string;
  readonly path: string;
  readonly query: URLSearchParams;
  readonly body: unknown;
}) => readonly [status: number, body: unknown];

/** Fake Docker Engine on a unix socket, with responses that the test defines. */
export class FakeEngine {
  readonly socketPath: string;
  /** Handler for all requests except pings and event streams. */
  route: FakeRoute = () => [404, { message: 'page not found' }];
  /** Highest API version that the engine supports. */
  apiVersion = '1.51';
  /** Received requests in order, without the version prefix, such as `GET /containers/json`. */
  readonly asked: string[] = [];
  /**
   * API versions of the received requests. An empty string stands for a request without a version.
   */
  readonly versions: Set<string> = new Set();
  /** True if the engine takes requests, and never answers them. */
  hangs = false;
  readonly #streams = new Set<ServerResponse>();
  readonly #sockets = new Set<Socket>();
  #server: Server | undefined;

  constructor(socketPath: string) {
    this.socketPath = socketPath;
  }

  async start(): Promise<void> {
    const server = createServer((request, response) => void this.#answer(request, response));
    this.#server = server;
    server.on('connection', (socket) => {
      this.#sockets.add(socket);
      socket.once('close', () => this.#sockets.delete(socket));
    });
    await rm(this.socketPath, { force: true });
    await new Promise<void>((resolve) => server.listen(this.socketPath, resolve));
  }

  /** Closes all connections and removes the socket. */
  async stop(): Promise<void> {
    const server = this.#server;
    this.#server = undefined;
    for (const socket of this.#sockets) socket.destroy();
    if (server !== undefined) await new Promise((resolve) => server.close(resolve));
  }

  /** Number of open event streams. */
  get followers(): number {
    return this.#streams.size;
  }

  /** Sends an event to all open event streams. */
  tell(
    Type: string,
    Action: string,
    ID: string,
    Attributes: Readonly<Record<string, string>> = {},
  ): void {
    const line = `${JSON.stringify({ Type, Action, Actor: { ID, Attributes } })}\n`;
    for (const stream of this.#streams) stream.write(line);
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (this.hangs) return;
    const { pathname, searchParams: query } = new URL(request.url ?? '/', 'http://docker');
    const method = request.method ?? 'GET';
    if (pathname === '/_ping') {
      response.writeHead(200, { 'api-version': this.apiVersion }).end('OK');
      return;
    }
    const [, version = '', path = ''] = /^(?:\/v([\d.]+))?(\/.*)$/.exec(pathname) ?? [];
    this.versions.add(version);
    this.asked.push(`${method} ${path}`);
    if (path === '/events') {
      this.#streams.add(response);
      response.once('close', () => this.#streams.delete(response));
      response.writeHead(200, { 'content-type': 'application/json' }).flushHeaders();
      return;
    }
    let text = '';
    for await (const chunk of request) text += chunk;
    const body: unknown = text === '' ? undefined : JSON.parse(text);
    const [status, answer] = this.route({ method, path, query, body });
    response.writeHead(status, { 'content-type': 'application/json' });
    if (answer instanceof Uint8Array) response.end(answer);
    else response.end(answer === undefined ? '' : JSON.stringify(answer));
  }
}
