// Transfers random bytes over TCP and prints their count and digest. Tests run the sender and the
// server in two network namespaces.
//
//     stream.ts serve PORT            accepts one connection; prints "listening", then "BYTES SHA256"
//     stream.ts send HOST PORT BYTES  sends, waits for the server to close, prints "BYTES SHA256"
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';

const [mode, ...args] = process.argv.slice(2);

if (mode === 'serve') {
  const server = createServer({ allowHalfOpen: true });
  server.listen(Number(args[0]), () => console.log('listening'));
  const [socket] = await once(server, 'connection');
  const hash = createHash('sha256');
  let bytes = 0;
  for await (const chunk of socket) {
    hash.update(chunk);
    bytes += chunk.length;
  }
  console.log(`${bytes} ${hash.digest('hex')}`);
  socket.end();
  server.close();
} else {
  const [host = '', port = '', total = ''] = args;
  const socket = connect(Number(port), host);
  await once(socket, 'connect');
  const hash = createHash('sha256');
  let bytes = 0;
  while (bytes < Number(total)) {
    // The chunk size is prime, so chunk boundaries fall at varying offsets within TCP segments.
    const chunk = randomBytes(Math.min(65_521, Number(total) - bytes));
    hash.update(chunk);
    bytes += chunk.length;
    if (!socket.write(chunk)) await once(socket, 'drain');
  }
  socket.end();
  socket.resume();
  await once(socket, 'close');
  console.log(`${bytes} ${hash.digest('hex')}`);
}
