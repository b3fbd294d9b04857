import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';

/** Answers like `site-server.mjs`. The service is the last byte of the address that was called. */
export function describeRequest(request: IncomingMessage, response: ServerResponse): void {
  const { url, headers, socket, httpVersion } = request;
  const service = socket.localAddress?.split('.').at(-1);
  response.writeHead(200, { 'content-type': 'application/json', server: 'echo' });
  response.end(JSON.stringify({ service, url, headers, httpVersion }));
}

export function echoServer(handle = describeRequest): Server {
  return createServer({ maxHeaderSize: 2 ** 20 }, handle);
}
