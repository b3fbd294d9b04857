// HTTP server of the demo. Each response contains the task's name and the client address that the
// server saw, or that the HTTP proxy has forwarded.
import { createServer } from 'node:http';
import { hostname } from 'node:os';

const port = Number(process.argv[2] ?? '80');
const task = process.env.WEFT_TASK_NAME ?? hostname();

const server = createServer((request, response) => {
  const peer = request.socket.remoteAddress?.replace(/^::ffff:/, '');
  const client = request.headers['x-forwarded-for'] ?? peer;
  response.setHeader('content-type', 'application/json');
  response.end(`${JSON.stringify({ task, client })}\n`);
});
server.listen(port, () => console.log(`serving on port ${port}`));
process.once('SIGTERM', () => {
  server.close();
  server.closeIdleConnections();
});
