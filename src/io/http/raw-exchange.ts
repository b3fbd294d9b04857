// One HTTP request on a bare socket. A fetch handler cannot take over the connection, as Docker
// does for the start of a command even without `Upgrade`.
import type { Socket } from 'node:net';
import { listField, type RequestHead } from '../docker/docker-proxy.ts';

/** Reads a body of known length. Returns undefined if it is chunked, too long or incomplete. */
export async function readRawBody(
  socket: Socket,
  head: RequestHead,
  bytesMax: number,
): Promise<string | undefined> {
  const length = Number(listField(head, 'content-length')[0] ?? 0);
  const isKnown = listField(head, 'transfer-encoding').length === 0;
  if (!(isKnown && length >= 0 && length <= bytesMax)) return undefined;
  if (length === 0) return '';
  let bytes = Buffer.alloc(0);
  for await (const chunk of socket.iterator({ destroyOnReturn: false })) {
    bytes = Buffer.concat([bytes, chunk]);
    if (bytes.length >= length) break;
  }
  if (bytes.length < length) return undefined;
  if (bytes.length > length) socket.unshift(bytes.subarray(length));
  return bytes.toString('utf8', 0, length);
}

/** Sends the head of Docker's response, after which the connection carries a command's streams. */
export function hijack(socket: Socket, head: RequestHead, isMultiplexed: boolean): void {
  const lines =
    listField(head, 'upgrade').length === 0
      ? ['HTTP/1.1 200 OK']
      : ['HTTP/1.1 101 UPGRADED', 'Connection: Upgrade', 'Upgrade: tcp'];
  const type = `application/vnd.docker.${isMultiplexed ? 'multiplexed' : 'raw'}-stream`;
  socket.write(`${lines.join('\r\n')}\r\nContent-Type: ${type}\r\n\r\n`);
}
