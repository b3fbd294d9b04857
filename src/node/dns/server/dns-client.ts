import { connect } from 'node:net';
import { errorText, operationFailed } from '../../../core/coded-error.ts';
import { formatIp, formatIpPort, type Ip } from '../../../core/net/ip.ts';
import { type Message, type Question, readMessage } from '../../../dns/message-reader.ts';
import { MessageWriter } from '../../../dns/message-writer.ts';
import { FLAG, MESSAGE_BYTES_MAX } from '../../../dns/protocol.ts';

/** Longer than the timeout of weft's DNS server for its upstream resolvers. */
const RESPONSE_TIMEOUT_MS = 6_000;
/** Size of the length prefix of a DNS message over TCP (RFC 1035 section 4.2.2). */
const LENGTH_BYTES = 2;

/** Parsed DNS response, with the raw bytes that contain its records. */
export interface Asked {
  readonly message: Message;
  readonly bytes: Uint8Array;
}

/** Sends one query over TCP, which never truncates. Throws without a matching response. */
export async function queryServer(
  server: { readonly address: Ip; readonly port: number },
  { name, type }: Pick<Question, 'name' | 'type'>,
): Promise<Asked> {
  const writer = new MessageWriter();
  writer.begin(1, FLAG.recursionDesired, MESSAGE_BYTES_MAX - LENGTH_BYTES);
  writer.question(name, type);
  const where = formatIpPort(server.address, server.port);
  const bytes = await exchange(server, writer.finish()).catch((error: unknown) => {
    throw operationFailed(`Cannot query ${where}: ${errorText(error)}`, { cause: error });
  });
  const message = readMessage(bytes);
  if (message?.header.id === 1 && message.questions[0]?.type === type) return { message, bytes };
  throw operationFailed(`Cannot query ${where}: the response does not match the query`);
}

function exchange(
  { address, port }: { readonly address: Ip; readonly port: number },
  query: Uint8Array,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const socket = connect({ host: formatIp(address), port });
    const signal = AbortSignal.timeout(RESPONSE_TIMEOUT_MS);
    const fail = (error: Error): void => {
      socket.destroy();
      reject(error);
    };
    signal.addEventListener('abort', () => fail(new Error('it does not answer')));
    let received = Buffer.alloc(0); // The buffer is BOUNDED by the length of one DNS message.
    socket.on('error', fail);
    socket.on('end', () => fail(new Error('it closed the connection')));
    socket.on('data', (chunk: Buffer) => {
      received = Buffer.concat([received, chunk]);
      const length = received.length < LENGTH_BYTES ? Infinity : received.readUInt16BE(0);
      if (received.length < LENGTH_BYTES + length) return;
      socket.destroy();
      resolve(received.subarray(LENGTH_BYTES, LENGTH_BYTES + length));
    });
    const framed = Buffer.alloc(LENGTH_BYTES + query.length);
    framed.writeUInt16BE(query.length, 0);
    framed.set(query, LENGTH_BYTES);
    socket.write(framed);
  });
}
