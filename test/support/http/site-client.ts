import { once } from 'node:events';
import { Agent, type ClientRequest, type IncomingHttpHeaders, request } from 'node:http';
import { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import {
  connect,
  createSecureContext,
  type PeerCertificate,
  type SecureContext,
  type TLSSocket,
} from 'node:tls';
import { AF_INET, SOCK_NONBLOCK, SOCK_STREAM } from '../../../src/io/linux/kernel-constants.ts';
import { openWanted } from '../../../src/io/linux/run-in-netns.ts';
import { eventually, type LabAgent } from '../lab/cluster.ts';
import type { LabHost } from '../lab/lab.ts';
import { inNetns } from '../lab/own-netns.ts';

export const SITE_PORT = 3000;
export const SITE_COMMAND: readonly string[] = [
  process.execPath,
  new URL('./site-server.mjs', import.meta.url).pathname,
  String(SITE_PORT),
];
const TIMEOUT_MS = 40_000;

/** Response, with the fields of `site-server.mjs` if that has answered. */
export interface SiteReply {
  readonly status: number;
  readonly responseHeaders: IncomingHttpHeaders;
  readonly body: string;
  readonly task?: string;
  readonly service?: string;
  readonly version?: string;
  readonly url?: string;
  readonly headers?: IncomingHttpHeaders;
  readonly bytes?: number;
  readonly peer?: string;
}

export interface SiteRequest {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
}

/** Creates a service of `site-server.mjs`, and waits until it runs. */
export async function createSite(manager: LabAgent, name: string, ...flags: string[]) {
  const quick = ['--update-monitor', '500ms', '--rollback-monitor', '500ms'];
  const create = ['service', 'create', '--runtime', 'process', '--name', name, ...quick];
  return await manager.weft(...create, ...flags, ...SITE_COMMAND);
}

/** HTTP/1.1 client in the test's process, with sockets on a lab host. It keeps its connections. */
export class SiteClient {
  /** Number of connections that the client has opened. */
  connections = 0;
  readonly #agents = new Map<string, Agent>();
  readonly #netns: string;
  readonly #address: string;
  readonly #options: { readonly ca?: string; readonly source?: string };
  #secureContext: SecureContext | undefined;

  /**
   * @param address - IPv4 address to which every host name leads.
   * @param options - Trusted roots in PEM, and the client's own address.
   */
  constructor(
    from: LabHost | string,
    address: string,
    options: { readonly ca?: string; readonly source?: string } = {},
  ) {
    this.#netns = `/run/netns/${typeof from === 'string' ? from : from.netns}`;
    this.#address = address;
    this.#options = options;
  }

  /** Opens a connection, with TLS for `servername`. */
  async connect(
    port: number,
    servername?: string,
    protocols?: string[],
  ): Promise<Socket | TLSSocket> {
    const { ca, source } = this.#options;
    const tcp = { domain: AF_INET, type: SOCK_STREAM | SOCK_NONBLOCK, protocol: 0 };
    const { fds } = inNetns(this.#netns, () => openWanted({ kind: 'socket', ...tcp }));
    const socket = new Socket({ fd: fds[0]! });
    this.connections += 1;
    socket.connect({ port, host: this.#address, ...(source && { localAddress: source }) });
    await once(socket, 'connect', { signal: AbortSignal.timeout(TIMEOUT_MS) }).catch((error) => {
      socket.destroy();
      throw error;
    });
    if (servername === undefined) return socket;
    this.#secureContext ??= createSecureContext({ ca });
    const secureContext = this.#secureContext;
    const secured = connect({ socket, servername, secureContext, ALPNProtocols: protocols });
    await once(secured, 'secureConnect');
    return secured;
  }

  /** Returns the verified certificate of a host, from a new connection. */
  async certificate(host: string): Promise<PeerCertificate> {
    const socket = (await this.connect(443, host)) as TLSSocket;
    const certificate = socket.getPeerCertificate();
    socket.destroy();
    return certificate;
  }

  /** Starts a request, which the caller ends. The path stays as written. */
  open(url: string, { method = 'GET', headers = {} }: SiteRequest = {}): ClientRequest {
    const { origin, host, hostname, port, protocol } = new URL(url);
    const isTls = protocol === 'https:';
    const agent = this.#agents.get(origin) ?? new Agent({ keepAlive: true });
    this.#agents.set(origin, agent);
    agent.createConnection = (_, done) => {
      this.connect(Number(port) || (isTls ? 443 : 80), isTls ? hostname : undefined).then(
        (socket) => done?.(null, socket),
        (error) => done?.(error, undefined as never),
      );
      return undefined as never;
    };
    const path = url.replace(/^\w+:\/\/[^/]*/, '') || '/';
    const signal = headers.upgrade === undefined ? AbortSignal.timeout(TIMEOUT_MS) : undefined;
    return request({ agent, method, path, headers: { host, ...headers }, signal });
  }

  async get(url: string, options: SiteRequest = {}): Promise<SiteReply> {
    const [response] = await once(this.open(url, options).end(options.body), 'response');
    const body = await text(response);
    const isSite = response.headers['content-type'] === 'application/json';
    const { statusCode: status, headers: responseHeaders } = response;
    return { ...(isSite && JSON.parse(body)), status, responseHeaders, body };
  }

  /** Repeats a request until its reply has the status. */
  until(url: string, status = 200, timeoutMs?: number): Promise<SiteReply> {
    const probe = async () => {
      const reply = await this.get(url).catch(() => undefined);
      return reply?.status === status ? reply : undefined;
    };
    return eventually(`${url} answers with ${status} at ${this.#address}`, probe, timeoutMs);
  }

  /** Opens a WebSocket, and returns a function that sends a text and returns the echo. */
  async webSocket(url: string): Promise<{ echo(sent: string): Promise<string>; close(): void }> {
    const headers = {
      connection: 'Upgrade',
      upgrade: 'websocket',
      'sec-websocket-version': '13',
      'sec-websocket-key': 'dGhlIHNhbXBsZSBub25jZQ==',
    };
    const [, socket] = await once(this.open(url, { headers }).end(), 'upgrade');
    socket.on('error', () => {});
    return {
      async echo(sent) {
        socket.write(sent);
        return String((await once(socket, 'data', { signal: AbortSignal.timeout(TIMEOUT_MS) }))[0]);
      },
      close: () => socket.destroy(),
    };
  }

  close(): void {
    for (const agent of this.#agents.values()) agent.destroy();
  }
}
