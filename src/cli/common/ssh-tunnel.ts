// The agent closes each connection after one request, and a login for each would be slow or ask for
// the password again. One `ssh` process therefore carries HTTP/2, with a CONNECT stream for each
// connection (RFC 9113 8.5). Such a stream has its own flow control, and can be half-closed.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  type ClientHttp2Session,
  connect,
  type Http2Session,
  type IncomingHttpHeaders,
  performServerHandshake,
  type ServerHttp2Stream,
} from 'node:http2';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { errorText } from '../../core/coded-error.ts';
import { shellCommand } from '../../core/shell-words.ts';
import { HttpError, type Tunnel } from '../../io/http/http-client.ts';

/** Parts of `ssh://[user@]host[:port][/socket]`. Absent ones come from the configurations. */
export interface SshTarget {
  readonly url: string;
  readonly host: string;
  readonly user: string | undefined;
  readonly port: string | undefined;
  readonly socket: string | undefined;
}

/**
 * Script that starts `ssh` on descriptor 3, a socket for both directions. Ctrl-C reaches the whole
 * process group, but a command may need the connection to clean up, so `ssh` must ignore it.
 */
const START_SSH = `command -v ssh >/dev/null || { echo 'this machine has no ssh in its PATH' >&2; exit 1; }
trap '' INT; exec ssh "$@" <&3 >&3 3>&-`;
/** Timeout for the TCP connection, as in Docker. */
const CONNECT_TIMEOUT_S = 30;
/** Exit code of a shell that does not find a command. */
const NOT_FOUND = 127;
/** Number of characters at the end of the errors of `ssh` that a message quotes. */
const ERROR_CHARS_MAX = 2_000;
/** Bytes in flight, as in OpenSSH's channels. HTTP/2's default of 64 KiB would be slow at a distance. */
const WINDOW_BYTES = 2 * 1024 * 1024;
const SESSION_OPTIONS = { settings: { initialWindowSize: WINDOW_BYTES } };
/** Response header with the reason why the host cannot connect to its agent. */
const REASON_HEADER = 'weft-reason';

/** Connections to the agent of another host. Logs in once, and never again after a failure. */
export class SshTunnel implements Tunnel {
  readonly kind = 'tunnel';
  readonly url: string;
  readonly #ssh: ChildProcess;
  readonly #session: ClientHttp2Session;
  /** Resolves with the reason when `ssh` has ended. */
  readonly #ended: Promise<string>;

  constructor(target: SshTarget, env: NodeJS.ProcessEnv) {
    this.url = target.url;
    const ssh = spawn('/bin/sh', ['-c', START_SSH, 'ssh', ...sshArguments(target)], {
      env,
      stdio: ['ignore', 'ignore', 'pipe', 'pipe'],
    });
    let errors = '';
    ssh.stderr?.setEncoding('utf8').on('data', (text) => {
      errors = (errors + text).slice(-ERROR_CHARS_MAX);
    });
    this.#ssh = ssh;
    this.#ended = once(ssh, 'close').then(([code]) => reasonOfExit(code, errors), errorText);
    const createConnection = () => ssh.stdio[3] as Socket;
    this.#session = connect('http://weft', { ...SESSION_OPTIONS, createConnection }, widen);
    this.#session.on('error', () => {}); // Its streams fail too.
  }

  async open(): Promise<Socket> {
    const session = this.#session;
    if (session.closed || session.destroyed) throw this.#unreachable(await this.#ended);
    const stream = session.request({ ':method': 'CONNECT', ':authority': 'weft' });
    stream.on('error', () => {}); // 'close' follows.
    const headers = await new Promise<IncomingHttpHeaders | undefined>((resolve) => {
      stream.once('response', resolve).once('close', () => resolve(undefined));
    });
    if (headers === undefined) {
      session.destroy();
      throw this.#unreachable(await this.#ended);
    }
    const reason = headers[REASON_HEADER];
    // The cast is safe: the HTTP client uses only a socket's streams and timeout.
    if (reason === undefined) return stream as Duplex as Socket;
    stream.destroy();
    throw this.#unreachable(Buffer.from(String(reason), 'base64').toString());
  }

  close(): void {
    this.#session.destroy();
    this.#ssh.kill();
  }

  #unreachable(reason: string): HttpError {
    return new HttpError(
      { code: 'UNREACHABLE', systemCode: 'SSH' },
      `Cannot reach the weft agent at ${this.url}: ${reason}`,
    );
  }
}

function sshArguments({ host, user, port, socket }: SshTarget): string[] {
  const flags = socket === undefined ? [] : ['--host', `unix://${socket}`];
  return [
    ...['-T', '-o', `ConnectTimeout=${CONNECT_TIMEOUT_S}`],
    ...(user === undefined ? [] : ['-l', user]),
    ...(port === undefined ? [] : ['-p', port]),
    ...['--', host, shellCommand(['weft', ...flags, 'dial-stdio', '--multiplex'])],
  ];
}

function reasonOfExit(code: number | null, errors: string): string {
  const text = errors.replaceAll('\r', '').trim();
  if (code === NOT_FOUND) return `${text}; expected weft in the PATH of the user on that host`;
  return text || 'ssh has ended, or the shell on that host prints text when it starts';
}

function widen(session: Http2Session): void {
  session.setLocalWindowSize(WINDOW_BYTES);
}

/** Serves the other end of an {@link SshTunnel}, until `link` ends. */
export async function serveTunnel(link: Duplex, dial: () => Promise<Socket>): Promise<void> {
  const session = performServerHandshake(link, SESSION_OPTIONS);
  widen(session);
  session.on('stream', (stream: ServerHttp2Stream) => void relay(stream, dial));
  await new Promise((resolve) => session.on('error', () => {}).once('close', resolve));
}

async function relay(stream: ServerHttp2Stream, dial: () => Promise<Socket>): Promise<void> {
  stream.on('error', () => {}); // 'close' follows.
  const socket = await dial().catch(errorText);
  if (typeof socket === 'string') {
    const headers = { ':status': 502, [REASON_HEADER]: Buffer.from(socket).toString('base64') };
    if (!stream.closed && !stream.destroyed) stream.respond(headers, { endStream: true });
    return;
  }
  if (stream.closed || stream.destroyed) return void socket.destroy();
  stream.respond();
  stream.once('close', () => socket.destroy());
  // The client gets all that the agent has sent, even if the agent no longer reads.
  socket.on('error', () => {}).once('close', () => stream.end().resume());
  // A lost link also ends the stream. A half close would tell a command that its input is complete.
  stream.once('end', () => (stream.aborted ? socket.destroy() : socket.end()));
  stream.pipe(socket, { end: false }).pipe(stream);
}
