// Web application of the HTTP tests: site-server.mjs PORT. It describes each request as JSON, with
// the status in $STATUS. /stream sends a line per line of the upload, and an upgrade echoes bytes.

const { createServer } = process.getBuiltinModule('node:http');
const { WEFT_TASK_ID: task, WEFT_SERVICE_NAME: service, VERSION: version, STATUS } = process.env;

const server = createServer({ keepAliveTimeout: 60_000 }, (request, response) => {
  if (request.url === '/stream') {
    response.flushHeaders();
    request.pipe(response);
    return;
  }
  let bytes = 0;
  request.on('data', (chunk) => {
    bytes += chunk.length;
  });
  request.on('end', () => {
    const { url, headers, socket } = request;
    const peer = `${socket.remoteAddress}:${socket.remotePort}`;
    response.writeHead(Number(STATUS ?? 200), { 'content-type': 'application/json' });
    response.end(JSON.stringify({ task, service, version, url, headers, bytes, peer }));
  });
});
server.on('upgrade', ({ headers }, socket) => {
  const accept = crypto.subtle.digest(
    'SHA-1',
    Buffer.from(`${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`),
  );
  socket.on('error', () => {});
  void accept.then((digest) => {
    const key = Buffer.from(digest).toString('base64');
    socket.write(
      `HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${key}\r\n\r\n`,
    );
    socket.pipe(socket);
  });
});
server.listen(Number(process.argv[2]), '0.0.0.0');
