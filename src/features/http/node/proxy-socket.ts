import { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { check, close, connect } from '../../../io/linux/ffi.ts';
import { AF_UNIX, SOCK_NONBLOCK, SOCK_STREAM } from '../../../io/linux/kernel-constants.ts';
import type { KeptDescriptors } from '../../../io/linux/netns-descriptors.ts';
import { unixAddress } from '../../../io/linux/unix-socket.ts';
import { readSiteBundle } from '../../../io/pki/site-bundle.ts';
import { PROXY_FILES, PROXY_SOCKET } from '../../../protocol/http-protocol.ts';

/** HAProxy pads the name of an abstract socket to the whole of `sun_path`, 108 bytes with the last zero. */
const ADDRESS = unixAddress(`\0${PROXY_SOCKET}`.padEnd(107, '\0'));
const STREAM = {
  kind: 'socket',
  domain: AF_UNIX,
  type: SOCK_STREAM | SOCK_NONBLOCK,
  protocol: 0,
} as const;
const TIMEOUT_MS = 10_000;
/** Maximum size of a command's payload, which must fit into one of HAProxy's buffers, at least 16 KiB. */
const PAYLOAD_BYTES_MAX = 15_000;

/** Answer with which HAProxy refuses a command. */
export class ProxyRefusal extends Error {
  override readonly name = 'ProxyRefusal';
}

/**
 * Command socket of one HAProxy (management guide, section 9.3). Host names have no character with
 * a meaning in commands. All other text goes into payloads, which only an empty line ends.
 */
export class ProxySocket {
  readonly #netnsPath: string;
  readonly #sockets: KeptDescriptors;
  readonly #signal: AbortSignal;

  constructor(netnsPath: string, sockets: KeptDescriptors, signal: AbortSignal) {
    this.#sockets = sockets;
    this.#netnsPath = netnsPath;
    this.#signal = signal;
  }

  /** Returns the answer to a command. */
  async send(command: string, payload: readonly string[] = []): Promise<string> {
    const signal = AbortSignal.any([this.#signal, AbortSignal.timeout(TIMEOUT_MS)]);
    const socket = new Socket({ fd: await this.#connect(), signal });
    socket.write(
      payload.length === 0 ? `${command}\n` : `${command} <<\n${payload.join('\n')}\n\n`,
    );
    return (await text(socket)).trim();
  }

  /** Opens a connection for one command, because HAProxy's stop would wait for a lasting one. */
  async #connect(): Promise<number> {
    const fd = await this.#sockets.take(this.#netnsPath, STREAM);
    try {
      // A Unix socket connects or fails at once.
      check(connect(fd, ADDRESS, ADDRESS.length), 'connect', 'reach HAProxy');
      return fd;
    } catch (error) {
      close(fd);
      throw error;
    }
  }

  /** Replaces all entries of the map at once. */
  async setMap(lines: readonly string[]): Promise<void> {
    const { map } = PROXY_FILES;
    const [, version] = await this.#expect(/^New version created: (\d+)$/, `prepare map ${map}`);
    for (const batch of batchesOf(lines))
      await this.#expect(/^$/, `add map @${version} ${map}`, batch);
    await this.#expect(/^$/, `commit map @${version} ${map}`);
  }

  /** Lists the host names that have a certificate. */
  async hosts(): Promise<string[]> {
    const lines = (await this.send(`show ssl crt-list ${PROXY_FILES.certificates}`)).split('\n');
    return lines.flatMap((line) => /^\/host\/\S+ (\S+)$/.exec(line)?.[1] ?? []);
  }

  /** Ends an unfinished change of a certificate. HAProxy would add any other certificate to it. */
  async abortTransaction(): Promise<void> {
    const [, open] = /^\*(\S+)$/m.exec(await this.send('show ssl cert')) ?? [];
    if (open !== undefined) await this.send(`abort ssl cert ${open}`);
  }

  /** Gives a host name a certificate and key. A refused one leaves the earlier one in place. */
  async setCertificate(host: string, pem: string, isListed: boolean): Promise<void> {
    const name = certificateName(host);
    const lines = readSiteBundle(pem).pem.trim().split('\n');
    if (!isListed) await this.send(`new ssl cert ${name}`);
    try {
      await this.#expect(/^Transaction created/m, `set ssl cert ${name}`, lines);
      await this.#expect(/Success!/, `commit ssl cert ${name}`);
    } catch (error) {
      if (error instanceof ProxyRefusal) await this.abortTransaction();
      throw error;
    }
    if (isListed) return;
    const entry = [`${name} ${host}`];
    await this.#expect(/Success!/, `add ssl crt-list ${PROXY_FILES.certificates}`, entry);
  }

  async removeCertificate(host: string): Promise<void> {
    const name = certificateName(host);
    await this.#expect(/deleted/, `del ssl crt-list ${PROXY_FILES.certificates} ${name}`);
    await this.send(`del ssl cert ${name}`);
  }

  async #expect(
    pattern: RegExp,
    command: string,
    payload?: readonly string[],
  ): Promise<RegExpExecArray> {
    const answer = await this.send(command, payload);
    const match = pattern.exec(answer);
    if (match !== null) return match;
    if (answer === '') throw Object.assign(new Error('HAProxy has exited'), { code: 'ECONNRESET' });
    throw new ProxyRefusal(`HAProxy refuses "${command}": ${answer.replaceAll('\n', ' ')}`);
  }
}

/** Returns the name of a certificate in HAProxy's memory. It would take a host's end for a type. */
function certificateName(host: string): string {
  return `/host/${host.replace('*', '_')}.pem`;
}

function batchesOf(lines: readonly string[]): string[][] {
  const batches: string[][] = [];
  let bytes = Number.POSITIVE_INFINITY;
  for (const line of lines) {
    bytes += line.length + 1;
    if (bytes > PAYLOAD_BYTES_MAX) {
      batches.push([]);
      bytes = line.length + 1;
    }
    batches.at(-1)?.push(line);
  }
  return batches;
}
