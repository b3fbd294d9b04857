// Server that the end-to-end tests run as a service. Reports its task name and the client's
// address.
//
//     test-server.mjs HTTP_PORT UDP_PORT ECHO_PORT
//
// - HTTP: `GET /` returns the task and the client. `POST /upload` returns the body's SHA-256.
//   `GET /download?bytes=N` returns random bytes, with their SHA-256 in a header.
// - UDP: the datagram "who" returns the task and the client. Other datagrams are echoed.
// - ECHO_PORT: each TCP line is echoed with the task name as prefix.
import { createHash, randomBytes } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { createServer as createTcpServer } from 'node:net';
import { hostname } from 'node:os';
import { createInterface } from 'node:readline';

// Each task starts this file. Type stripping and an import of node:http, which loads undici, would
// each double its start time.
const { createServer: createHttpServer } = process.getBuiltinModule('node:http');

const [httpPort, udpPort, echoPort] = process.argv.slice(2).map(Number);
const task = process.env.WEFT_TASK_NAME ?? hostname();

function identity(remoteAddress) {
  return JSON.stringify({ task, client: remoteAddress?.replace(/^::ffff:/, '') });
}

createHttpServer(async (request, response) => {
  const url = new URL(request.url ?? '/', 'http://task');
  if (url.pathname === '/upload') {
    const hash = createHash('sha256');
    for await (const chunk of request) hash.update(chunk);
    response.end(hash.digest('hex'));
  } else if (url.pathname === '/download') {
    const bytes = randomBytes(Number(url.searchParams.get('bytes')));
    response.setHeader('x-sha256', createHash('sha256').update(bytes).digest('hex'));
    response.end(bytes);
  } else {
    response.setHeader('content-type', 'application/json');
    response.end(identity(request.socket.remoteAddress));
  }
}).listen(httpPort, () => console.log(`serving on port ${httpPort}`));

// The socket also accepts IPv4. Its buffer holds the burst that follows a slow agent restart.
const udp = createSocket({ type: 'udp6', recvBufferSize: 4 * 1024 * 1024 });
udp.on('message', (message, peer) => {
  const answer = message.toString('latin1') === 'who' ? identity(peer.address) : message;
  udp.send(answer, peer.port, peer.address);
});
udp.bind(udpPort);

createTcpServer((socket) => {
  socket.on('error', () => socket.destroy());
  // The reader repeats the socket's errors, so a reset would otherwise end the server.
  const lines = createInterface({ input: socket }).on('error', () => {});
  lines.on('line', (line) => socket.write(`${task} ${line}\n`));
}).listen(echoPort);
